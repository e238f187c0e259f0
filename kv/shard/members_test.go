package shard

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	metrics "github.com/hashicorp/go-metrics/compat"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/raftlog"
)

// A replica that missed its own removal must not cause elections.
func TestRemovedReplicaDoesNotDisruptGroup(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, nil).bootstrap()
		tc.add("a")
		tc.isolate(true, 3)
		removed := tc.nodes[2].shards[1]
		tc.retryOnLeader("RemoveReplica", func(l *Shard) error { return l.RemoveReplica(ctx(t), removed.replica) })
		tc.isolate(false, 3)
		l := tc.leader()
		term := l.Status().Term
		for range 20 {
			time.Sleep(50 * time.Millisecond)
			tc.add("a")
		}
		if now := tc.leader(); now != l || now.Status().Term != term {
			t.Fatalf("the term changed from %d to %d", term, now.Status().Term)
		}
		if _, err := removed.Propose(ctx(t), []byte("a")); !errors.Is(err, kv.ErrNotLeader) {
			t.Errorf("Propose on the removed replica = %v, want ErrNotLeader", err)
		}
		if err := removed.ReadIndex(ctx(t)); !errors.Is(err, kv.ErrNotLeader) {
			t.Errorf("ReadIndex on the removed replica = %v, want ErrNotLeader", err)
		}
		if _, age := removed.Leader(); age < 500*time.Millisecond {
			t.Errorf("age of the removed replica = %v, want at least 500ms", age)
		}
	})
}

func TestMembershipChangesPreserveQuorum(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, withLongTimeouts)
		tc.open(tc.nodes[0])
		tc.nodes[0].startShard(1)
		tc.open(tc.nodes[1])
		tc.open(tc.nodes[2])
		tc.must(tc.nodes[0].shards[1].WaitForLeadership(ctx(t)))
		l := tc.leader()
		offline, err := tc.nodes[2].node.NewReplica(1)
		tc.must(err)
		tc.must(l.AddLearner(ctx(t), offline)) // The replica is not running.
		if err := l.Promote(ctx(t), offline); !errors.Is(err, ErrLagging) {
			t.Errorf("Promote of a stopped learner = %v, want ErrLagging", err)
		}
		if err := l.Promote(ctx(t), "n9-0000000000000001"); err == nil {
			t.Error("Promote of a non-member succeeded")
		}
		tc.must(l.RemoveReplica(ctx(t), offline))
		if err := l.RemoveReplica(ctx(t), l.replica); !errors.Is(err, ErrNoQuorum) {
			t.Errorf("removing the last voter = %v, want ErrNoQuorum", err)
		}
		tc.join(tc.nodes[1])
		if err := tc.leader().TransferLeadership(ctx(t), offline); err == nil {
			t.Error("TransferLeadership to a non-member succeeded")
		}
		tc.startJoined(tc.nodes[2])
		tc.addVoter(offline)
		tc.close(tc.nodes[2])
		// While one of three voters is down, neither of the others may be removed.
		l = tc.leader()
		other := tc.nodes[0].shards[1]
		if other == l {
			other = tc.nodes[1].shards[1]
		}
		if err := l.RemoveReplica(ctx(t), other.replica); !errors.Is(err, ErrNoQuorum) {
			t.Errorf("removing a reachable voter = %v, want ErrNoQuorum", err)
		}
		tc.must(l.RemoveReplica(ctx(t), offline))
		if got := len(tc.leader().Members()); got != 2 {
			t.Errorf("unexpected member count %d", got)
		}
	})
}

// addLearnerBySnapshot adds a learner that has a snapshot and an empty log.
func (tc *testCluster) addLearnerBySnapshot(r *testNode) *Shard {
	tc.t.Helper()
	for range 20 {
		tc.add("a")
	}
	tc.open(r)
	id, err := r.node.NewReplica(1)
	tc.must(err)
	tc.startJoined(r)
	tc.isolate(true, 2)
	l := tc.leader()
	tc.must(l.AddLearner(ctx(tc.t), id))
	poll.Until(tc.t, "the leader to apply its log", func() bool {
		_, last := l.log.Bounds()
		return l.fsm.appliedIndex.Load() == last
	})
	tc.must(tc.nodes[0].node.truncateForSnapshots()) // This keeps only the last entry.
	tc.isolate(false, 2)
	poll.Until(tc.t, "the learner to install the snapshot", func() bool {
		return r.shards[1].Status().SnapshotsInstalled == 1
	})
	if first, _ := r.shards[1].log.Bounds(); first != 0 {
		tc.t.Fatalf("setup: the learner's log starts at %d, want an empty log", first)
	}
	return r.shards[1]
}

// A learner that receives a snapshot of an idle shard has an empty log, but must count as reachable
// and up to date.
func TestPromoteLearnerWithEmptyLog(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 2, keepOneEntry)
		tc.open(tc.nodes[0])
		tc.nodes[0].startShard(1)
		r := tc.nodes[1]
		id := tc.addLearnerBySnapshot(r).replica
		l := tc.leader()
		for _, m := range l.progressOf(ctx(t), func(Member) bool { return true }) {
			if m.LastIndex != l.fsm.appliedIndex.Load() {
				t.Errorf("%s has entries up to %d of %d", m.Replica, m.LastIndex, l.fsm.appliedIndex.Load())
			}
		}
		tc.retryOnLeader("Promote", func(l *Shard) error { return l.Promote(ctx(t), id) })
		tc.add("a")
		tc.waitForConvergence()
	})
}

// dispatchHook uses a Raft metric to run code on the leader's main goroutine just after it has
// dispatched an entry.
type dispatchHook struct {
	metrics.BlackholeSink
	do func()
}

func (h *dispatchHook) AddSampleWithLabels(key []string, _ float32, _ []metrics.Label) {
	if slices.Equal(key, []string{"raft", "leader", "dispatchLog"}) {
		h.do()
	}
}

// observeRaft sets Raft's global metrics sink for the duration of a test.
func observeRaft(t *testing.T, sink metrics.MetricSink) {
	t.Helper()
	set := func(sink metrics.MetricSink) {
		if _, err := metrics.NewGlobal(&metrics.Config{FilterDefault: true}, sink); err != nil {
			t.Error(err)
		}
	}
	set(sink)
	t.Cleanup(func() { set(&metrics.BlackholeSink{}) })
}

// bootstrapWithLearner is like bootstrap, but leaves the last node an up-to-date learner.
func (tc *testCluster) bootstrapWithLearner() (learner string) {
	tc.t.Helper()
	tc.open(tc.nodes[0])
	tc.nodes[0].startShard(1)
	last := len(tc.nodes) - 1
	for _, r := range tc.nodes[1:last] {
		tc.open(r)
		tc.join(r)
	}
	joining := tc.nodes[last]
	tc.open(joining)
	id, err := joining.node.NewReplica(1)
	tc.must(err)
	tc.startJoined(joining)
	tc.retryOnLeader("AddLearner", func(l *Shard) error { return l.AddLearner(ctx(tc.t), id) })
	poll.Until(tc.t, "all replicas to catch up", func() bool {
		return !slices.ContainsFunc(tc.nodes, func(r *testNode) bool {
			return r.shards[1].raft().Status().LastIndex != tc.nodes[0].shards[1].raft().Status().LastIndex
		})
	})
	return id
}

// A learner acknowledges its promotion before the leader counts it as a voter. One voter is down,
// so the quorum needs that acknowledgment, and no other write follows.
func TestPromotionCommitsAfterEarlyAcknowledgment(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		slow, release := &faultyStore{prefix: []byte{raftlog.KeyPrefix}}, make(chan struct{})
		tc := newCluster(t, 4, func(c *NodeConfig) {
			withLongTimeouts(c)
			if c.NodeID == "n2" {
				slow.Store, c.Log = c.Log, slow
			}
		})
		id := tc.bootstrapWithLearner()
		l, lost, joining := tc.leader(), tc.nodes[2], tc.nodes[3]
		last := l.raft().Status().LastIndex
		tc.isolate(true, 3)

		slow.set(func(h *faultyStore) { h.setWait = release })
		var once sync.Once
		observeRaft(t, &dispatchHook{do: func() {
			once.Do(func() {
				poll.Until(t, "the learner to store the entry", func() bool {
					return joining.shards[1].raft().Status().LastIndex > last
				})
				time.Sleep(50 * time.Millisecond) // Let the acknowledgment arrive.
				time.AfterFunc(50*time.Millisecond, func() { close(release) })
			})
		}})
		within, cancel := context.WithTimeout(ctx(t), 20*time.Second)
		defer cancel()
		if err := l.Promote(within, id); err != nil {
			t.Errorf("Promote: %v", err)
		}
		if err := l.RemoveReplica(within, lost.shards[1].replica); err != nil {
			t.Errorf("RemoveReplica: %v", err)
		}
	})
}

// n2 is partitioned while n4 replaces n3. Then the leader fails. n2 and n4 are a majority, but n2
// does not know that n4 is a voter.
func TestVoterThatMissedPromotionGrantsVote(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 4, nil)
		id := tc.bootstrapWithLearner()
		tc.makeFirstLeader()
		tc.isolate(true, 2)
		tc.retryOnLeader("promotion of n4", func(l *Shard) error { return l.Promote(ctx(t), id) })
		third := tc.nodes[2].shards[1].replica
		tc.retryOnLeader("removal of n3", func(l *Shard) error { return l.RemoveReplica(ctx(t), third) })
		tc.close(tc.nodes[2])
		want := tc.add("a")
		poll.Until(t, "n4 to catch up", func() bool { return tc.nodes[3].machines[1].get("a") == want })
		tc.isolate(true, 1)
		tc.setBlocked(false, 2, 4)
		tc.setBlocked(false, 4, 2)
		poll.Until(t, "n4 to lead", func() bool {
			c, cancel := context.WithTimeout(ctx(t), time.Second)
			defer cancel()
			return tc.nodes[3].shards[1].ReadIndex(c) == nil
		})
		if got := tc.nodes[3].machines[1].get("a"); got != want {
			t.Errorf("a = %d, want %d", got, want)
		}
	})
}
