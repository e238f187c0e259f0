package node_test

import (
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/sink/sinktest"
	"github.com/lianadb/liana/server/testenv/redistest"
)

const stringIDSchema = `
vertices:
  - {name: user, ids: string}
  - {name: note, ids: string, metrics: [{name: views}]}
  - {name: comment}
edges:
  - {name: like, from: user, to: [note, comment]}
  - {name: friend, from: user, to: user, symmetric: true}
`

func awkwardIDs() []string {
	return []string{
		"550e8400-e29b-41d4-a716-446655440000", "at://did:plc:abc/app.feed.post/3k", "a:exists", ".", "..",
		"-5", "0", "7", "07",
		"a b?c#d", "100%", "%2F", "/", "\u65e5\u672c", "nul\x00", strings.Repeat("x", graph.MaxStringID),
	}
}

func userOf(id string) *pb.Vertex { return &pb.Vertex{Type: "user", Id: id} }
func noteOf(id string) *pb.Vertex { return &pb.Vertex{Type: "note", Id: id} }

// checked adapts the results of a call: checked(call())(t) fails the test if there is an error.
func checked[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func receiveAll[T any](t *testing.T, stream interface{ Recv() (*T, error) }) (all []*T) {
	t.Helper()
	for m, err := stream.Recv(); err != io.EOF; m, err = stream.Recv() {
		all = append(all, checked(m, err)(t))
	}
	return all
}

func sameIDs(t *testing.T, what string, got, want []string) {
	t.Helper()
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("%s: got %.40q, want %.40q", what, got, want)
	}
}

// stringNode is a node on which all string IDs share three hashes.
type stringNode struct {
	pb.GraphClient
	*node.Node
	conn *client.Conn
	// withoutWriter sends no writer IDs. A job with one adds its string ID, so that a retry finds the same vertex.
	withoutWriter pb.GraphClient
}

func startStringNode(t *testing.T, cfg node.Config) stringNode {
	cfg.Host.StringIDHash = func(_ graph.VertexType, id string) uint64 { return uint64(len(id)%3)*0x6000<<48 | 0xFFFC }
	n := startNode(t, cfg)
	checked(0, n.WaitReady(testContext(t)))(t)
	conn := checked(client.Dial(client.Config{Addrs: []string{n.Info().GRPCAddr}}))(t)
	t.Cleanup(func() { _ = conn.Close() })
	plain := checked(client.Dial(client.Config{Addrs: []string{n.Info().GRPCAddr}, DisableWriterIDs: true}))(t)
	t.Cleanup(func() { _ = plain.Close() })
	return stringNode{pb.NewGraphClient(conn), n, conn, pb.NewGraphClient(plain)}
}

// likeModel maps a user to the notes that the user likes.
type likeModel map[string]map[string]bool

func (m likeModel) likers(note string) (users []string) {
	for user, notes := range m {
		if notes[note] {
			users = append(users, user)
		}
	}
	return users
}

func stringIDConfig(t *testing.T) node.Config {
	cfg := testConfig(t)
	cfg.Shards, cfg.Schema = 2, filepath.Join(t.TempDir(), "schema.yaml")
	checked(0, os.WriteFile(cfg.Schema, []byte(stringIDSchema), 0o600))(t)
	return cfg
}

// startWithCacheAndSink returns a node with one shard, its Redis server and the key of its stream.
func startWithCacheAndSink(t *testing.T) (stringNode, *redis.Client, string) {
	addr := redistest.Start(t).Addr
	cfg := stringIDConfig(t)
	cfg.Shards = 1
	cfg.Redis.Addrs, cfg.Sink.Redis.Addrs = addr, addr
	rdb := redis.NewClient(&redis.Options{Addr: cfg.Redis.Addrs})
	t.Cleanup(func() { _ = rdb.Close() })
	return startStringNode(t, cfg), rdb, cfg.Sink.Stream + ":0"
}

func TestStringIDsInRedisCacheAndSink(t *testing.T) {
	ctx := testContext(t)
	n, rdb, stream := startWithCacheAndSink(t)
	n.add(t, userOf("did:a"), "like", noteOf("at://b"))
	var entries []redis.XMessage
	var hot []*pb.HotKey
	for ; len(entries) < 2 || len(hot) == 0; time.Sleep(time.Millisecond) {
		for id, want := range map[string]uint64{"at://b": 1, "at://c": 0} {
			req := &pb.CountEdgesRequest{Vertex: noteOf(id), Type: "like", Direction: pb.Direction_IN}
			if got := checked(n.CountEdges(ctx, req))(t).GetCount(); got != want {
				t.Fatalf("note %s has %d likes, want %d", id, got, want)
			}
		}
		hot = checked(pb.NewCacheClient(n.conn).ListHotKeys(ctx, &pb.ListHotKeysRequest{}))(t).GetKeys()
		entries = rdb.XRange(ctx, stream, "-", "+").Val() // The first entry is a RESET.
	}
	if e := entries[1].Values; e["src"] != "user:did:a" || e["dst"] != "note:at://b" {
		t.Errorf("got stream entry %v, want the string IDs", e)
	}
	for _, key := range hot {
		sameIDs(t, "hot key", []string{key.Vertex.Id}, []string{"at://b"})
	}
}

func TestStringIDsWithHashCollisions(t *testing.T) {
	storage := startStringNode(t, stringIDConfig(t))
	gatewayConfig := testConfig(t)
	gatewayConfig.Cluster.Join, gatewayConfig.Cluster.Roles = storage.Info().PeerAddr, node.RoleGateway
	gateway := startStringNode(t, gatewayConfig)

	model := likeModel{}
	gateway.mutateRandomly(t, model)
	storage.compare(t, model)
	receiveAll(t, checked(pb.NewClusterClient(storage.conn).SplitShard(testContext(t),
		&pb.SplitShardRequest{Shard: 0, At: 1000}))(t))
	storage.mutateRandomly(t, model)
	gateway.compare(t, model)
	t.Run("watch", gateway.testWatch)
	t.Run("mixed and symmetric edges", gateway.testOtherEdgeTypes)
	t.Run("JSON and RESP", gateway.testProtocols)
	t.Run("jobs", gateway.testJobs)
	t.Run("invalid requests", gateway.testInvalidRequests)
	reports := receiveAll(t, checked(pb.NewAdminClient(storage.conn).Check(testContext(t), &pb.CheckRequest{}))(t))
	if last := reports[len(reports)-1]; last.GetFaults() > 0 {
		t.Errorf("check: %v", last)
	}
}

func (n stringNode) mutateRandomly(t *testing.T, model likeModel) {
	ids, rng := awkwardIDs(), rand.New(rand.NewPCG(1, uint64(len(model))))
	req := &pb.MutateEdgesRequest{}
	var changed []bool
	for range 300 {
		m := &pb.Mutation{
			Op: pb.MutationOp_ADD, Type: "like", SrcId: ids[rng.IntN(len(ids))], DstId: ids[rng.IntN(len(ids))],
		}
		if model[m.SrcId] == nil {
			model[m.SrcId] = map[string]bool{}
		}
		notes := model[m.SrcId]
		before := notes[m.DstId]
		notes[m.DstId] = true
		if rng.IntN(3) == 0 {
			m.Op = pb.MutationOp_DELETE
			delete(notes, m.DstId)
		}
		req.Mutations, changed = append(req.Mutations, m), append(changed, before != notes[m.DstId])
	}
	for i, outcome := range checked(n.MutateEdges(testContext(t), req))(t).GetOutcomes() {
		if (outcome == pb.Outcome_CHANGED) != changed[i] {
			t.Fatalf("%v: got %v, want changed=%t", req.Mutations[i], outcome, changed[i])
		}
	}
}

// compare checks every kind of read against the model, including reads of an unknown ID.
func (n stringNode) compare(t *testing.T, model likeModel) {
	ctx, ids := testContext(t), append(awkwardIDs(), "unknown")
	exported := map[string][]string{}
	for _, m := range receiveAll(t, checked(pb.NewAdminClient(n.conn).ExportEdges(ctx, &pb.ExportEdgesRequest{}))(t)) {
		for _, e := range m.GetEdges() {
			exported[e.Src.Id] = append(exported[e.Src.Id], e.Dst.Id)
		}
	}
	feed := &pb.GetVerticesRequest{
		Counts: []*pb.ListKind{{Type: "like", Direction: pb.Direction_IN}}, ViewerEdges: []string{"like"},
	}
	for _, id := range ids {
		feed.Vertices = feed.Vertices.Append(noteOf(id))
	}
	for _, id := range ids {
		var listed, reached, members []string
		list := &pb.ListEdgesRequest{Vertex: noteOf(id), Type: "like", Direction: pb.Direction_IN, PageSize: 5}
		for more := true; more; more = list.PageToken != "" {
			page := checked(n.ListEdges(ctx, list))(t)
			for _, e := range page.GetEdges() {
				listed = append(listed, e.Src.Id)
			}
			list.PageToken = page.GetNextPageToken()
		}
		for _, m := range receiveAll(t,
			checked(n.Traverse(ctx, &pb.TraverseRequest{Start: userOf(id), Steps: []*pb.Step{{Type: "like"}}}))(t)) {
			for _, r := range m.GetVertices() {
				reached = append(reached, r.Vertex.Id)
			}
		}
		union := &pb.CombineListsRequest{
			Op: pb.SetOp_UNION, A: &pb.EdgeList{Vertex: userOf("nobody"), Type: "like"},
			B: &pb.EdgeList{Vertex: userOf(id), Type: "like"},
		}
		for _, m := range checked(n.CombineLists(ctx, union))(t).GetMembers() {
			members = append(members, m.Id)
		}
		liked := slices.Collect(maps.Keys(model[id]))
		sameIDs(t, "list", listed, model.likers(id))
		sameIDs(t, "traversal", reached, liked)
		sameIDs(t, "union", members, liked)
		sameIDs(t, "export", exported[id], liked)
		feed.Viewer = userOf(id)
		exists := checked(n.HasEdges(ctx,
			&pb.HasEdgesRequest{Type: "like", SrcIds: []string{id}, DstIds: ids}))(t).GetExists()
		r := checked(n.GetVertices(ctx, feed))(t)
		for i := range ids {
			want, count := model[id][ids[i]], int(r.Counts[0].Values[i])
			if exists[i] != want || r.ViewerEdges[0].Exists[i] != want || count != len(model.likers(ids[i])) {
				t.Errorf("user %q, note %q: got %v and exists=%t, want exists=%t", id, ids[i], r, exists[i], want)
			}
		}
	}
	longest := checked(toolsv1.NewActivityClient(n.conn).ListLongest(ctx, &toolsv1.ListLongestRequest{}))(t)
	for _, l := range longest.GetLists() {
		if !slices.Contains(ids, l.Vertex.Id) {
			t.Errorf("the longest lists include %v", l)
		}
	}
}

func (n stringNode) add(t *testing.T, src *pb.Vertex, edgeType string, dst *pb.Vertex) {
	t.Helper()
	checked(n.AddEdge(testContext(t), &pb.AddEdgeRequest{Edge: &pb.Edge{Src: src, Type: edgeType, Dst: dst}}))(t)
}

// The watched ID does not exist yet, and another ID takes its first free candidate.
func (n stringNode) testWatch(t *testing.T) {
	stream := checked(pb.NewChangesClient(n.conn).Watch(testContext(t), &pb.WatchRequest{Vertex: noteOf("watched")}))(t)
	m := checked(stream.Recv())(t)
	n.add(t, userOf("w"), "like", noteOf("ignored"))
	n.add(t, userOf("w"), "like", noteOf("watched"))
	for len(m.GetChanges()) == 0 {
		m = checked(stream.Recv())(t)
	}
	if e := m.Changes[0].Edge; e.Src.Id != "w" || e.Dst.Id != "watched" {
		t.Errorf("got %v, want the like of the watched note", e)
	}
}

func (n stringNode) testOtherEdgeTypes(t *testing.T) {
	n.add(t, userOf("ann"), "friend", userOf("bob"))
	n.add(t, userOf("bob"), "like", &pb.Vertex{Type: "comment", Id: "12"})
	n.add(t, userOf("bob"), "like", noteOf("."))
	var got []string
	for _, edgeType := range []string{"friend", "like"} {
		for _, e := range checked(n.ListEdges(testContext(t),
			&pb.ListEdgesRequest{Vertex: userOf("bob"), Type: edgeType}))(t).GetEdges() {
			got = append(got, e.Dst.Type+":"+e.Dst.Id)
		}
	}
	sameIDs(t, "edges of bob", got, []string{"user:ann", "comment:12", "note:."})
}

func (n stringNode) testProtocols(t *testing.T) {
	ctx := testContext(t)
	rdb := redis.NewClient(&redis.Options{Addr: n.Info().RESPAddr})
	defer rdb.Close()
	defer http.DefaultClient.CloseIdleConnections()
	get := func(path, want string) {
		t.Helper()
		resp := checked(http.Get("http://" + n.Info().HTTPAddr + path))(t)
		defer resp.Body.Close()
		if body := string(checked(io.ReadAll(resp.Body))(t)); !strings.Contains(body, want) {
			t.Errorf("GET %s: got %s, want %s", path, body, want)
		}
	}
	ids, pipeline := append(awkwardIDs(), "new:in:resp"), rdb.Pipeline()
	for i, id := range ids {
		pipeline.HIncrBy(ctx, "note:"+id, "views", int64(i+1))
	}
	checked(pipeline.Exec(ctx))(t)
	for i, id := range ids {
		escaped := strings.ReplaceAll(url.QueryEscape(id), "+", "%20")
		n.add(t, userOf("web"), "like", noteOf(id))
		get("/v1/vertices/note/"+escaped+"/counters", fmt.Sprintf(`"value":"%d"`, i+1))
		get("/v1/vertices/user/web/edges/like/note/"+escaped, `"edge":`)
		get("/v1/vertices/user/web/edges/like/note/"+escaped+":exists", `"exists":true`)
	}
	get("/console/explore?vertex=user:web&list=like:out", "note:new:in:resp")
	var exported []string
	for _, m := range receiveAll(t,
		checked(pb.NewAdminClient(n.conn).ExportCounters(ctx, &pb.ExportCountersRequest{}))(t)) {
		for _, c := range m.GetCounters() {
			exported = append(exported, c.Vertex.Id)
		}
	}
	sameIDs(t, "exported counters", exported, ids)
	if deleted := checked(rdb.Del(ctx, "note:7", "note:?", "note:07").Result())(t); deleted != 2 {
		t.Errorf("DEL: got %d, want 2", deleted)
	}
}

func (n stringNode) testJobs(t *testing.T) {
	ctx := testContext(t)
	job := checked(n.withoutWriter.UnhideVertex(ctx, &pb.UnhideVertexRequest{Vertex: userOf("never")}))(t)
	if job.Vertex.Id != "never" || job.State != pb.VertexState_VERTEX_ACTIVE {
		t.Errorf("unhiding an unknown vertex: got %v, want no job", job)
	}
	checked(n.HideVertex(ctx, &pb.HideVertexRequest{Vertex: userOf("never")}))(t)
	for _, job := range checked(n.ListJobs(ctx, &pb.ListJobsRequest{}))(t).GetVertices() {
		sameIDs(t, "jobs", []string{job.Vertex.Id}, []string{"never"})
	}
	_, err := n.AddEdge(ctx, &pb.AddEdgeRequest{Edge: &pb.Edge{Src: userOf("never"), Type: "like", Dst: noteOf("7")}})
	if !strings.Contains(fmt.Sprint(err), "hidden") {
		t.Errorf("like of a hidden user: got %v, want an error", err)
	}
}

// If invalid writes or reads added their IDs, they would use up the candidates of the hash.
func (n stringNode) testInvalidRequests(t *testing.T) {
	ctx := testContext(t)
	wantError := func(err error, want string) {
		t.Helper()
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Fatalf("got %v, want an error with %q", err, want)
		}
	}
	add := func(src, dst *pb.Vertex, time int64) error {
		_, err := n.AddEdge(ctx, &pb.AddEdgeRequest{
			Edge: &pb.Edge{Src: src, Type: "like", Dst: dst, Time: time}, Allow1970: true,
		})
		return err
	}
	wantError(add(userOf(""), noteOf("7"), 0), "edge.src.id: is missing")
	wantError(add(userOf("7"), noteOf(strings.Repeat("x", 257)), 0), "edge.dst.id: has 257 bytes")
	wantError(add(userOf("7"), &pb.Vertex{Type: "comment", Id: "-1"}, 0), "`ids: string`")
	wantError(add(userOf("7"), &pb.Vertex{Type: "comment", Id: "comment:1"}, 0), "only the part after the colon")
	_, err := n.HasEdges(ctx,
		&pb.HasEdgesRequest{Type: "like", SrcIds: []string{"7"}, DstIds: []string{"7"}, PackedDstIds: []uint64{7}})
	wantError(err, "packed_dst_ids")
	batch := &pb.MutateEdgesRequest{}
	for i := range graph.MaxProbes {
		v := noteOf(fmt.Sprintf("n%02d", i))
		wantError(add(userOf("7"), v, -1), "edge.time")
		checked(n.HasEdge(ctx, &pb.HasEdgeRequest{Src: userOf("7"), Type: "like", Dst: v}))(t)
		checked(n.withoutWriter.UnhideVertex(ctx, &pb.UnhideVertexRequest{Vertex: v}))(t)
		batch.Mutations = append(batch.Mutations,
			&pb.Mutation{Op: pb.MutationOp_ADD, Type: "like", SrcId: "7", DstId: v.Id})
	}
	n.add(t, userOf("7"), "like", noteOf("end"))
	_, err = n.MutateEdges(ctx, batch)
	wantError(err, "collides with too many other IDs")
}

func TestDropWithRedisCacheAndSink(t *testing.T) {
	ctx := testContext(t)
	n, rdb, stream := startWithCacheAndSink(t)
	wantLikes := func(want ...string) {
		t.Helper()
		var got []string
		for _, e := range checked(n.ListEdges(ctx,
			&pb.ListEdgesRequest{Vertex: userOf("a"), Type: "like"}))(t).GetEdges() {
			got = append(got, e.Dst.Id)
		}
		sameIDs(t, "likes", got, want)
		if got := checked(n.CountEdges(ctx,
			&pb.CountEdgesRequest{Vertex: userOf("a"), Type: "like"}))(t).GetCount(); int(got) != len(want) {
			t.Fatalf("got %d likes, want %d", got, len(want))
		}
		checked(pb.NewCacheClient(n.conn).ListHotKeys(ctx, &pb.ListHotKeysRequest{}))(t)
	}
	put := func(oldNew ...string) {
		req := &pb.PutSchemaRequest{Yaml: strings.NewReplacer(oldNew...).Replace(stringIDSchema), Confirm: true}
		checked(pb.NewAdminClient(n.conn).PutSchema(ctx, req))(t)
	}
	n.add(t, userOf("a"), "like", noteOf("old"))
	n.add(t, userOf("a"), "like", &pb.Vertex{Type: "comment", Id: "0"})
	for hot := 0; hot == 0 || rdb.XLen(ctx, stream).Val() < 3; time.Sleep(time.Millisecond) {
		wantLikes("old", "0")
		hot = len(checked(pb.NewCacheClient(n.conn).ListHotKeys(ctx, &pb.ListHotKeysRequest{}))(t).GetKeys())
	}
	put("[note, comment]", "comment", "- {name: note", "# ")
	wantLikes("0")
	put("[note, comment]", "[comment, note]")
	n.add(t, userOf("b"), "like", noteOf("old"))
	wantLikes("0")
	consumer := sinktest.NewStreamConsumer(rdb, strings.TrimSuffix(stream, ":0"))
	consumer.PollUntil(t, consumer.Poll, func(c *sinktest.Copy) error {
		_, kept := c.Edges[sinktest.EdgeKey{Src: "user:a", Type: "like", Dst: "comment:0"}]
		_, added := c.Edges[sinktest.EdgeKey{Src: "user:b", Type: "like", Dst: "note:old"}]
		if !kept || !added || len(c.Edges) != 2 {
			return fmt.Errorf("got edges %v, want the likes of the comment and of the new note", c.Edges)
		}
		return nil
	})
}
