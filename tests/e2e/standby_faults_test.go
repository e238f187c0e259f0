package e2e

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// standbyFault is a condition of all nodes of the standby region.
type standbyFault struct {
	name        string
	nodes       int
	start, stop func(*testCluster)
}

func standbyFaults() []standbyFault {
	onLinks := func(f linkFault) func(*testCluster) { return func(tc *testCluster) { tc.setRegionLinks(f) } }
	onNodes := func(do func(tc *testCluster, i int)) func(*testCluster) {
		return func(tc *testCluster) {
			for i, n := range tc.nodes {
				if n.region() == "west" {
					do(tc, i)
				}
			}
		}
	}
	withFreeBytes := func(free uint64) func(*testCluster) {
		return onNodes(func(tc *testCluster, i int) { setDiskFree(tc.t, tc.nodes[i].dir, free) })
	}
	// A node that starts with a wrong clock sees no jump, so it would vote for that clock.
	withClocks := func(offset time.Duration) func(*testCluster) {
		return onNodes(func(tc *testCluster, i int) {
			tc.nodes[i].kill()
			tc.skew(i, offset)
			tc.restart(i)
		})
	}

	return []standbyFault{
		{"slow", 1, onLinks(linkFault{delay: 300 * time.Millisecond, rate: 4000}), (*testCluster).connectRegions},
		{"black hole", 1, onLinks(linkFault{blocked: true}), (*testCluster).connectRegions},
		{"down", 1, onNodes(func(tc *testCluster, i int) { tc.nodes[i].kill() }), onNodes((*testCluster).restart)},
		{"full", 1, withFreeBytes(0), withFreeBytes(1 << 40)},
		{"wrong clocks", 4, withClocks(oneYear), withClocks(0)}, // These would outvote the primary.
	}
}

// primaryOperation is something that must end within a limit on the fake clock, whatever the standby does.
type primaryOperation struct {
	name  string
	limit time.Duration
	run   func(context.Context, *testCluster) error
}

func primaryOperations() []primaryOperation {
	return []primaryOperation{
		{"write", regionDelay, writeWithTrueTime},
		{"reset the clock", 3 * time.Second, func(ctx context.Context, tc *testCluster) error {
			_, err := tc.node(0).cluster.ResetClock(ctx, &pb.ResetClockRequest{CallerTime: time.Now().UnixMicro()})
			return err
		}},
		{"check", 15 * time.Second, func(ctx context.Context, tc *testCluster) error {
			r, err := tc.node(0).runCheck(ctx, &pb.CheckRequest{Repair: true})
			if err == nil && r.GetFaults()+r.GetSkipped() > 0 {
				return errors.New(r.String())
			}
			return err
		}},
		{"begin a backup", regionDelay, func(ctx context.Context, tc *testCluster) error {
			_, err := toolsv1.NewBackupClient(tc.node(0).conn).BeginBackup(ctx, &toolsv1.BeginBackupRequest{})
			return err
		}},
		{"archive", time.Second, func(ctx context.Context, tc *testCluster) error {
			archiveRound(tc.t, tc.node(0), nil)
			_, err := toolsv1.NewBackupClient(tc.node(0).conn).RecordBackup(ctx,
				&toolsv1.RecordBackupRequest{Retire: true})
			return err
		}},
		{"export", 3 * time.Second, exportAllEdges},
		{"change the schema", time.Second, func(ctx context.Context, tc *testCluster) error {
			schema, err := tc.node(0).admin.GetSchema(ctx, &pb.GetSchemaRequest{})
			if err != nil {
				return err
			}
			renamed := strings.Replace(schema.GetYaml(), "name: views", "name: visits", 1)
			_, err = tc.node(0).admin.PutSchema(ctx, &pb.PutSchemaRequest{Yaml: renamed, Confirm: true})
			return err
		}},
		{"split", 15 * time.Second, func(_ context.Context, tc *testCluster) error {
			_, err := tc.node(0).split(0, 0)
			return err
		}},
		{"replace a node", 2 * time.Minute, replacePrimaryNode},
		{"bulk load", 5 * time.Second, loadNothing},
		{"write after the load", regionDelay, writeWithTrueTime},
	}
}

func writeWithTrueTime(ctx context.Context, tc *testCluster) error {
	// Each call needs a note of its own, because an edge that exists keeps its time.
	id := uint64(time.Now().UnixMicro())
	d := tc.node(0)
	if _, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(1, id), Wait: pb.Wait_BOTH}); err != nil {
		return err
	}

	resp, err := d.graph.ListEdges(ctx, &pb.ListEdgesRequest{
		Vertex:      note(id),
		Type:        "like",
		Direction:   pb.Direction_IN,
		Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE},
	})
	if err != nil {
		return err
	}
	if edges := resp.GetEdges(); len(edges) != 1 || time.Since(time.UnixMicro(edges[0].GetTime())).Abs() > time.Second {
		return errors.New("want one edge with the present time, got " + resp.String())
	}
	return nil
}

func exportAllEdges(ctx context.Context, tc *testCluster) error {
	stream, err := tc.node(0).admin.ExportEdges(ctx, &pb.ExportEdgesRequest{})
	for err == nil {
		_, err = stream.Recv()
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

func replacePrimaryNode(ctx context.Context, tc *testCluster) error {
	tc.addNodeIn("east", "--join", tc.nodes[0].peer)

	id := tc.id(2)
	if _, err := tc.node(0).cluster.DrainNode(ctx, &pb.DrainNodeRequest{Node: id}); err != nil {
		return err
	}
	tc.await("the node is empty", func(a *pb.GetClusterResponse) bool {
		return hasNoReplicas(a, id) && clustertest.IsStable(a)
	})
	return nil
}

func loadNothing(ctx context.Context, tc *testCluster) error {
	uploads := toolsv1.NewUploadsClient(tc.node(0).conn)
	begun, err := uploads.BeginLoad(ctx, &toolsv1.BeginLoadRequest{Type: "favorite", Format: graph.LoadFormat})
	if err != nil {
		return err
	}
	return commitEmptyUpload(ctx, uploads, begun.GetShards(), &toolsv1.CommitUploadRequest{Upload: begun.GetUpload()})
}

func commitEmptyUpload(
	ctx context.Context, uploads toolsv1.UploadsClient, shards []*toolsv1.UploadShard,
	commit *toolsv1.CommitUploadRequest,
) error {
	for _, s := range shards {
		part := &toolsv1.StageUploadRequest{Upload: commit.GetUpload(), Shard: s.GetId(), Last: true}
		if _, err := uploads.StageUpload(ctx, part); err != nil {
			return err
		}
	}
	if _, err := uploads.CommitUpload(ctx, commit); err != nil {
		return err
	}

	for {
		resp, err := uploads.GetUpload(ctx, &toolsv1.GetUploadRequest{Kind: commit.GetUpload().GetKind()})
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(resp.GetShards(), (*toolsv1.UploadShard).GetActive) {
			return nil
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func TestStandbyNeverHarmsThePrimary(t *testing.T) {
	for _, fault := range standbyFaults() {
		t.Run(fault.name, func(t *testing.T) {
			simulate(t, func(t *testing.T) { testStandbyFault(t, fault) })
		})
	}
}

func testStandbyFault(t *testing.T, fault standbyFault) {
	t.Setenv(simulateDiskEnv, "1")
	tc := startRegions(t, fault.nodes, "--read-replicas", "0")

	fault.start(tc)
	tc.node(0).likeInBatches(0, 1000)
	time.Sleep(5 * time.Second)

	for _, op := range primaryOperations() {
		start := time.Now()
		if err := op.run(testCtx(t), tc); err != nil {
			t.Fatalf("%s: %v", op.name, err)
		}
		if took := time.Since(start); took > op.limit {
			t.Errorf("%s took %v, want at most %v", op.name, took, op.limit)
		}
	}

	// The slow standby may have caught up, but the other faults keep it from taking over.
	health := tc.overview().GetHealth()
	isReported := health.GetState() == "degraded" && !health.GetStandbys()[0].GetReady()
	isTolerated := fault.name == "slow" && slices.Contains([]string{"healthy", "degraded"}, health.GetState())
	if !isReported && !isTolerated {
		t.Errorf("got the health {%v}, want it degraded by the standby", health)
	}
	if switchRegion(t, tc.node(0), "west") == nil {
		t.Fatal("a switch to the faulty standby was accepted")
	}

	fault.stop(tc)
	tc.await("the standby has caught up", func(a *pb.GetClusterResponse) bool {
		standby := a.GetHealth().GetStandbys()[0]
		return standby.GetReady() && standby.LagSeconds != nil && standby.GetLagSeconds() < 1
	})
	tc.verifyConsistent()
}
