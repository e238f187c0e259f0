package e2e

import (
	"context"
	"strings"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

const periodsSchema = `
vertices: [{name: user}, {name: note, metrics: [{name: views}]}]
edges:
  - {name: reaction, from: user, to: note, labels: many}
  - {name: fire, from: user, to: note}
  - {name: mood, from: user, to: note, labels: one}
`

// startPeriodsCluster returns a storage node and a gateway, which must forward every call.
func startPeriodsCluster(t *testing.T) (tc *testCluster, gateway *daemon) {
	tc = startClusterWithReplication(t, 1, 1, "--schema", testenv.WriteFile(t, "schema.yaml", periodsSchema))
	node := tc.addNode("--join", tc.nodes[0].peer, "--roles", "gateway")
	tc.waitForStable()
	return tc, node.daemon()
}

func TestVisitorCountsOncePerPeriod(t *testing.T) { simulate(t, testVisitorCountsOncePerPeriod) }

func testVisitorCountsOncePerPeriod(t *testing.T) {
	const period = 2 * time.Minute // An hour would take long to simulate.
	tc, d := startPeriodsCluster(t)
	popular := &pb.CounterRef{Vertex: note(1), Metric: "views"}
	unseen := &pb.CounterRef{Vertex: note(2), Metric: "views"}
	d.retryWrite(func(ctx context.Context) error {
		_, err := d.counters.Set(ctx, &pb.SetCounterRequest{Counter: popular, Value: 5000})
		return err
	})

	expireAt := time.Now().Add(period).UnixMicro()
	_, incrErr := d.counters.IncrBy(testCtx(t),
		&pb.IncrByRequest{Increment: &pb.Increment{Counter: popular, Delta: 1, Receipt: "ann", ExpireAt: expireAt}})
	_, setErr := d.counters.Set(testCtx(t), &pb.SetCounterRequest{Counter: popular, ExpireAt: expireAt})
	for _, err := range []error{incrErr, setErr} {
		if reason(err) != "INVALID_FIELD" || !strings.Contains(err.Error(), "receipt_ttl_seconds") {
			t.Fatalf("expiry of a metric: got %v, want a rejection with the remedy", err)
		}
	}

	// visit views both notes, and checks the totals. The unseen note has 5,000 fewer views.
	visit := func(wantReason string, wantViews int64) {
		t.Helper()
		req := new(pb.BatchIncrByRequest)
		for _, c := range []*pb.CounterRef{popular, unseen} {
			req.Increments = append(req.Increments,
				&pb.Increment{Counter: c, Delta: 1, Receipt: "ann", ReceiptTtlSeconds: int64(period.Seconds())})
		}
		resp, err := d.counters.BatchIncrBy(testCtx(t), req)
		if err != nil || resp.ErrorAt(0).GetReason() != wantReason || resp.ErrorAt(1).GetReason() != wantReason {
			t.Fatalf("got %v, %v; want the reason %q", resp, err, wantReason)
		}

		got, err := d.counters.BatchGet(testCtx(t), &pb.BatchGetCountersRequest{
			Counters:    []*pb.CounterRef{popular, unseen},
			Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE},
		})
		if err != nil || got.Counters[0].Value != wantViews || got.Counters[1].Value != wantViews-5000 {
			t.Fatalf("got %v, %v; want %d and %d views", got, err, wantViews, wantViews-5000)
		}
	}

	start := time.Now()
	visit("", 5001)
	tc.nodes[0].kill()
	tc.restart(0)
	tc.waitForStable()

	time.Sleep(time.Until(start.Add(period - 5*time.Second)))
	visit("CONDITION_FAILED", 5001)
	time.Sleep(10 * time.Second)
	visit("", 5002)
	visit("CONDITION_FAILED", 5002)
}

func TestLabelInPeriodIsRightOrRejected(t *testing.T) {
	simulate(t, testLabelInPeriodIsRightOrRejected)
}

// Two users reacted last month. Today, they and a new user react with fire.
func testLabelInPeriodIsRightOrRejected(t *testing.T) {
	_, d := startPeriodsCluster(t)
	add := func(id uint64, edgeType string, at time.Time, labels ...string) {
		e := &pb.Edge{Src: user(id), Type: edgeType, Dst: note(1), Time: at.UnixMicro(), Labels: labels}
		d.retryWrite(func(ctx context.Context) error {
			_, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: e, Upsert: edgeType == "mood"})
			return err
		})
	}
	for id := uint64(1); id <= 3; id++ {
		if id < 3 {
			add(id, "reaction", time.Now().AddDate(0, -1, 0), "heart")
			add(id, "mood", time.Now().AddDate(0, -1, 0), "heart")
		}
		add(id, "reaction", time.Now(), "fire")
		add(id, "fire", time.Now())
		if id > 1 {
			add(id, "mood", time.Now(), "fire")
		}
	}

	// A toggle replaces a single label as an upsert does.
	toggle := &pb.ToggleEdgeRequest{Edge: &pb.Edge{Src: user(1), Type: "mood", Dst: note(1), Labels: []string{"fire"}}}
	if _, err := d.graph.ToggleEdge(testCtx(t), toggle); err != nil {
		t.Fatal(err)
	}

	countToday := func(edgeType, label string) (*pb.CountEdgesResponse, error) {
		return d.graph.CountEdges(testCtx(t), &pb.CountEdgesRequest{
			Vertex: note(1), Type: edgeType, Direction: pb.Direction_IN, Label: label,
			Window:      &pb.Window{Since: new(time.Now().AddDate(0, 0, -1).UnixMicro())},
			Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE},
		})
	}
	if got, err := countToday("reaction", "fire"); reason(err) != "INVALID_FIELD" {
		t.Errorf("with many labels: got %v, %v; want a rejection", got, err)
	}

	// These are the two models that the rejection recommends.
	for edgeType, label := range map[string]string{"fire": "", "mood": "fire"} {
		if got, err := countToday(edgeType, label); got.GetCount() != 3 {
			t.Errorf("%s: got %v, %v; want 3", edgeType, got, err)
		}
	}
}
