package e2e

import (
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/testenv"
)

// A write to a corrupt list stops the only replica of its shard, and the replica stops again after
// every restart. The check must name the remedy, and a restore must bring back the complete list.
func TestRestoreReplacesCorruptList(t *testing.T) {
	tc := startClusterWithReplication(t, 1, 1)
	const user, likes = 5, 50
	for i := range uint64(likes) {
		if _, err := tc.node(0).graph.AddEdge(testCtx(t), &pb.AddEdgeRequest{Edge: bigLike(user, i+1)}); err != nil {
			t.Fatal(err)
		}
		tc.node(0).addLike(i+100, i+1)
	}

	backups := t.TempDir()
	liana := func(d *daemon, args ...string) {
		t.Helper()
		args = append(args, "--addr", d.info["grpc"])
		if out, err := exec.Command(buildProgram(t, "liana"), args...).CombinedOutput(); err != nil {
			t.Fatalf("liana %v: %v: %s", args, err, out)
		}
	}
	liana(tc.node(0), "backup", "create", backups)

	n := tc.nodes[0]
	n.overwriteList(graph.Vertex{Type: 1, ID: user}, graph.Out, []byte("not a list"))
	n.restart()
	report, err := tc.node(0).runCheck(testCtx(t), &pb.CheckRequest{})
	if !strings.Contains(fmt.Sprint(report.GetFindings()), "restore a backup") {
		t.Errorf("the check returned %v, %v; want the remedy", report, err)
	}
	if _, err := tc.node(0).graph.AddEdge(testCtx(t), &pb.AddEdgeRequest{Edge: like(user, likes+1)}); err == nil {
		t.Fatal("a write to a corrupt list succeeded")
	}
	out, err := exec.Command(buildProgram(t, "liana"), "check", "--repair", "--addr", tc.node(0).info["grpc"]).
		CombinedOutput()
	if err == nil || !strings.Contains(string(out), "liana restore") {
		t.Errorf("the repair printed %q with the error %v; want the remedy", out, err)
	}

	n.stop()
	again := launchWith(t, tc.proxy.env(n.name), testenv.StartArgs(n.dir, "--peer-addr", n.peer)...)
	poll.Until(t, "the restarted node reports the corruption", func() bool {
		return strings.Contains(again.stderr.String(), "corrupt")
	})
	again.signal(syscall.SIGKILL)
	again.wait()

	restored := startEmptyDaemon(t)
	liana(restored, "restore", backups)
	restored.addLike(user, likes+1)

	r, err := restored.graph.ListEdges(testCtx(t),
		&pb.ListEdgesRequest{Vertex: like(user, 1).Src, Type: "like", PageSize: 100})
	if err != nil || len(r.GetEdges()) != likes+1 {
		t.Fatalf("%d likes, want %d: %v", len(r.GetEdges()), likes+1, err)
	}
	for _, e := range r.GetEdges() {
		note := pb.IntID(e.GetDst().GetId())
		if note <= likes && e.GetProperties()["text"] != incompressibleText(user) {
			t.Errorf("the like of note %d lost its properties", note)
		}
	}
	restored.check()
}

func TestStoppedShardIsNotReportedAsTemporary(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				tc := startClusterWithReplication(t, nodes, nodes)
				tc.node(0).addLikes(1, 1, 1)
				tc.verifyConsistent()
				tc.overwriteListEverywhere(graph.Vertex{Type: 1, ID: 1}, graph.Out, []byte("not a list"))
				tc.waitForStable()

				expectStoppedShard(t, tc.node(0))

				// A restarted node fails while it replays the write, and so never prints its addresses.
				n, info := tc.nodes[0], tc.node(0).info
				n.stop()
				expectStoppedShard(t, n.launch("--peer-addr", n.peer, "--grpc-addr", info["grpc"]).connect(info))
			})
		})
	}
}

func TestRebalanceDoesNotWaitForStoppedShard(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startClusterWithReplication(t, 1, 1)
		tc.node(0).addLikes(1, 1, 1)
		tc.verifyConsistent()
		tc.overwriteListEverywhere(graph.Vertex{Type: 1, ID: 1}, graph.Out, []byte("not a list"))
		tc.waitForStable()
		drained := tc.id(0)
		expectStoppedShard(t, tc.node(0))

		tc.join()
		cluster := pb.NewClusterClient(tc.node(0).conn)
		slowPoll.UntilSuccess(t, "the drain starts", func() error {
			_, err := cluster.DrainNode(testCtx(t), &pb.DrainNodeRequest{Node: drained})
			return err
		})

		stream, err := cluster.Rebalance(testCtx(t), &pb.RebalanceRequest{})
		for err == nil {
			_, err = stream.Recv()
		}
		if reason(err) != "SHARD_STOPPED" {
			t.Errorf("the wait ended with %v, want SHARD_STOPPED", err)
		}
	})
}

func TestStoppedCatalogIsNotReportedAsTemporary(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startClusterWithReplication(t, 1, 1)
		tc.waitForStable()
		n, info := tc.nodes[0], tc.node(0).info
		n.stop()

		store, closeStore := n.openStoredState()
		b := store.NewBatch()
		err := kv.ForEach(store, catalog.Parts().Data, func(key, _ []byte) error {
			return b.Set(key, []byte("not a row"))
		})
		if err := errors.Join(err, b.Commit(kv.Sync)); err != nil {
			t.Fatal(err)
		}
		closeStore()

		d := n.launch("--peer-addr", n.peer, "--grpc-addr", info["grpc"]).connect(info)
		slowPoll.UntilSuccess(t, "an edit names the catalog and the restore", func() error {
			_, err := pb.NewAuthClient(d.conn).CreateKey(testCtx(t), &pb.CreateKeyRequest{Name: "ops", Role: "admin"})
			if reason(err) != "SHARD_STOPPED" || !strings.Contains(err.Error(), "the catalog is corrupt; restore") {
				return fmt.Errorf("the edit returned %v", err)
			}
			return nil
		})
	})
}

// expectStoppedShard makes calls that need the shard of user 1. Each must name the corruption and the restore.
func expectStoppedShard(t *testing.T, d *daemon) {
	slowPoll.UntilSuccess(t, "a write to the list has stopped its shard", func() error {
		_, err := d.graph.AddEdge(testCtx(t), &pb.AddEdgeRequest{Edge: like(1, 2)})
		if reason(err) != "SHARD_STOPPED" {
			return fmt.Errorf("the write returned %v", err)
		}
		return nil
	})

	errs := map[string]error{}
	_, errs["repair"] = d.runCheck(testCtx(t), &pb.CheckRequest{Repair: true})
	_, errs["backup"] = toolsv1.NewBackupClient(d.conn).BeginBackup(testCtx(t), &toolsv1.BeginBackupRequest{})
	_, errs["count"] = d.graph.CountEdges(testCtx(t), &pb.CountEdgesRequest{Vertex: user(1), Type: "like"})
	_, errs["list"] = d.graph.ListEdges(testCtx(t), &pb.ListEdgesRequest{Vertex: user(1), Type: "like"})
	_, errs["lookup"] = d.graph.HasEdge(testCtx(t), &pb.HasEdgeRequest{Src: user(1), Type: "like", Dst: note(1)})
	_, errs["hide"] = d.graph.HideVertex(testCtx(t), &pb.HideVertexRequest{Vertex: user(1)})
	_, errs["jobs"] = d.graph.ListJobs(testCtx(t), &pb.ListJobsRequest{})
	_, errs["inverse edge"] = d.graph.AddEdge(testCtx(t),
		&pb.AddEdgeRequest{Edge: &pb.Edge{Src: user(2), Type: "follow", Dst: user(1)}})
	errs["batch"] = d.mutateLikes(testCtx(t), pb.MutationOp_ADD, 3, 1, 1)

	watch, err := pb.NewChangesClient(d.conn).Watch(testCtx(t), &pb.WatchRequest{})
	if err == nil {
		_, err = watch.Recv()
	}
	errs["watch"] = err

	cluster := pb.NewClusterClient(d.conn)
	layout, err := cluster.GetCluster(testCtx(t), &pb.GetClusterRequest{})
	i := slices.IndexFunc(layout.GetShards(), func(s *pb.ClusterShard) bool { return s.Stopped != "" })
	if i < 0 {
		t.Fatalf("no shard is described as stopped in %v (error: %v)", layout, err)
	}

	stopped := layout.Shards[i]
	for _, at := range []uint32{0, stopped.LastSlot} {
		split, err := cluster.SplitShard(testCtx(t), &pb.SplitShardRequest{Shard: stopped.Id, At: at})
		if err == nil {
			_, err = split.Recv()
		}
		errs[fmt.Sprint("split at ", at)] = err
	}
	_, errs["switch"] = cluster.SwitchRegion(testCtx(t), &pb.SwitchRegionRequest{Region: "west"})
	_, errs["reset clock"] = cluster.ResetClock(testCtx(t), &pb.ResetClockRequest{CallerTime: time.Now().UnixMicro()})

	_, err = cluster.PromoteRegion(testCtx(t), &pb.PromoteRegionRequest{Region: layout.PrimaryRegion})
	if !strings.Contains(fmt.Sprint(err), "is corrupt; restore a backup") {
		t.Errorf("promote: got %v, want the remedy for the stopped shard", err)
	}

	for call, err := range errs {
		reason, metadata := reasonOf(err)
		if reason != "SHARD_STOPPED" || status.Code(err) != codes.Unavailable || metadata["retryable"] != "false" ||
			!strings.Contains(err.Error(), "is corrupt; restore a backup") {
			t.Errorf("%s: got %v (%s), want SHARD_STOPPED and the remedy", call, err, reason)
		}
	}
	if err := errs["repair"]; !strings.Contains(fmt.Sprint(err), "the failure is: ") {
		t.Errorf("repair: got %v, want the replica's fault", err)
	}
}
