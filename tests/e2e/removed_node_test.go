package e2e

import (
	"maps"
	"os"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// A node is removed while it is partitioned. When the partition heals, it must exit without causing
// elections. With an empty data directory it can join as a new node.
func TestRemovedNodeDoesNotDisruptLeaders(t *testing.T) {
	testenv.Integration(t)
	simulate(t, testRemovedNodeDoesNotDisruptLeaders)
}

func testRemovedNodeDoesNotDisruptLeaders(t *testing.T) {
	watched := testscale.RaiseForLong(10*time.Second, time.Minute)
	tc := startCluster(t, 4)
	for i := range uint64(40) {
		tc.node(0).addLike(i+1, i%4+1)
	}
	out := 3
	lost, d := tc.id(out), tc.nodes[out].markDown()
	tc.isolate(out)
	tc.await("the other nodes lead all shards", func(a *pb.GetClusterResponse) bool {
		for _, leader := range leaders(a) {
			if leader == lost {
				return false
			}
		}
		return allHaveLeaders(a)
	})
	tc.retryWhileRejected("the removal is accepted", func() error {
		_, err := tc.node(0).cluster.RemoveNode(testCtx(t), &pb.RemoveNodeRequest{Node: lost})
		return err
	})
	removed := func(a *pb.GetClusterResponse) bool {
		for _, n := range a.GetNodes() {
			if n.GetId() == lost {
				return n.GetState() == "removed"
			}
		}
		return false
	}
	tc.await("the node is removed", func(a *pb.GetClusterResponse) bool {
		return removed(a) && hasNoReplicas(a, lost) && clustertest.IsStable(a)
	})
	before, since, changes := leaders(tc.overview()), time.Now(), 0
	tc.await("leadership balancing has finished", func(a *pb.GetClusterResponse) bool {
		if now := leaders(a); !maps.Equal(now, before) {
			before, since = now, time.Now()
		}
		return time.Since(since) > 2*time.Second
	})
	tc.proxy.heal()
	for deadline := time.Now().Add(watched); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		now := leaders(tc.overview())
		for id, leader := range now {
			if before[id] != leader {
				t.Logf("shard %d: leader is %s, was %s", id, leader, before[id])
				before[id] = leader
				changes++
			}
		}
	}
	if changes > 1 {
		t.Errorf("got %d leader changes in %v, want at most one", changes, watched)
	}
	d.wantExit(exitFailed, "cannot be reused")
	// The removed node cannot restart with its old data.
	launchWith(t, tc.proxy.env("3"), testenv.StartArgs(tc.nodes[out].dir, "--peer-addr", tc.nodes[out].peer)...).
		wantExit(exitFailed, "cannot be reused")
	if err := os.RemoveAll(tc.nodes[out].dir); err != nil {
		t.Fatal(err)
	}
	tc.join()
	tc.await("the cluster is stable with the new node",
		func(a *pb.GetClusterResponse) bool { return allHaveLeaders(a) && clustertest.IsStable(a) })
	for n := range uint64(4) {
		if got := tc.node(4).countLikes(n + 1); got != 10 {
			t.Errorf("note %d has %d likes, want 10", n+1, got)
		}
	}
	tc.nodes = append(tc.nodes[:out], tc.nodes[out+1:]...)
	tc.verifyConsistent()
}
