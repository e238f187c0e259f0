package shard

import (
	"errors"
	"maps"
	"slices"
	"testing"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/raftlog"
)

// The only survivor of three keeps its data and accepts new members. A second recovery has no
// effect.
func TestRecoverFromLostQuorum(t *testing.T) {
	for name, change := range map[string]func(*NodeConfig){"whole log": nil, "truncated log": keepOneEntry} {
		t.Run(name, func(t *testing.T) {
			withFakeClock(t, func(t *testing.T) { testRecoverFromLostQuorum(t, change) })
		})
	}
}

func testRecoverFromLostQuorum(t *testing.T, change func(*NodeConfig)) {
	tc := newCluster(t, 3, change).bootstrap()
	for range 20 {
		tc.add("a")
	}
	tc.waitForConvergence()
	for _, r := range tc.nodes {
		tc.close(r)
	}
	survivor := tc.nodes[1]
	tc.open(survivor)
	stored, err := survivor.node.StoredReplicas()
	tc.must(err)
	if len(stored) != 1 || len(stored[0].Members) != 3 || stored[0].LastIndex == 0 ||
		kv.NodeOf(stored[0].Replica) != "n2" {
		t.Fatalf("%+v", stored)
	}
	if HasQuorum(stored[0].Members, []string{"n2"}) || !HasQuorum(stored[0].Members, []string{"n2", "n3"}) {
		t.Errorf("HasQuorum is wrong for %+v", stored[0].Members)
	}
	done, err := survivor.node.Recover(1, [][]byte{[]byte("first")})
	tc.must(err)
	if !done {
		t.Error("Recover = false, want true")
	}
	if done, err := survivor.node.Recover(1, [][]byte{[]byte("first")}); err != nil || done {
		t.Errorf("second Recover = %v, %v; want false", done, err)
	}
	tc.nodes[0], tc.nodes[2] = newReplacementNode(tc, "n4"), newReplacementNode(tc, "n5")
	survivor.startShard(1)
	if got := tc.add("a"); got != 21 {
		t.Errorf("a is %d, want 21", got)
	}
	if got := tc.add("first"); got != 2 {
		t.Errorf("the command of the recovery was applied %d times", got-1)
	}
	if got := tc.add("second"); got != 1 {
		t.Error("the command of the second recovery was applied")
	}
	for _, r := range []*testNode{tc.nodes[0], tc.nodes[2]} {
		tc.open(r)
		tc.join(r)
	}
	tc.add("a")
	tc.waitForConvergence()
}

// newReplacementNode creates a node with a new ID that can reach the cluster.
func newReplacementNode(tc *testCluster, id string) *testNode {
	other := newCluster(tc.t, 1, nil).nodes[0]
	cfg := other.cfg
	other.cfg = func(c *NodeConfig) {
		cfg(c)
		c.NodeID = id
		c.Dial = tc.nodes[1].config().Dial
	}
	return other
}

// Recovery cannot tell committed entries from uncommitted ones, so it keeps both.
func TestRecoverAppliesUncommittedEntries(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, withLongTimeouts).bootstrap()
		tc.add("a")
		tc.waitForConvergence()
		at := slices.IndexFunc(tc.nodes, func(r *testNode) bool { return r.shards[1] == tc.leader() })
		leader := tc.nodes[at]
		for i, r := range tc.nodes {
			if i != at {
				tc.close(r)
			}
		}
		_, before := leader.shards[1].log.Bounds()
		_, err := leader.shards[1].ProposeAsync([]byte("lonely"), Client)
		tc.must(err)
		poll.Until(t, "the entry to be stored", func() bool {
			_, last := leader.shards[1].log.Bounds()
			return last > before
		})
		tc.close(leader)
		tc.open(leader)
		stored, err := leader.node.StoredReplicas()
		tc.must(err)
		if stored[0].LastIndex <= stored[0].Applied.Index {
			t.Errorf("%+v", stored[0])
		}
		_, err = leader.node.Recover(1, nil)
		tc.must(err)
		tc.nodes = []*testNode{leader}
		leader.startShard(1)
		tc.add("a")
		m := leader.machines[1]
		m.mu.Lock()
		defer m.mu.Unlock()
		if got := maps.Clone(m.published); got["lonely"] != 1 || got["a"] != 2 {
			t.Errorf("%v", got)
		}
	})
}

// A full disk interrupts the recovery of a replica that has a snapshot but no log yet.
func TestInterruptedRecoveryCanBeRetried(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		full := errors.New("no space left on device")
		log := &faultyStore{prefix: []byte{raftlog.KeyPrefix}}
		tc := newCluster(t, 2, func(c *NodeConfig) {
			keepOneEntry(c)
			if c.NodeID == "n2" {
				log.Store = c.Log
				c.Log = log
			}
		})
		tc.open(tc.nodes[0])
		tc.nodes[0].startShard(1)
		survivor := tc.nodes[1]
		tc.addLearnerBySnapshot(survivor)
		tc.close(tc.nodes[0])
		tc.close(survivor)
		tc.open(survivor)
		log.set(func(l *faultyStore) { l.setErr = full })
		if _, err := survivor.node.Recover(1, nil); !errors.Is(err, full) {
			t.Fatalf("with a full disk: %v", err)
		}
		log.set(func(l *faultyStore) { l.setErr = nil })
		if done, err := survivor.node.Recover(1, nil); err != nil || !done {
			t.Fatalf("second Recover = %v, %v; want true", done, err)
		}
		survivor.startShard(1)
		tc.must(survivor.shards[1].WaitForLeadership(ctx(t)))
		if got := survivor.add(1, "a"); got != 21 {
			t.Errorf("a is %d, want 21", got)
		}
	})
}

func TestRecoverRejectsRunningReplica(t *testing.T) {
	r := newMemNode(t, nil).start(1)
	if _, err := r.node.Recover(1, nil); !errors.Is(err, ErrRunning) {
		t.Errorf("%v", err)
	}
	if stored, err := r.node.StoredReplicas(); err != nil || len(stored) != 1 {
		t.Errorf("a running replica is described as %+v, %v", stored, err)
	}
}

// A learner may have entries that its sole voter has lost, so it must not stay in the group. Its own log
// must get no entry that the leader did not write.
func TestRecoverLogWithLearner(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 2, nil)
		tc.bootstrapWithLearner()
		for _, r := range tc.nodes {
			tc.close(r)
		}
		for i, r := range tc.nodes {
			tc.open(r)
			before, err := r.node.openOffline(1)
			tc.must(err)
			tc.must(r.node.RecoverLog(1, nil))
			after, err := r.node.openOffline(1)
			tc.must(err)
			if i == 0 && len(after.Members) != 1 {
				t.Errorf("the voter has the members %v, want only itself", after.Members)
			}
			if i == 1 && after.LastIndex != before.LastIndex {
				t.Errorf("the learner's log grew from %d to %d", before.LastIndex, after.LastIndex)
			}
		}
	})
}
