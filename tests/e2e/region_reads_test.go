package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/redistest"
)

const regionReadsSchema = `
vertices:
  - {name: user, ids: string}
  - {name: note, metrics: [{name: views}]}
edges:
  - {name: like, from: user, to: note, inverse: liked_by}
rankings:
  - {name: hot, count: liked_by, window: 1h}
`

// feedNotes is the number of notes that users 1 and 2 like. They cover all shards.
const feedNotes = 20

// startStandbyReaders returns a cluster whose standby region has a gateway, which is the last node. It also returns
// the token of the likes that it has written.
func startStandbyReaders(t *testing.T, standbyNodes int) (tc *testCluster, token string) {
	tc = startRegions(t, standbyNodes, "--schema", testenv.WriteFile(t, "schema.yaml", regionReadsSchema))
	tc.addNodeIn("west", "--join", tc.nodes[0].peer, "--roles", "gateway")
	tc.connectRegions()

	for i := range uint64(2 * feedNotes) {
		token = tc.node(0).likeInSession(token, 1+i/feedNotes, i%feedNotes)
	}
	time.Sleep(5 * time.Second)
	return tc, token
}

func (d *daemon) likeInSession(token string, src, dst uint64) string {
	d.t.Helper()
	resp, err := d.graph.AddEdge(testCtx(d.t), &pb.AddEdgeRequest{Edge: like(src, dst), Token: token})
	if err != nil {
		d.t.Fatal(err)
	}
	return resp.GetToken()
}

func (d *daemon) crossRegionReads() (n int) {
	d.t.Helper()
	_, text, _ := strings.Cut(d.get("/metrics"), "\nliana_reads_cross_region_total ")
	if _, err := fmt.Sscan(text, &n); err != nil {
		d.t.Fatal(err)
	}
	return n
}

// checkFeed reads a feed page, and returns an error unless each note has the given number of likes.
func (d *daemon) checkFeed(c *pb.Consistency, viewer uint64, likes int64) error {
	req := &pb.GetVerticesRequest{
		Counts:      []*pb.ListKind{{Type: "like", Direction: pb.Direction_IN}},
		Metrics:     []string{"views"},
		Viewer:      user(viewer),
		ViewerEdges: []string{"like"},
		Consistency: c,
	}
	for id := range uint64(feedNotes) {
		req.Vertices = req.Vertices.Append(note(id))
	}

	page, err := d.graph.GetVertices(testCtx(d.t), req)
	if err != nil {
		return err
	}
	for id, got := range page.GetCounts()[0].GetValues() {
		if int64(got) != likes {
			return fmt.Errorf("note %d has %d likes, want %d", id, got, likes)
		}
	}
	return nil
}

// checkAllReads sends several kinds of read for the data of startStandbyReaders.
func (d *daemon) checkAllReads(c *pb.Consistency) error {
	for _, viewer := range []uint64{1, 999} { // The second string ID is unknown.
		if err := d.checkFeed(c, viewer, 2); err != nil {
			return fmt.Errorf("feed of user %d: %w", viewer, err)
		}
	}

	list := &pb.ListEdgesRequest{Vertex: user(2), Type: "like", PageSize: feedNotes / 2, Consistency: c}
	for range 2 {
		page, err := d.graph.ListEdges(testCtx(d.t), list)
		if err != nil || len(page.GetEdges()) != feedNotes/2 {
			return fmt.Errorf("list: got %v, %w", page, err)
		}
		list.PageToken = page.GetNextPageToken()
	}

	messages, err := receiveAll(d.graph.Traverse(testCtx(d.t), &pb.TraverseRequest{
		Start:       user(1),
		Steps:       []*pb.Step{{Type: "like"}, {Type: "like", Direction: pb.Direction_IN}},
		Consistency: c,
	}))
	isUser2 := func(r *pb.ReachedVertex) bool { return r.GetDepth() == 2 && r.GetVertex().GetId() == "2" }
	hasUser2 := func(m *pb.TraverseResponse) bool { return slices.ContainsFunc(m.GetVertices(), isUser2) }
	if err != nil || !slices.ContainsFunc(messages, hasUser2) {
		return fmt.Errorf("traversal: got %v, %w", messages, err)
	}
	return nil
}

func TestReadsStayInTheirRegion(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc, token := startStandbyReaders(t, 4)
		gateway := tc.node(7)
		primaryGateway := tc.addNodeIn("east", "--join", tc.nodes[0].peer, "--roles", "gateway").daemon()
		tc.connectRegions()

		for range 4 { // The shards are idle.
			time.Sleep(730 * time.Millisecond)
			for i, node := range tc.nodes {
				for _, c := range []*pb.Consistency{nil, {Token: token}} {
					if err := node.daemon().checkAllReads(c); err != nil {
						t.Fatalf("node %d: %v", i, err)
					}
				}
				_, err := node.daemon().graph.GetRanking(testCtx(t), &pb.GetRankingRequest{Name: "hot"})
				if err != nil {
					t.Fatalf("node %d: %v", i, err)
				}
			}
		}

		// New users see their own likes, also through a node that has never seen their IDs.
		for id := range uint64(10) {
			own := &pb.Consistency{Token: gateway.likeInSession("", 100+id, 100)}
			reader := tc.node(3 + int(id)%4)
			resp, err := reader.graph.HasEdge(testCtx(t),
				&pb.HasEdgeRequest{Src: user(100 + id), Type: "like", Dst: note(100), Consistency: own})
			if err != nil || !resp.GetExists() {
				t.Errorf("the like of user %d: got %v, %v", 100+id, resp, err)
			}
		}

		for i, node := range tc.nodes {
			if n := node.daemon().crossRegionReads(); n != 0 {
				t.Errorf("node %d has sent %d reads to the other region", i, n)
			}
		}

		if err := gateway.checkFeed(&pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE}, 1, 2); err != nil {
			t.Fatal(err)
		}
		if gateway.crossRegionReads() == 0 {
			t.Error("the metric does not count a linearizable read")
		}

		// The other voters serve the primary region while one fails.
		session := &pb.Consistency{Token: token}
		tc.nodes[0].kill()
		for range 30 {
			if err := primaryGateway.checkFeed(session, 1, 2); err != nil {
				t.Fatalf("without one voter: %v", err)
			}
			time.Sleep(100 * time.Millisecond)
		}

		tc.nodes[1].kill()
		time.Sleep(3 * time.Second)
		if err := primaryGateway.checkFeed(session, 1, 2); !isTransient(err) {
			t.Errorf("a read with a token and no quorum: got %v, want a retryable error", err)
		}
		if n := primaryGateway.crossRegionReads(); n != 0 {
			t.Errorf("the primary region has sent %d reads to the standby", n)
		}

		// A former leader does not know the age of its copy, so this read may need the standby.
		for _, d := range []*daemon{primaryGateway, gateway} {
			if err := d.checkFeed(&pb.Consistency{MaxStalenessMs: 60_000}, 1, 2); err != nil {
				t.Errorf("a read with a staleness limit and no quorum: %v", err)
			}
		}
	})
}

func TestStandbyServesReadsWithoutThePrimary(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc, token := startStandbyReaders(t, 4)
		standby := tc.nodesIn("west")
		gateway := tc.node(7)
		conn := dialRESP(t, gateway.info["resp"])
		wantRESP(t, conn, "SET lasting 7", "OK")
		wantRESP(t, conn, "SET expiring 7 EX 10", "OK")
		time.Sleep(time.Second)

		tc.setRegionLinks(linkFault{blocked: true})
		time.Sleep(20 * time.Second)

		// wantReads checks the result of reads on each node. They must not wait for the primary region.
		wantReads := func(c *pb.Consistency, wantErr string) {
			t.Helper()
			for _, n := range standby {
				start := time.Now()
				err := n.daemon().checkAllReads(c)
				if (err == nil) != (wantErr == "") || !strings.Contains(fmt.Sprint(err), wantErr) {
					t.Errorf("node %s, %v: got %v, want the error %q", n.name, c, err, wantErr)
				}
				if took := time.Since(start); took > 2*regionDelay {
					t.Errorf("node %s, %v: the reads took %v", n.name, c, took)
				}
				if ready := n.daemon().get("/readyz"); !strings.Contains(ready, `"ready":true`) {
					t.Errorf("node %s: /readyz returned %s", n.name, ready)
				}
			}
		}

		const refused = "accept older data with consistency.max_staleness_ms"
		wantReads(nil, refused)
		wantReads(&pb.Consistency{Token: token}, refused)
		wantReads(&pb.Consistency{MaxStalenessMs: 60_000}, "")
		wantReads(&pb.Consistency{MaxStalenessMs: 60_000, Token: token}, "")
		wantReads(&pb.Consistency{MaxStalenessMs: 19_000}, refused)
		wantReads(&pb.Consistency{MaxStalenessMs: 19_000, Token: token}, refused)
		wantReads(&pb.Consistency{MaxStalenessMs: 999}, "1000 to 86400000")
		wantReads(&pb.Consistency{MaxStalenessMs: 60_000, Level: pb.ReadLevel_LINEARIZABLE}, "0 with LINEARIZABLE")

		const path = "/v1/vertices/user/1/edges/like?consistency.max_staleness_ms=60000"
		if body := gateway.get(path); !strings.Contains(body, `"edges"`) {
			t.Errorf("GET %s returned %s", path, body)
		}

		wantRESP(t, conn, "GET lasting", "TRYAGAIN")
		wantRESP(t, conn, "LIANA.STALENESS 60000", "OK")
		wantRESP(t, conn, "GET lasting", "7")
		wantRESP(t, conn, "EXISTS expiring", "0") // It has expired during the outage.
		wantRESP(t, conn, "LIANA.STALENESS 0", "OK")
		wantRESP(t, conn, "GET lasting", "TRYAGAIN")

		// After a crash, the copies have all their data, but their age is unknown.
		for _, n := range standby[:4] {
			n.kill()
		}
		var launched []*process
		for _, n := range standby[:4] {
			launched = append(launched, n.launch("--peer-addr", n.peer))
		}
		for i, n := range standby[:4] {
			n.waitForStart(launched[i])
		}
		time.Sleep(10 * time.Second)
		wantReads(&pb.Consistency{Token: token}, refused)
		wantReads(&pb.Consistency{MaxStalenessMs: 86_400_000}, refused)

		tc.connectRegions()
		poll.UntilSuccess(t, "default reads work again", func() error { return gateway.checkAllReads(nil) })
	})
}

// wantRESP sends a command, and checks that the reply contains want.
func wantRESP(t *testing.T, conn *respClient, command, want string) {
	t.Helper()
	if got, err := conn.do(strings.Fields(command)...); err != nil || !strings.Contains(got.text, want) {
		t.Errorf("%s: got %v, %v; want %s", command, got, err, want)
	}
}

func TestEachRegionHasItsOwnRedis(t *testing.T) {
	testenv.Integration(t)

	tc := newEmptyCluster(t)
	regions := []string{"east", "west"}
	tc.addNodeIn("east", "--replication", "1", "--shards", "1", "--redis", redistest.Start(t).Addr)
	tc.addNodeIn("west", "--join", tc.nodes[0].peer, "--redis", redistest.Start(t).Addr)

	// In the last round, the caches of east have entries that lack the likes of two rounds.
	var token string
	for round := range 3 {
		primary, standby := tc.node(round%2), tc.node(1-round%2)
		tc.await("the switch is accepted", func(*pb.GetClusterResponse) bool {
			return round == 0 || switchRegion(t, primary, regions[round%2]) == nil
		})
		tc.waitForRegions(regions[round%2], regions[1-round%2], 1)

		likes := int64(round + 1)
		for id := range uint64(feedNotes) {
			token = standby.likeInSession(token, uint64(likes), id)
		}

		hits := func(d *daemon) float64 { return d.cacheMetric("reader", "hits_total", "") }
		queries := func(d *daemon) float64 { return hits(d) + d.cacheMetric("reader", "storage_reads_total", "") }
		primaryHits, standbyQueries := hits(primary), queries(standby)
		poll.Until(t, "the primary region has cache hits", func() bool {
			for _, d := range []*daemon{primary, standby} {
				if err := d.checkFeed(&pb.Consistency{Token: token}, 1, likes); err != nil {
					t.Fatalf("round %d: %v", round, err)
				}
			}
			return hits(primary) > primaryHits+feedNotes
		})
		if queries(standby) != standbyQueries {
			t.Errorf("round %d: the standby has used its cache", round)
		}

		_, err := standby.cache.DropCached(testCtx(t), &pb.DropCachedRequest{Vertex: note(1)})
		if reason(err) != "CACHE_DISABLED" || !strings.Contains(err.Error(), "in the primary region") {
			t.Errorf("round %d: DropCached in the standby: got %v", round, err)
		}
	}
}
