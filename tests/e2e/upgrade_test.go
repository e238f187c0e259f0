package e2e

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// Under load, the nodes of the released commit restart one by one with this tree's program, return to the released
// one, and are upgraded again. No write may be lost, every node must answer linearizable reads, and the replicas must
// stay equal. The feature level may rise only after all nodes have run this tree for cluster.feature_level_delay.
func TestUpgradeAndRollbackBetweenReleases(t *testing.T) {
	const delay = 5 * time.Second
	older, newer := buildReleases(t)
	tc := newEmptyCluster(t)
	tc.binary = older.lianad
	tc.create("--replication", "3", "--shards", "4", "--schema", testenv.WriteFile(t, "schema.yaml", upgradeSchema))
	tc.join()
	tc.join()
	tc.waitForStable()
	backups := t.TempDir()
	older.mustRun(tc.node(0), "backup", "create", backups)

	u := startUpgradeLoad(tc)
	u.rollTo(newer, graph.CurrentFeatureLevel)
	u.rollTo(older, u.releasedLevel) // The default delay leaves time for this.
	older.mustRun(tc.node(0), "check", "--cluster")

	config := testenv.WriteFile(t, "liana.yaml", fmt.Sprintf("cluster: {feature_level_delay: %v}", delay))
	lastStart := u.rollTo(newer, graph.CurrentFeatureLevel, "--config", config)
	tc.await("the new feature level", func(a *pb.GetClusterResponse) bool {
		return a.GetLevel() == graph.CurrentFeatureLevel
	})
	levelRose := u.releasedLevel < graph.CurrentFeatureLevel
	if elapsed := time.Since(lastStart); levelRose && elapsed < delay {
		t.Errorf("the level rose %v after the last upgrade, want at least %v", elapsed, delay)
	}

	u.exercise()
	u.stop()
	u.acknowledged.stopAndVerify()
	waitForJobs(tc.node(0))
	for _, n := range tc.nodes[1:] {
		wantSameAnswers(n.daemon(), tc.node(0), u.options.readAll)
	}

	// A backup of the older release rolls forward across the upgrade.
	newer.mustRun(tc.node(0), "backup", "run", backups, "--once")
	restored := newer.startEmpty(t)
	if levelRose {
		verifyRestoreNeedsNewRelease(older, newer, restored, backups)
	}
	newer.mustRun(restored, "restore", backups)
	wantSameAnswers(restored, tc.node(0), u.options.readAll)
	newer.mustRun(restored, "check", "--cluster")

	// The checksums differ unless all replicas gave each entry the same effect.
	newer.mustRun(tc.node(0), "check", "--cluster")
	if levelRose {
		verifyRollbackIsRefused(tc, older)
	}
}

// upgradeLoad runs two loads on a cluster. One counts its acknowledged writes, and the other has every option.
type upgradeLoad struct {
	cluster       *testCluster
	releasedLevel uint32
	acknowledged  *writeLoad
	options       *optionWriter
	optionWrites  atomic.Int64
	stop          func() // stops the writes of options
}

func startUpgradeLoad(tc *testCluster) *upgradeLoad {
	u := &upgradeLoad{
		cluster: tc, releasedLevel: tc.overview().GetLevel(), acknowledged: startLoad(tc),
		options: newOptionWriter(tc.node(0)),
	}

	var stopped atomic.Bool
	var writer sync.WaitGroup
	writer.Go(func() {
		for !stopped.Load() {
			u.options.write(tc.node(u.options.rng.IntN(len(tc.nodes))))
			u.optionWrites.Add(1)
			time.Sleep(time.Millisecond) // A node that is down rejects a write at once.
		}
	})

	u.stop = func() {
		stopped.Store(true)
		writer.Wait()
	}
	tc.t.Cleanup(u.stop)
	return u
}

// rollTo restarts each node with the given release and arguments, and returns when it started the last one. Before
// each restart, the cluster must still have the released level.
func (u *upgradeLoad) rollTo(r release, level uint32, args ...string) (lastStart time.Time) {
	tc, t := u.cluster, u.cluster.t
	t.Helper()
	tc.binary = r.lianad
	for i, n := range tc.nodes {
		u.exercise()
		if got := tc.overview().GetLevel(); got != u.releasedLevel {
			t.Fatalf("the cluster has level %d before node %d changes to level %d", got, i, level)
		}

		d := n.markDown()
		d.signal(syscall.SIGTERM)
		d.wantExit(exitOK)

		n.args = args
		lastStart = time.Now()
		n.restart()
		tc.await("a stable cluster that knows the node's level", func(a *pb.GetClusterResponse) bool {
			return clustertest.IsStable(a) && nodeAt(a, n.peer).GetLevel() == level
		})
	}
	return lastStart
}

// exercise lets the current mix of releases serve both loads, and reads through each of its nodes.
func (u *upgradeLoad) exercise() {
	tc, t := u.cluster, u.cluster.t
	t.Helper()
	acknowledged, options := u.acknowledged.done.Load(), u.optionWrites.Load()
	poll.Until(t, "writes between restarts", func() bool {
		return u.acknowledged.done.Load() >= acknowledged+40 && u.optionWrites.Load() >= options+3*writesPerGroup
	})

	for i := range tc.nodes {
		// Each node must return a like that another node has just acknowledged.
		liked := 2*firstOptionID + uint64(options) + uint64(i)
		tc.node((i+1)%len(tc.nodes)).addLike(1, liked)
		if got := tc.node(i).countLikes(liked); got != 1 {
			t.Errorf("node %d counts %d likes, want 1", i, got)
		}

		poll.Until(t, fmt.Sprint("reads through node ", i), func() bool {
			err := readGroup(tc.node(i), answers{}, int(options)/writesPerGroup)
			if err != nil && !nothingChanged(errors.Unwrap(err)) { // A busy machine can cause an election.
				t.Fatalf("node %d: %v", i, err)
			}
			return err == nil
		})
	}
}

// verifyRestoreNeedsNewRelease checks that the older release refuses an archive with changes of the new level.
func verifyRestoreNeedsNewRelease(older, newer release, newNode *daemon, backups string) {
	t := newNode.t
	t.Helper()
	want := fmt.Sprint("requires feature level ", graph.CurrentFeatureLevel)
	for name, err := range map[string]error{
		"CLI":  older.run(newNode, "restore", backups),
		"node": newer.run(older.startEmpty(t), "restore", backups),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("restore with the older %s: got %v, want an error about the level", name, err)
		}
	}
}

// verifyRollbackIsRefused checks that the older release can no longer join, restart or recover a data directory.
func verifyRollbackIsRefused(tc *testCluster, older release) {
	t := tc.t
	t.Helper()
	joining := older.launch(t, testenv.StartArgs(filepath.Join(t.TempDir(), "data"), "--join", tc.nodes[0].peer)...)
	joining.wantExit(exitFailed, "upgrade the node")

	last := tc.nodes[2]
	poll.Until(t, "the new level on the last node", func() bool {
		a, _ := last.daemon().cluster.GetCluster(testCtx(t), &pb.GetClusterRequest{})
		return a.GetLevel() == graph.CurrentFeatureLevel
	})
	last.stop()
	older.launch(t, testenv.StartArgs(last.dir)...).wantExit(exitFailed, "upgrade the node")
	older.launch(t, "recover", "log", "--yes", "--data-dir", last.dir).wantExit(exitFailed, "upgrade the node")
}
