package node_test

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// The content types are declared in alphabetical order, so their names sort like their IDs.
const variantSchema = `
vertices: [{name: user}, {name: album}, {name: comment}, {name: note}, {name: video, ids: string}]
edges:
  - {name: like, from: user, to: [note, album, comment]}
  - {name: save, from: user, to: [comment, note]}
  - {name: pin, from: user, to: [comment]}
`

type variantEdge struct {
	user              int
	edgeType, dstType string
	dst               int
	time              int64
}

func (e variantEdge) peer() string { return fmt.Sprint(e.dstType, ":", e.dst) }

// variantModel is a flat table of edges with a client for the node under test.
type variantModel struct {
	pb.GraphClient
	t     *testing.T
	conn  *grpc.ClientConn
	rng   *rand.Rand
	edges []variantEdge
	fresh *pb.Consistency
}

func (m *variantModel) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *variantModel) equal(request any, got, want []string) {
	m.t.Helper()
	if !slices.Equal(got, want) {
		m.t.Fatalf("%v:\ngot  %v\nwant %v", request, got, want)
	}
}

func (m *variantModel) start(cfg node.Config) *node.Node {
	n := startNode(m.t, cfg)
	m.must(n.WaitReady(testContext(m.t)))
	conn, err := grpc.NewClient(n.Info().GRPCAddr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	m.must(err)
	m.t.Cleanup(func() { conn.Close() })
	m.conn, m.GraphClient = conn, pb.NewGraphClient(conn)
	return n
}

func newVariantModel(t *testing.T) (*variantModel, node.Config) {
	cfg := testConfig(t)
	cfg.Shards, cfg.Schema = 2, testenv.WriteFile(t, "schema.yaml", variantSchema)
	return &variantModel{t: t, rng: rand.New(rand.NewPCG(7, 7))}, cfg
}

func variantVertex(vertexType string, id int) *pb.Vertex {
	return &pb.Vertex{Type: vertexType, Id: strconv.Itoa(id)}
}

func (m *variantModel) add(props map[string]string, edges ...variantEdge) {
	req := &pb.MutateEdgesRequest{Allow1970: true}
	for _, e := range edges {
		req.Mutations = append(req.Mutations, &pb.Mutation{
			Op: pb.MutationOp_ADD, Type: e.edgeType, SrcId: strconv.Itoa(e.user), DstType: e.dstType,
			DstId: strconv.Itoa(e.dst), Time: e.time, Properties: props,
		})
	}
	resp, err := m.MutateEdges(m.t.Context(), req)
	if err != nil || len(resp.Errors) > 0 {
		m.t.Fatal(err, resp.GetErrors())
	}
	m.edges, m.fresh = append(m.edges, edges...), &pb.Consistency{Token: resp.Token}
}

// fill adds edges with many equal times and IDs. User 1 has edges only to comments.
func (m *variantModel) fill() {
	var edges []variantEdge
	for _, kind := range [][2]string{
		{"like", "note"}, {"like", "album"}, {"like", "comment"}, {"save", "note"}, {"save", "comment"},
		{"pin", "comment"},
	} {
		for i := range 4 * 7 {
			if user := 1 + i%4; m.rng.IntN(5) <= user && (user > 1 || kind[1] == "comment") {
				edges = append(edges, variantEdge{user, kind[0], kind[1], 1 + i/4, 1 + m.rng.Int64N(3)})
			}
		}
	}
	m.add(nil, edges...)
}

func (m *variantModel) randomList(windows bool) *pb.EdgeList {
	l := &pb.EdgeList{
		Vertex: variantVertex("user", 1+m.rng.IntN(4)), Type: []string{"like", "like", "save", "pin"}[m.rng.IntN(4)],
	}
	if m.rng.IntN(5) == 0 {
		l.NeighborType = "comment"
	}
	if windows && m.rng.IntN(3) == 0 {
		l.Window = &pb.Window{
			Since: proto.Int64(1 + m.rng.Int64N(2)), Until: proto.Int64(2 + m.rng.Int64N(3)), Allow1970: true,
		}
	}
	return l
}

// peers returns the destinations of the edges that are in any of the lists.
func (m *variantModel) peers(order pb.Order, lists ...*pb.EdgeList) (out []string) {
	slices.SortFunc(m.edges, func(a, b variantEdge) int {
		if order == pb.Order_NEWEST_FIRST || order == pb.Order_ID_DESCENDING {
			a, b = b, a
		}
		if order == pb.Order_ID_ASCENDING || order == pb.Order_ID_DESCENDING {
			a.time = b.time
		}
		return cmp.Or(cmp.Compare(a.time, b.time), cmp.Compare(a.dst, b.dst), cmp.Compare(a.dstType, b.dstType))
	})
	for _, e := range m.edges {
		for _, l := range lists {
			if strconv.Itoa(e.user) == l.Vertex.Id && e.edgeType == l.Type &&
				e.dstType == cmp.Or(l.NeighborType, e.dstType) && inWindow(l.Window, e.time) {
				out = append(out, e.peer())
			}
		}
	}
	return slices.Compact(out)
}

func (m *variantModel) listAll(req *pb.ListEdgesRequest) (got []string, pages int) {
	req = proto.CloneOf(req)
	for req.Consistency = m.fresh; len(got) <= len(m.edges) && (pages == 0 || req.PageToken != ""); pages++ {
		resp, err := m.ListEdges(m.t.Context(), req)
		m.must(err)
		for _, e := range resp.Edges {
			got = append(got, e.Dst.Type+":"+e.Dst.Id)
		}
		req.Skip, req.PageToken = 0, resp.NextPageToken
	}
	return got, pages
}

func (m *variantModel) checkList(l *pb.EdgeList, order pb.Order, skip uint64, size int32) (pages int) {
	want := m.peers(order, l)
	req := &pb.ListEdgesRequest{
		Vertex: l.Vertex, Type: l.Type, NeighborType: l.NeighborType, Window: l.Window, Order: order, Skip: skip,
		PageSize: size,
	}
	got, pages := m.listAll(req)
	m.equal(req, got, want[min(skip, uint64(len(want))):])
	count, err := m.CountEdges(m.t.Context(), &pb.CountEdgesRequest{
		Vertex: l.Vertex, Type: l.Type, NeighborType: l.NeighborType, Window: l.Window, Consistency: m.fresh,
	})
	if err != nil || count.Count != uint64(len(want)) {
		m.t.Fatalf("count of %v: got %v, %v; want %d", l, count, err, len(want))
	}
	if l.Window == nil { // Newest neighbors must break ties as ListEdges does.
		kind := &pb.ListKind{Type: l.Type, NeighborType: l.NeighborType}
		feed, err := m.GetVertices(m.t.Context(), &pb.GetVerticesRequest{
			Vertices: pb.NewVertexBatch(l.Vertex), NewestNeighbors: listTops(kind, 5), Consistency: m.fresh,
		})
		m.must(err)
		got, want = nil, m.peers(pb.Order_NEWEST_FIRST, l)
		for _, v := range feed.NewestNeighbors[0].Values[0].Vertices {
			got = append(got, v.Type+":"+v.Id)
		}
		m.equal(l, got, want[:min(5, len(want))])
	}
	return pages
}

func appendMemberNames(names []string, members []*pb.SetMember) []string {
	for _, x := range members {
		names = append(names, x.Type+":"+x.Id)
	}
	return names
}

func (m *variantModel) members(read func(pageToken string) (*pb.CombineListsResponse, error)) (got []string) {
	token := ""
	for range max(1, len(m.edges)) {
		page, err := read(token)
		m.must(err)
		got = appendMemberNames(got, page.GetMembers())
		token = page.GetNextPageToken()
		if token == "" {
			break
		}
	}
	return got
}

func (m *variantModel) checkSets() {
	ctx, a, b, size, budget := m.t.Context(), m.randomList(true), m.randomList(true), 1+m.rng.Int32N(5), m.rng.Int32N(9)
	filter := func(a, b *pb.EdgeList, keep bool) []string {
		inB := m.peers(pb.Order_NEWEST_FIRST, b)
		return slices.DeleteFunc(m.peers(pb.Order_NEWEST_FIRST, a),
			func(p string) bool { return slices.Contains(inB, p) != keep })
	}
	m.equal(fmt.Sprint("difference ", a, b), m.members(func(token string) (*pb.CombineListsResponse, error) {
		return m.CombineLists(ctx, &pb.CombineListsRequest{
			Op: pb.SetOp_DIFFERENCE, A: a, B: b, PageSize: size, MaxEdges: budget, PageToken: token,
			Consistency: m.fresh,
		})
	}), filter(a, b, false))

	want := filter(a, b, true)
	got := m.members(func(token string) (*pb.CombineListsResponse, error) {
		return m.CombineLists(ctx, &pb.CombineListsRequest{
			Op: pb.SetOp_INTERSECTION, A: a, B: b, PageSize: size, MaxEdges: budget, PageToken: token,
			Consistency: m.fresh,
		})
	})
	m.equal(fmt.Sprint("intersection ", a, b), got, want)
	if b.NeighborType == "" {
		req := &pb.IntersectManyRequest{
			A: a, Vertices: pb.NewVertexBatch(a.Vertex, b.Vertex), Type: b.Type, Window: b.Window, Limit: 100,
			Consistency: m.fresh,
		}
		many, err := m.IntersectMany(ctx, req)
		m.must(err)
		m.equal(req, appendMemberNames(nil, many.Results[1].Members), want)
	}

	a.Window, b.Window = nil, nil
	m.equal(fmt.Sprint("union ", a, b), m.members(func(token string) (*pb.CombineListsResponse, error) {
		return m.CombineLists(ctx, &pb.CombineListsRequest{
			Op: pb.SetOp_UNION, A: a, B: b, PageSize: size, MaxEdges: budget, PageToken: token, Consistency: m.fresh,
		})
	}), m.peers(pb.Order_ID_ASCENDING, a, b))
}

// checkTraversal finds the users who saved one of the newest peers of l. Albums cannot be saved.
func (m *variantModel) checkTraversal(l *pb.EdgeList, limit int) {
	req := &pb.TraverseRequest{Start: l.Vertex, Consistency: m.fresh, Steps: []*pb.Step{
		{Type: l.Type, NeighborType: l.NeighborType, Window: l.Window, Limit: int32(limit)},
		{Type: "save", Direction: pb.Direction_IN},
	}}
	stream, err := m.Traverse(m.t.Context(), req)
	m.must(err)
	var got [3][]string
	for resp, err := stream.Recv(); !errors.Is(err, io.EOF); resp, err = stream.Recv() {
		m.must(err)
		for _, r := range resp.Vertices {
			got[r.Depth] = append(got[r.Depth], r.Vertex.Type+":"+r.Vertex.Id)
		}
	}
	want, users := m.peers(pb.Order_NEWEST_FIRST, l), map[string]bool{}
	m.equal(req, got[1], want[:min(limit, len(want))])
	for _, e := range m.edges {
		if e.edgeType == "save" && slices.Contains(got[1], e.peer()) && strconv.Itoa(e.user) != l.Vertex.Id {
			users[fmt.Sprint("user:", e.user)] = true
		}
	}
	m.equal(req, slices.Sorted(slices.Values(got[2])), slices.Sorted(maps.Keys(users)))
}

func (m *variantModel) checkReads() {
	for range 30 {
		for i, order := range []pb.Order{
			pb.Order_NEWEST_FIRST, pb.Order_OLDEST_FIRST, pb.Order_ID_ASCENDING, pb.Order_ID_DESCENDING,
		} {
			m.checkList(m.randomList(i < 2), order, []uint64{0, 0, 1, 5, 12, math.MaxUint64}[m.rng.IntN(6)],
				1+m.rng.Int32N(4))
		}
		m.checkSets()
		m.checkTraversal(m.randomList(true), 1+m.rng.IntN(6))
	}
	likes := m.peers(pb.Order_NEWEST_FIRST, &pb.EdgeList{Vertex: variantVertex("user", 2), Type: "like"})
	for i := range 3 * 7 {
		dst := variantVertex([]string{"album", "comment", "note"}[i%3], 1+i/3)
		one, err := m.HasEdge(m.t.Context(),
			&pb.HasEdgeRequest{Src: variantVertex("user", 2), Type: "like", Dst: dst, Consistency: m.fresh})
		m.must(err)
		many, err := m.HasEdges(m.t.Context(), &pb.HasEdgesRequest{
			SrcIds: []string{"2"}, Type: "like", DstType: dst.Type, DstIds: []string{dst.Id}, Consistency: m.fresh,
		})
		m.must(err)
		if want := slices.Contains(likes, dst.Type+":"+dst.Id); one.Exists != want || many.Exists[0] != want {
			m.t.Errorf("like of %v: got %v and %v, want %t", dst, one, many, want)
		}
	}
	// The largest batch expands to three times as many stored lists.
	batch, err := m.BatchCountEdges(m.t.Context(), &pb.BatchCountEdgesRequest{
		Vertices: &pb.VertexBatch{Types: []string{"user"}, PackedIds: slices.Repeat([]uint64{2, 99}, 5000)},
		Lists:    []*pb.ListKind{{Type: "like"}}, Consistency: m.fresh,
	})
	if !slices.Equal(batch.GetCounts(), slices.Repeat([]uint64{uint64(len(likes)), 0}, 5000)) {
		m.t.Errorf("BatchCountEdges returned wrong counts: %v", err)
	}
}

// addLongList gives a user 2,200 likes, so that neither variant fits in a cache entry.
func (m *variantModel) addLongList(user int, props map[string]string) *pb.EdgeList {
	var edges []variantEdge
	for i := range 2200 {
		edges = append(edges, variantEdge{user, "like", []string{"note", "comment"}[i%2], 100 + i/2, int64(1 + i/6)})
	}
	m.add(props, edges[1:]...)
	m.add(props, edges[0]) // The token of a single write does not bypass the cache.
	return &pb.EdgeList{Vertex: variantVertex("user", user), Type: "like"}
}

func TestDestinationTypesMatchModel(t *testing.T) {
	m, cfg := newVariantModel(t)
	n := m.start(cfg)
	m.fill()
	closeNode(t, n)
	m.start(cfg)
	m.checkReads()
	l := m.addLongList(9, map[string]string{"p": strings.Repeat("x", 500)})
	if pages := m.checkList(l, pb.Order_NEWEST_FIRST, 3, 10_000); pages != 2 {
		t.Errorf("got %d pages, want 2 because the byte limit applies to all types together", pages)
	}
	shape, err := toolsv1.NewActivityClient(m.conn).GetListShape(t.Context(),
		&toolsv1.GetListShapeRequest{Vertex: l.Vertex, Type: l.Type})
	if shape.GetCount() != 2200 {
		t.Errorf("GetListShape = %v, %v; want 2200 edges", shape, err)
	}
}

func (m *variantModel) cacheHits() (hits float64) {
	resp, err := pb.NewCacheClient(m.conn).GetCacheStats(m.t.Context(), new(pb.GetCacheStatsRequest))
	m.must(err)
	for _, n := range resp.Nodes {
		for _, s := range n.Stats {
			if s.Tier == "reader" && s.Name == "hits_total" {
				hits += s.Value
			}
		}
	}
	return hits
}

func TestDestinationTypesThroughCachedGateway(t *testing.T) {
	redis := redistest.Start(t)
	m, cfg := newVariantModel(t)
	cfg.Redis.Addrs = redis.Addr
	gateway := testConfig(t)
	gateway.Cluster.Join, gateway.Cluster.Roles = m.start(cfg).Info().PeerAddr, node.RoleGateway
	gateway.Redis = cfg.Redis
	m.start(gateway)
	m.fill()
	warm := func(user int) {
		for ctx, before := testContext(t), m.cacheHits(); m.cacheHits() == before; time.Sleep(5 * time.Millisecond) {
			_, err := m.ListEdges(ctx, &pb.ListEdgesRequest{
				Vertex: variantVertex("user", user), Type: "like", Consistency: m.fresh,
			})
			m.must(err)
		}
	}
	for user := range 4 {
		warm(1 + user)
	}
	m.checkReads()
	m.add(nil, variantEdge{1, "like", "album", 50, 2}) // The cache knows this variant as empty.
	m.checkList(&pb.EdgeList{Vertex: variantVertex("user", 1), Type: "like"}, pb.Order_NEWEST_FIRST, 0, 2)
	l := m.addLongList(9, nil)
	warm(9)
	for _, skip := range []uint64{0, 899, 2001} {
		m.checkList(l, pb.Order_NEWEST_FIRST, skip, 101)
	}
}

func TestDestinationTypeAddedWhilePagingAndWatching(t *testing.T) {
	m, cfg := newVariantModel(t)
	m.start(cfg)
	ctx, admin := testContext(t), pb.NewAdminClient(m.conn)
	m.add(nil, variantEdge{1, "pin", "comment", 1, 5}, variantEdge{1, "pin", "comment", 2, 5},
		variantEdge{1, "like", "note", 1, 5})
	watch, err := pb.NewChangesClient(m.conn).Watch(ctx,
		&pb.WatchRequest{Start: pb.WatchStart_WATCH_START_OLDEST, EdgeTypes: []string{"pin"}})
	m.must(err)
	var watched, exported []string
	awaitChanges := func(n int) {
		for len(watched) < n {
			resp, err := watch.Recv()
			m.must(err)
			for _, c := range resp.Changes {
				watched = append(watched, c.Edge.Dst.Type+":"+c.Edge.Dst.Id)
			}
		}
	}
	awaitChanges(2)
	req := &pb.ListEdgesRequest{Vertex: variantVertex("user", 1), Type: "pin", PageSize: 1, Consistency: m.fresh}
	first, err := m.ListEdges(ctx, req)
	m.must(err)
	req.PageToken = first.NextPageToken

	_, err = admin.PutSchema(ctx, &pb.PutSchemaRequest{
		Yaml: strings.Replace(variantSchema, "[comment]", "[comment, note, album, video]", 1),
	})
	m.must(err)
	m.add(nil, variantEdge{1, "pin", "note", 2, 5}, variantEdge{1, "pin", "album", 2, 5},
		variantEdge{1, "pin", "video", -7, 4})
	rest, _ := m.listAll(req)
	m.equal("pages after comment:2", rest, []string{"album:2", "comment:1", "video:-7"})
	all := []string{"comment:1", "comment:2", "note:2", "album:2", "video:-7"}
	awaitChanges(len(all))
	m.equal("watch", watched, all)
	export, err := admin.ExportEdges(ctx, &pb.ExportEdgesRequest{Type: "pin"})
	m.must(err)
	for resp, err := export.Recv(); !errors.Is(err, io.EOF); resp, err = export.Recv() {
		m.must(err)
		for _, e := range resp.Edges {
			exported = append(exported, e.Dst.Type+":"+e.Dst.Id)
		}
	}
	m.equal("export", exported, all)
	pins := &pb.EdgeList{Vertex: req.Vertex, Type: "pin"}
	m.checkTraversal(pins, 10)
	m.equal("intersection", m.members(func(token string) (*pb.CombineListsResponse, error) {
		return m.CombineLists(ctx, &pb.CombineListsRequest{
			Op: pb.SetOp_INTERSECTION, A: pins, B: pins, PageToken: token, Consistency: m.fresh,
		})
	}), m.peers(pb.Order_NEWEST_FIRST, pins))

	errorOf := func(_ any, err error) error { return err }
	req.NeighborType = "comment"
	for want, err := range map[string]error{
		"page_token": errorOf(m.ListEdges(ctx, req)),
		"neighbor_type": errorOf(m.CountEdges(ctx,
			&pb.CountEdgesRequest{Vertex: req.Vertex, Type: "save", NeighborType: "album"})),
		"like, save, pin)": errorOf(m.CountEdges(ctx, &pb.CountEdgesRequest{Vertex: req.Vertex, Type: "unknown"})),
		"opposite direction": errorOf(m.CountEdges(ctx,
			&pb.CountEdgesRequest{Vertex: variantVertex("album", 1), Type: "like"})),
		"note, album, comment": errorOf(m.AddEdge(ctx,
			&pb.AddEdgeRequest{Edge: &pb.Edge{Src: req.Vertex, Type: "like", Dst: req.Vertex}})),
		"mutations[0].dst_type": errorOf(m.MutateEdges(ctx, &pb.MutateEdgesRequest{
			Mutations: []*pb.Mutation{{Op: pb.MutationOp_ADD, Type: "save", SrcId: "1", DstType: "album", DstId: "1"}},
		})),
	} {
		if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an invalid argument error with %q", err, want)
		}
	}
}
