package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

const (
	oneDay  = 24 * time.Hour
	oneYear = 365 * oneDay

	clockSchema = `
vertices: [{name: user, id: 1}]
edges:
  - {name: follow, id: 1, from: user, to: user, inverse: followed_by, conflicts: {by_time: 7d}}
  - {name: visit, id: 2, from: user, to: user, inverse: visited_by, ttl: 24h}
rankings: [{name: hot, count: visited_by, window: 24h}]
`
	// clockFans is enough users to cover all shards. They follow and visit the user clockStar.
	clockFans, clockStar = 20, 1000
)

// clockCluster is a simulated cluster with clockSchema. It sends requests to the node with the index via.
type clockCluster struct {
	*testCluster
	via int
}

// startClockCluster starts nodes whose clocks are all ahead by offset.
func startClockCluster(t *testing.T, nodes int, offset time.Duration) *clockCluster {
	schema := filepath.Join(t.TempDir(), "schema.yaml")
	if err := os.WriteFile(schema, []byte(clockSchema), 0o600); err != nil {
		t.Fatal(err)
	}
	c := &clockCluster{testCluster: newEmptyCluster(t, "--schema", schema)}
	for i := range nodes {
		simulation.Machine(fmt.Sprint(i)).SetClockOffset(offset)
	}
	c.create("--replication", fmt.Sprint(nodes), "--shards", "4")
	for range nodes - 1 {
		c.join()
	}
	c.waitForStable()
	return c
}

func (c *clockCluster) skewAll(offset time.Duration) {
	for i := range c.nodes {
		c.skew(i, offset)
	}
}

// restartAll stops all nodes, and starts them with clocks that are ahead by the given offsets.
func (c *clockCluster) restartAll(offsets ...time.Duration) {
	for _, n := range c.nodes {
		n.kill()
	}
	var launched []*process
	for i, n := range c.nodes {
		c.skew(i, offsets[i])
		launched = append(launched, n.launch("--peer-addr", n.peer))
		time.Sleep(5 * time.Second)
	}
	for i, n := range c.nodes {
		n.waitForStart(launched[i])
	}
	c.waitForStable()
}

func (c *clockCluster) addAll(edgeType string) {
	c.t.Helper()
	d := c.node(c.via)
	for fan := range uint64(clockFans) {
		d.retryWrite(func(ctx context.Context) error {
			edge := &pb.Edge{Src: user(fan), Type: edgeType, Dst: user(clockStar)}
			_, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: edge, Wait: pb.Wait_BOTH})
			return err
		})
	}
}

func (c *clockCluster) unfollowAll() {
	c.t.Helper()
	d := c.node(c.via)
	for fan := range uint64(clockFans) {
		d.retryWrite(func(ctx context.Context) error {
			req := &pb.DeleteEdgeRequest{Src: user(fan), Type: "follow", Dst: user(clockStar), Wait: pb.Wait_BOTH}
			_, err := d.graph.DeleteEdge(ctx, req)
			return err
		})
	}
}

func (c *clockCluster) clearFollowers() {
	c.t.Helper()
	d := c.node(c.via)
	d.retryWrite(func(ctx context.Context) error {
		req := &pb.ClearEdgesRequest{Vertex: user(clockStar), Type: "follow", Direction: pb.Direction_IN}
		_, err := d.graph.ClearEdges(ctx, req)
		return err
	})
	poll.Until(c.t, "the clear to end", func() bool {
		resp, err := d.graph.GetVertexJob(testCtx(c.t), &pb.GetVertexJobRequest{Vertex: user(clockStar)})
		return err == nil && !resp.GetClearing()
	})
}

// expectEdges returns the edges to clockStar after background work has had time to delete some.
func (c *clockCluster) expectEdges(edgeType string, want int) []*pb.Edge {
	c.t.Helper()
	time.Sleep(2 * time.Second)
	req := &pb.ListEdgesRequest{Vertex: user(clockStar), Type: edgeType, Direction: pb.Direction_IN}
	resp, err := c.node(c.via).graph.ListEdges(testCtx(c.t), req)
	if err != nil || len(resp.GetEdges()) != want {
		c.t.Fatalf("got %d edges of type %s (%v), want %d", len(resp.GetEdges()), edgeType, err, want)
	}
	return resp.GetEdges()
}

// expectTrueTimes adds edges and checks that their times come from the true clock.
func (c *clockCluster) expectTrueTimes(edgeType string) {
	c.t.Helper()
	const tolerance = 50 * time.Millisecond
	earliest := time.Now().Add(-tolerance)
	c.addAll(edgeType)
	latest := time.Now().Add(tolerance)
	for _, e := range c.expectEdges(edgeType, clockFans) {
		if at := time.UnixMicro(e.GetTime()); at.Before(earliest) || at.After(latest) {
			c.t.Fatalf("an edge has the time %v, want %v to %v", at, earliest, latest)
		}
	}
}

func (c *clockCluster) awaitCondition(condition string) {
	c.t.Helper()
	poll.Until(c.t, condition, func() bool {
		matches := func(p *pb.HealthProblem) bool { return p.GetCondition() == condition }
		return slices.ContainsFunc(c.overview().GetHealth().GetProblems(), matches)
	})
}

func (c *clockCluster) awaitHealthy() {
	c.t.Helper()
	poll.Until(c.t, "a healthy cluster", func() bool { return c.overview().GetHealth().GetState() == "healthy" })
}

func (c *clockCluster) resetClock(callerOffset time.Duration) (*pb.ResetClockResponse, error) {
	req := &pb.ResetClockRequest{CallerTime: time.Now().Add(callerOffset).UnixMicro()}
	return c.node(c.via).cluster.ResetClock(testCtx(c.t), req)
}

func TestOneWrongClockChangesNothing(t *testing.T) {
	for _, offset := range []time.Duration{200 * time.Millisecond, 10 * time.Second, -2 * oneDay, 2 * oneDay, oneYear} {
		t.Run(offset.String(), func(t *testing.T) {
			simulate(t, func(t *testing.T) { testOneWrongClock(t, offset) })
		})
	}
}

func testOneWrongClock(t *testing.T, offset time.Duration) {
	c := startClockCluster(t, 3, 0)
	wrong := c.busiestLeader()
	c.via = wrong
	c.skew(wrong, offset)
	c.addAll("visit")
	c.addAll("follow")
	c.clearFollowers()
	c.expectEdges("follow", 0)
	c.expectTrueTimes("follow")

	c.nodes[wrong].kill()
	c.via = (wrong + 1) % 3
	c.unfollowAll()
	c.expectEdges("follow", 0)

	// The node starts with its wrong clock, and then remains with only one of the right ones.
	c.restart(wrong)
	c.nodes[c.via].kill()
	c.via = wrong
	c.expectTrueTimes("follow")
	c.expectEdges("visit", clockFans)
	d := c.node(wrong)
	ranking, err := d.graph.GetRanking(testCtx(t), &pb.GetRankingRequest{Name: "hot"})
	if entries := ranking.GetEntries(); len(entries) != 1 || entries[0].GetCount() != clockFans {
		t.Errorf("got the ranking %v (%v), want one entry with %d visits", ranking, err, clockFans)
	}
	redis := dialRESP(t, d.info["resp"])
	if _, err := redis.do("SET", "k", "1", "EX", "100"); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Second)
	reply, err := dialRESP(t, c.node((wrong + 2) % 3).info["resp"]).do("TTL", "k")
	if err != nil || reply.text != "99" {
		t.Errorf("another node returns the TTL %v (%v), want 99", reply, err)
	}
}

func TestWrongClockIsReportedAndCannotLeadOrJoin(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startClockCluster(t, 3, 0)
		c.skew(0, 10*time.Second)
		c.awaitCondition("clock_offset")
		id := c.id(0)
		poll.Until(t, "other nodes to lead", func() bool {
			status := c.overview()
			leads := func(s *pb.ClusterShard) bool { return s.GetLeader() == id }
			return allHaveLeaders(status) && !slices.ContainsFunc(status.GetShards(), leads)
		})
		if got := nodeAt(c.overview(), c.nodes[0].peer).GetClockOffsetMs(); got != 10_000 {
			t.Errorf("status shows an offset of %d ms, want 10000", got)
		}
		if metrics := c.node(0).get("/metrics"); !strings.Contains(metrics, "liana_clock_offset_seconds 10\n") {
			t.Error("the metrics lack the offset")
		}
		poll.Until(t, "a warning", func() bool { return strings.Contains(c.node(0).stderr.String(), "10s ahead of") })
		if _, err := c.resetClock(0); reason(err) != "CLUSTER_OPERATION_REJECTED" {
			t.Errorf("reset with clocks that disagree: got %v, want a rejection", err)
		}

		// The new node agrees with the wall clock of its seed, but not with the cluster.
		simulation.Machine("new").SetClockOffset(10 * time.Second)
		joining := launchWith(t, c.proxy.env("new"), testenv.StartArgs(t.TempDir(), "--join", c.nodes[0].peer)...)
		joining.wantExit(exitFailed, "10s ahead of the cluster time")

		c.skew(0, 0)
		c.awaitHealthy()
		poll.Until(t, "the node to lead again", func() bool {
			return nodeAt(c.overview(), c.nodes[0].peer).Leaders > 0
		})
	})
}

func TestClusterRestartsWithOneWrongClock(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startClockCluster(t, 3, 0)
		c.addAll("visit")
		for _, offset := range []time.Duration{oneYear, -2 * oneDay} {
			c.restartAll(offset, 0, 0)
			c.expectTrueTimes("follow")
			c.expectEdges("visit", clockFans)
		}
	})
}

func TestSingleNodeHoldsBackExpiryAfterJump(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startClockCluster(t, 1, 0)
		c.addAll("visit")
		c.skew(0, 2*oneDay)
		time.Sleep(4 * time.Minute)
		c.awaitCondition("clock_offset")
		c.expectTrueTimes("follow")
		if _, err := c.resetClock(0); reason(err) != "CLUSTER_OPERATION_REJECTED" {
			t.Fatalf("reset from a machine with another time: got %v, want a rejection", err)
		}
		c.expectEdges("visit", clockFans)
		if _, err := c.resetClock(2 * oneDay); err != nil {
			t.Fatal(err)
		}
		c.expectEdges("visit", 0)

		// An outage of a month is not a jump.
		c.addAll("visit")
		c.restartAll(32 * oneDay)
		c.awaitHealthy()
		c.expectEdges("visit", 0)
	})
}

func TestFirstNodeWithWrongClock(t *testing.T) {
	simulate(t, func(t *testing.T) {
		simulation.Machine("0").SetClockOffset(oneYear)
		c := &clockCluster{testCluster: newEmptyCluster(t)}
		c.create("--replication", "3")
		launch(t, testenv.StartArgs(t.TempDir(), "--join", c.nodes[0].peer)...).
			wantExit(exitFailed, "behind", "reset-clock")
		c.skew(0, 0)
		time.Sleep(time.Second)
		if _, err := c.resetClock(0); err != nil {
			t.Fatal(err)
		}
		c.join()
		c.join()
		c.waitForStable()
		c.awaitHealthy()
	})
}

func TestResetClockSetsLogsBack(t *testing.T) {
	t.Run("running cluster", func(t *testing.T) {
		simulate(t, func(t *testing.T) {
			testResetClock(startClockCluster(t, 3, oneYear), func(c *clockCluster) {
				c.skewAll(0)
				c.awaitCondition("clock_offset")
			})
		})
	})
	t.Run("restarted node", func(t *testing.T) {
		simulate(t, func(t *testing.T) {
			testResetClock(startClockCluster(t, 1, oneYear), func(c *clockCluster) {
				c.restartAll(0)
				c.awaitCondition("log_time_ahead")
				visit := &pb.Edge{Src: user(1), Type: "visit", Dst: user(2), Time: time.Now().UnixMicro()}
				_, err := c.node(0).graph.AddEdge(testCtx(t), &pb.AddEdgeRequest{Edge: visit})
				if !strings.Contains(fmt.Sprint(err), "reset-clock") {
					t.Errorf("an edge that would expire at once: got %v, want the remedy", err)
				}
			})
		})
	})
}

// testResetClock writes to a cluster whose clocks are a year ahead, calls correct, and resets the clock.
func testResetClock(c *clockCluster, correct func(*clockCluster)) {
	t := c.t
	increment := func(requestID string) (int64, error) {
		resp, err := c.node(0).counters.IncrBy(testCtx(t), &pb.IncrByRequest{
			RequestId: requestID,
			Increment: &pb.Increment{
				Counter: &pb.CounterRef{Key: "k"}, Delta: 1, Quota: &pb.Quota{Name: "q", Limit: 1, PeriodSeconds: 3600},
			},
		})
		return resp.GetValue(), err
	}
	expectValue := func(requestID string, want int64) {
		t.Helper()
		var got int64
		c.node(0).retryWrite(func(context.Context) (err error) {
			got, err = increment(requestID)
			return err
		})
		if got != want {
			t.Fatalf("request %s: got %d, want %d", requestID, got, want)
		}
	}
	millis := time.Now().Add(oneYear).UnixMilli()
	uuidV7 := func(n int) string { return fmt.Sprintf("%08x-%04x-7000-8000-%012x", millis>>16, millis&0xffff, n) }
	expectValue(uuidV7(1), 1)
	c.addAll("follow")
	c.clearFollowers()
	c.addAll("follow")
	time.Sleep(5 * time.Second) // The leaders are spread in the meantime.

	correct(c)
	if resp, err := c.resetClock(0); err != nil || len(resp.GetRewoundShards()) != 4 {
		t.Fatalf("got %v and error %v, want four rewound shards", resp, err)
	}
	c.awaitHealthy()
	c.restartAll(0, 0, 0)
	c.awaitHealthy()
	expectValue(uuidV7(1), 1)
	// The shard cannot tell this request from a retry whose result it has forgotten.
	if _, err := increment(uuidV7(2)); reason(err) != "REQUEST_ID_TOO_OLD" {
		t.Errorf("a request ID from the wrong clock: got %v, want REQUEST_ID_TOO_OLD", err)
	}
	expectValue("with a new quota", 2)
	c.expectTrueTimes("visit")
	c.unfollowAll()
	c.expectEdges("follow", 0)
	c.expectTrueTimes("follow")
}
