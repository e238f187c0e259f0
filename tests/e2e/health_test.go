package e2e

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/kv/wait"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// awaitHealth waits until all of the node's health endpoints report the state and, if not empty, the condition.
func (d *daemon) awaitHealth(t *testing.T, state, condition string, ready bool) {
	t.Helper()
	matches := func(h *pb.Health) bool {
		return h.GetState() == state && (condition == "" || strings.Contains(h.String(), condition))
	}
	probe := &readinessProbe{t: t, http: d.info["http"]}
	poll.Until(t, "all views report "+state+" "+condition, func() bool {
		node, _ := d.admin.GetStatus(t.Context(), &pb.GetStatusRequest{})
		cluster, _ := d.cluster.GetCluster(t.Context(), &pb.GetClusterRequest{})
		code, readyz := probe.get(t.Context(), "/readyz")
		return matches(node.GetHealth()) && matches(cluster.GetHealth()) &&
			(code == 200) == ready && strings.Contains(string(readyz), `"health":"`+state+`"`) &&
			strings.Contains(d.get("/metrics"), `liana_health_state{state="`+state+`"} 1`) &&
			strings.Contains(d.get("/console/"), ">"+state+"</span></h1>")
	})
}

func TestQuorumLossIsReported(t *testing.T) {
	testenv.Integration(t)
	simulate(t, testQuorumLossIsReported)
}

func testQuorumLossIsReported(t *testing.T) {
	tc := startThreeNodes(t)
	d := tc.node(0)
	d.awaitHealth(t, "healthy", "", true)
	tc.nodes[2].kill()
	d.awaitHealth(t, "degraded", "under_replicated", true)
	tc.nodes[1].kill()
	d.awaitHealth(t, "unhealthy", "no_quorum", false)
	poll.Until(t, "all leaders step down", func() bool {
		return !slices.ContainsFunc(tc.overview().GetShards(),
			func(s *pb.ClusterShard) bool { return s.GetLeader() != "" })
	})

	ctx, e := testCtx(t), like(1, 2)
	unavailable := func(_ any, err error) {
		if reason, _ := reasonOf(err); status.Code(err) != codes.Unavailable || reason == "" {
			t.Errorf("got %v, want UNAVAILABLE with a reason", err)
		}
	}
	var wg sync.WaitGroup
	wg.Go(func() { unavailable(d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: e})) })
	wg.Go(func() { unavailable(d.graph.HasEdge(ctx, &pb.HasEdgeRequest{Src: e.Src, Type: e.Type, Dst: e.Dst})) })
	wg.Go(func() { unavailable(d.cluster.SetReplication(ctx, &pb.SetReplicationRequest{Replicas: 1})) })
	wg.Wait()

	tc.restart(1)
	tc.restart(2)
	d.awaitHealth(t, "healthy", "", true)
}

func TestSlowReadsAreReported(t *testing.T) { simulate(t, testSlowReadsAreReported) }

func testSlowReadsAreReported(t *testing.T) {
	tc := startClusterWithReplication(t, 1, 1)
	gateway := tc.addNode("--join", tc.nodes[0].peer, "--roles", "gateway")
	d := gateway.daemon()

	var readers sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	defer readers.Wait()
	defer stop()
	for range 20 {
		readers.Go(func() {
			counter := &trackedCounter{key: "page"}
			for wait.Sleep(ctx, 500*time.Millisecond) == nil {
				_, _ = counter.read(ctx, d, nil) // Only the latency matters.
			}
		})
	}

	time.Sleep(20 * time.Second) // The node samples its latency every ten seconds.
	d.awaitHealth(t, "healthy", "", true)

	tc.proxy.set(tc.nodes[0].name, gateway.name, linkFault{delay: 600 * time.Millisecond})
	d.awaitHealth(t, "degraded", "reads_slow", true)

	tc.proxy.heal()
	d.awaitHealth(t, "healthy", "", true)
}

// A partition between the only two storage nodes keeps inverse edges undelivered, because gateways do not
// relay. A gateway reaches both nodes and runs the check.
func TestStuckOutboxFailsRepairAndStatus(t *testing.T) {
	testenv.Integration(t)
	simulate(t, testStuckOutboxFailsRepairAndStatus)
}

func testStuckOutboxFailsRepairAndStatus(t *testing.T) {
	tc := startClusterWithReplication(t, 2, 1)
	poll.Until(t, "every node leads a shard", func() bool {
		a := tc.overview()
		return clustertest.IsStable(a) && !slices.ContainsFunc(a.GetNodes(),
			func(n *pb.ClusterNode) bool { return n.GetLeaders() == 0 })
	})
	d := tc.addNode("--join", tc.nodes[0].peer, "--roles", "gateway").daemon()
	d.awaitHealth(t, "healthy", "", true)
	tc.partition(0, 1)
	req := &pb.MutateEdgesRequest{Wait: pb.Wait_FORWARD}
	for i := range uint64(200) {
		req.Mutations = append(req.Mutations,
			&pb.Mutation{Op: pb.MutationOp_ADD, Type: "like", SrcId: pb.FormatID(i + 1), DstId: pb.FormatID(i + 1000)})
	}
	if _, err := d.graph.MutateEdges(testCtx(t), req); err != nil {
		t.Fatal(err)
	}
	stream, err := d.admin.Check(t.Context(), &pb.CheckRequest{Repair: true})
	var report *pb.CheckResponse
	for err == nil && !report.GetDone() {
		report, err = stream.Recv()
	}
	if report.GetFaults() == 0 || !strings.Contains(strings.Join(report.GetFindings(), "\n"), "has been stuck") {
		t.Fatalf("check: %v, %v", report, err)
	}
	d.awaitHealth(t, "unhealthy", "outbox_stuck", true)
	tc.proxy.heal()
	d.awaitHealth(t, "healthy", "", true)
}
