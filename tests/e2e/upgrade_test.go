package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// Under load, the nodes restart one by one with the next release, return to this one, and are upgraded
// again. No write may be lost, and all errors must be retryable. The new format must appear only after
// all nodes have run the next release for cluster.feature_level_delay.
func TestUpgradeAndRollbackBetweenReleases(t *testing.T) {
	testscale.RequireLong(t, "the test compiles an imaginary next release")
	const delay = 5 * time.Second
	older, newer := buildThisRelease(t), buildNextRelease(t)
	tc := newEmptyCluster(t)
	tc.binary = older.lianad
	tc.create("--replication", "3", "--shards", "4")
	tc.join()
	tc.join()
	tc.waitForStable()
	backups := t.TempDir()
	older.mustRun(tc.node(0), "backup", "create", backups)

	l := startLoad(tc)
	l.rollTo(newer)
	l.rollTo(older) // The default delay leaves time for this.
	config := testenv.WriteFile(t, "liana.yaml", fmt.Sprintf("cluster: {feature_level_delay: %v}", delay))
	lastStart := l.rollTo(newer, "--config", config)
	tc.await("the new feature level", func(a *pb.GetClusterResponse) bool { return a.GetLevel() == newer.level })
	if elapsed := time.Since(lastStart); elapsed < delay {
		t.Errorf("the level rose %v after the last upgrade, want at least %v", elapsed, delay)
	}
	for client := range loadClients {
		poll.Until(t, "edges in the new format", func() bool { return tc.node(0).loadFormats()[client].stamped > 0 })
	}
	l.stopAndVerify()
	tc.verifyConsistent() // The checksums differ unless all replicas changed the format at the same entry.
	verifyRestoreAcrossRise(tc, older, newer, backups)

	// The older release can no longer join, restart or recover a data directory.
	joining := older.launch(t, testenv.StartArgs(filepath.Join(t.TempDir(), "data"), "--join", tc.nodes[0].peer)...)
	joining.wantExit(exitFailed, "upgrade the node")
	last := tc.nodes[2]
	poll.Until(t, "the new level on the last node", func() bool {
		a, _ := last.daemon().cluster.GetCluster(testCtx(t), &pb.GetClusterRequest{})
		return a.GetLevel() == newer.level
	})
	last.stop()
	older.launch(t, testenv.StartArgs(last.dir)...).wantExit(exitFailed, "upgrade the node")
	older.launch(t, "recover", "log", "--yes", "--data-dir", last.dir).wantExit(exitFailed, "upgrade the node")
}

// rollTo restarts each node with the given release and arguments, and returns when it started the last one.
// Before each restart, the cluster must still have this release's level and formats.
func (l *writeLoad) rollTo(r release, args ...string) (lastStart time.Time) {
	tc, t := l.cluster, l.cluster.t
	t.Helper()
	tc.binary = r.lianad
	for i, n := range tc.nodes {
		before := l.done.Load()
		poll.Until(t, "writes between restarts", func() bool { return l.done.Load() >= before+40 })
		if got := tc.overview().GetLevel(); got != graph.CurrentFeatureLevel {
			t.Fatalf("the cluster has level %d before node %d changes to level %d", got, i, r.level)
		}
		for client, edges := range n.daemon().loadFormats() {
			if edges.stamped > 0 {
				t.Fatalf("client %d has %d edges in the new format before the level rose", client, edges.stamped)
			}
		}
		d := n.markDown()
		d.signal(syscall.SIGTERM)
		d.wantExit(exitOK)
		n.args = args
		lastStart = time.Now()
		n.restart()
		tc.await("a stable cluster that knows the node's level", func(a *pb.GetClusterResponse) bool {
			return clustertest.IsStable(a) && nodeAt(a, n.peer).GetLevel() == r.level
		})
	}
	return lastStart
}

// formatCounts counts the edges without and with the attribute of nextRelease.
type formatCounts struct{ plain, stamped int }

// loadFormats reads the edges of each client of a writeLoad.
func (d *daemon) loadFormats() (counts [loadClients]formatCounts) {
	d.t.Helper()
	for client := range uint64(loadClients) {
		req := &pb.ListEdgesRequest{
			Vertex: &pb.Vertex{Type: "user", Id: pb.FormatID(firstLoadUser + client)}, Type: "like", PageSize: 500,
			Direction: pb.Direction_OUT, Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE},
		}
		for more := true; more; more = req.PageToken != "" {
			page, err := retryRead(d, d.graph.ListEdges, req)
			if err != nil {
				d.t.Fatalf("reading the edges of client %d: %v", client, err)
			}
			for _, e := range page.GetEdges() {
				switch e.GetProperties()[stampProperty] {
				case "":
					counts[client].plain++
				case e.GetDst().GetId():
					counts[client].stamped++
				default:
					d.t.Fatalf("the edge %v has a wrong stamp", e)
				}
			}
			req.PageToken = page.GetNextPageToken()
		}
	}
	return counts
}

// verifyRestoreAcrossRise rolls a backup of the older release forward to the present. Only the newer release
// may accept the result, and each edge must keep its format.
func verifyRestoreAcrossRise(tc *testCluster, older, newer release, backups string) {
	t := tc.t
	t.Helper()
	want := tc.node(0).loadFormats()
	t.Logf("edges by client: %+v", want)
	restore := []string{"restore", backups, "--to-time", time.Now().Format(time.RFC3339Nano)}
	newer.mustRun(tc.node(0), "backup", "run", backups, "--once")

	oldNode := older.launch(t, testenv.StartArgs(t.TempDir(), "--await-init")...).listening()
	newNode := newer.launch(t, testenv.StartArgs(t.TempDir(), "--await-init")...).listening()
	for name, err := range map[string]error{
		"CLI":  older.run(newNode, restore...),
		"node": newer.run(oldNode, restore...),
	} {
		if err == nil || !strings.Contains(err.Error(), fmt.Sprint("requires feature level ", newer.level)) {
			t.Errorf("restore with the older %s: got %v, want an error about the level", name, err)
		}
	}
	newer.mustRun(newNode, restore...)
	if got := newNode.loadFormats(); got != want {
		t.Errorf("restored the edges %+v, want %+v", got, want)
	}
	newNode.check()
}
