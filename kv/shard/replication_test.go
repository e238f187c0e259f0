package shard

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/shard/internal/raftlog"
	"github.com/lianadb/liana/kv/shard/internal/transport"
)

func TestReplicationAndFailover(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, withLongTimeouts).bootstrap()
		for range 20 {
			tc.add("a")
		}
		tc.waitForConvergence()
		if got := len(tc.leader().Members()); got != 3 {
			t.Fatalf("unexpected member count %d", got)
		}
		if node, _ := tc.nodes[2].shards[1].Leader(); node != "n1" {
			t.Errorf("n3 reports leader %q, want n1", node)
		}
		if _, err := tc.nodes[1].shards[1].Propose(ctx(t), []byte("a")); !errors.Is(err, kv.ErrNotLeader) {
			t.Errorf("Propose on a follower = %v, want ErrNotLeader", err)
		}
		tc.isolate(true, 1)
		start := time.Now()
		if got := tc.add("a"); got != 21 {
			t.Errorf("a = %d after failover, want 21", got)
		}
		t.Logf("failover took %v at a heartbeat of 1 s", time.Since(start))
		// The old leader rejoins as a follower with its existing replica.
		tc.close(tc.nodes[0])
		tc.isolate(false, 1)
		tc.open(tc.nodes[0])
		tc.startJoined(tc.nodes[0])
		tc.add("a")
		tc.waitForConvergence()
	})
}

// A leader whose log is stuck would send heartbeats forever unless it is disconnected.
func TestLeaderWithStalledLogIsReplaced(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		hang := &faultyStore{prefix: []byte{raftlog.KeyPrefix}}
		tc := newCluster(t, 3, func(c *NodeConfig) {
			c.Limits.StoreTimeout, c.PeerHeartbeat = time.Second, 300*time.Millisecond
			if c.NodeID == "n1" {
				hang.Store = c.Log
				c.Log = hang
			}
		}).bootstrap()
		tc.add("a")
		tc.makeFirstLeader()
		release := make(chan struct{})
		t.Cleanup(func() { close(release) })
		hang.set(func(h *faultyStore) { h.setWait = release })
		start := time.Now()
		c, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if _, err := tc.nodes[0].shards[1].Propose(c, []byte("a")); !errors.Is(err, kv.ErrOutcomeUnknown) {
			t.Errorf("Propose on the stalled leader = %v, want ErrOutcomeUnknown", err)
		}
		tc.write("b")
		if l := tc.leader().replica; l == tc.nodes[0].shards[1].replica {
			t.Error("the stalled replica is still the leader")
		}
		t.Logf("failover took %v", time.Since(start))
	})
}

func TestTransferLeadership(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, nil).bootstrap()
		tc.add("a")
		tc.makeLeader(tc.nodes[2].shards[1])
		tc.add("a")
		tc.retryOnLeader("removal of the old replica", func(l *Shard) error {
			return l.RemoveReplica(ctx(t), tc.nodes[0].shards[1].replica)
		})
		if got := len(tc.leader().Members()); got != 2 {
			t.Errorf("got %d members after the removal, want 2", got)
		}
		tc.add("a")
	})
}

// In Raft, a second transfer to an unreachable peer hangs and blocks writes, so it must not be
// started.
func TestTransferToStoppedPeerDoesNotBlockWrites(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, nil).bootstrap()
		tc.add("a")
		at := slices.IndexFunc(tc.nodes, func(r *testNode) bool { return r.shards[1] != tc.leader() })
		target := tc.nodes[at].shards[1].replica
		tc.close(tc.nodes[at])
		tc.add("a") // The leader keeps resending this entry.
		for range 4 {
			if err := tc.leader().TransferLeadership(ctx(t), target); err == nil {
				t.Error("the transfer to a stopped peer succeeded")
			}
			time.Sleep(600 * time.Millisecond)
		}
		c, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		for {
			_, err := tc.leader().Propose(c, []byte("a"))
			if err == nil {
				break
			}
			if c.Err() != nil {
				t.Fatalf("writes are still blocked: %v", err)
			}
			time.Sleep(10 * time.Millisecond)
		}
	})
}

// A voter whose log is stuck responds to probes but accepts no entries. Repeated transfers to it
// would block writes for as long as it is stuck.
func TestTransferToStalledVoterDoesNotBlockWrites(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		hang := &faultyStore{prefix: []byte{raftlog.KeyPrefix}}
		tc := newCluster(t, 3, func(c *NodeConfig) {
			if c.NodeID == "n3" {
				hang.Store = c.Log
				c.Log = hang
			}
		}).bootstrap()
		tc.makeFirstLeader()
		tc.add("a")
		tc.waitForConvergence()
		release := make(chan struct{})
		t.Cleanup(func() { close(release) })
		hang.set(func(h *faultyStore) { h.setWait = release })
		for range 6 {
			tc.write("a")
			_ = tc.leader().TransferLeadership(ctx(t), tc.nodes[2].shards[1].replica) // This is expected to fail.
		}
		tc.isolate(true, 3)
		tc.write("a")
	})
}

func TestLaggingReplicaReceivesSnapshot(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, keepOneEntry).bootstrap()
		tc.add("a")
		tc.waitForConvergence()
		tc.isolate(true, 3)
		for range 200 {
			tc.add("b")
		}
		for _, r := range tc.nodes[:2] {
			tc.must(r.node.truncateForSnapshots())
		}
		if first := tc.leader().Status().FirstLog; first < 100 {
			t.Fatalf("setup: the log starts at %d, want at least 100", first)
		}
		tc.isolate(false, 3)
		tc.add("a")
		tc.waitForConvergence()
		r := tc.nodes[2]
		if got := r.shards[1].Status().SnapshotsInstalled; got != 1 {
			t.Errorf("n3 installed %d snapshots, want 1", got)
		}
		tc.add("a")
		tc.waitForConvergence()
		if row, err := readInstalled(r.state, 1); err != nil || row != (installedRow{}) {
			t.Errorf("the installed row is still there: %v, %v", row, err)
		}
		// The replica survives restarts, including one after its log was truncated past the snapshot.
		for range 2 {
			tc.close(r)
			tc.open(r)
			tc.startJoined(r)
			tc.add("a")
			tc.waitForConvergence()
			for range 20 {
				tc.add("a")
			}
			tc.waitForConvergence()
			tc.must(r.node.truncateForSnapshots())
		}
	})
}

// A joining replica that has lost its data must not create a second group.
func TestJoinNeverBootstraps(t *testing.T) {
	r := newMemNode(t, nil)
	r.open()
	_, err := r.node.StartShard(Config{ID: 1, Machine: newCounterMachine(t, r.state, 1), Join: true})
	if !errors.Is(err, ErrNoReplica) || len(r.replicas()) != 0 {
		t.Errorf("got %v and replicas %v, want ErrNoReplica and none", err, r.replicas())
	}
}

// A replica is identified by its ID, not by its node's address.
func TestConnectionsForOtherReplicasAreRejected(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, nil).bootstrap()
		tc.add("a")
		r := tc.nodes[2]
		for name, c := range map[string]struct {
			purpose transport.Purpose
			cluster string
			shard   uint32
			replica string
		}{
			"another cluster": {transport.ForRaft, "two", 1, r.shards[1].replica},
			"another replica": {transport.ForProbes, "one", 1, "n3-0000000000000001"},
			"another purpose": {9, "one", 1, r.shards[1].replica},
			"another shard":   {transport.ForRaft, "one", 2, r.shards[1].replica},
		} {
			_, err := tc.outsiderConns(c.cluster, c.shard).Dial(ctx(t), c.replica, c.purpose)
			if !errors.Is(err, transport.ErrRejected) {
				t.Errorf("%s: got %v, want ErrRejected", name, err)
			}
		}
		// After n3 loses its data, its new replica must not be mistaken for the old member.
		old := r.shards[1].replica
		tc.close(r)
		r.state, r.log, r.stable = kvtest.NewMem(nil), kvtest.NewMem(nil), t.TempDir()+"/raft.db"
		tc.open(r)
		id, err := r.node.NewReplica(1)
		tc.must(err)
		tc.startJoined(r)
		if id == old {
			t.Fatal("the wiped replica has its old id")
		}
		tc.add("a")
		time.Sleep(200 * time.Millisecond)
		if got := r.shards[1].Status().Applied; got != 0 {
			t.Errorf("the new replica applied %d entries before it was added", got)
		}
		tc.retryOnLeader("removal of the old replica", func(l *Shard) error { return l.RemoveReplica(ctx(t), old) })
		tc.addVoter(id)
		tc.waitForConvergence()
	})
}

func TestDestroyReplicaDeletesAllData(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 2, nil).bootstrap()
		tc.add("a")
		tc.waitForConvergence()
		r := tc.nodes[1]
		s := r.shards[1]
		tc.retryOnLeader("RemoveReplica", func(l *Shard) error { return l.RemoveReplica(ctx(t), s.replica) })
		tc.must(s.Close())
		tc.must(r.node.DestroyReplica(1, r.machines[1].Parts(), false))
		if got := r.replicas(); len(got) != 0 {
			t.Errorf("unexpected replicas %v", got)
		}
		it, err := r.state.NewIter(kv.PrefixSpan(r.machines[1].prefix()))
		tc.must(err)
		defer it.Close()
		if it.First() {
			t.Errorf("key %x was not deleted", it.Key())
		}
		tc.join(r)
		tc.add("a")
		tc.waitForConvergence()
	})
}

// Under partitions, every acknowledged command is applied exactly once.
func TestAcknowledgedCommandsSurvivePartitions(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, func(c *NodeConfig) { keepOneEntry(c) }).bootstrap()
		stop := make(chan struct{})
		var wg sync.WaitGroup
		var acked, unknown [4]atomic.Int64
		for w := range acked {
			wg.Go(func() {
				name := []byte(fmt.Sprintf("w%d", w))
				for {
					select {
					case <-stop:
						return
					default:
					}
					for _, r := range tc.nodes {
						s := r.shards[1]
						if s.proposer.openTerm.Load() == 0 {
							continue
						}
						c, cancel := context.WithTimeout(context.Background(), time.Second)
						_, err := s.Propose(c, name)
						cancel()
						switch {
						case err == nil:
							acked[w].Add(1)
						case errors.Is(err, kv.ErrOutcomeUnknown):
							unknown[w].Add(1)
						}
					}
					time.Sleep(time.Millisecond)
				}
			})
		}
		for round := range 8 {
			node := round%3 + 1
			if round%2 == 0 {
				tc.isolate(true, node)
			} else {
				tc.setBlocked(true, node, node%3+1) // Block one direction only.
			}
			time.Sleep(300 * time.Millisecond)
			for _, r := range tc.nodes {
				tc.must(r.node.truncateForSnapshots())
			}
			tc.isolate(false, node)
			time.Sleep(150 * time.Millisecond)
		}
		close(stop)
		wg.Wait()
		tc.write("end") // This retries, because a busy machine may cause another election.
		tc.waitForConvergence()
		for w := range acked {
			got, minimum := tc.nodes[0].machines[1].get(fmt.Sprintf("w%d", w)), acked[w].Load()
			if got < minimum || got > minimum+unknown[w].Load() {
				t.Errorf("w%d: %d applied, %d acknowledged, %d unknown", w, got, minimum, unknown[w].Load())
			}
			t.Logf("w%d: %d applied, %d acknowledged, %d unknown", w, got, minimum, unknown[w].Load())
		}
	})
}

// A restarted follower has forgotten the commit index, so a quiesced leader must send it again.
func TestRestartedFollowerOfIdleLeaderCatchesUp(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, nil).bootstrap()
		tc.add("a")
		tc.waitForConvergence()
		for range 5 {
			tc.add("b")
		}
		tc.waitForConvergence()
		time.Sleep(300 * time.Millisecond) // Let the group quiesce.
		for _, r := range tc.nodes {
			if r.shards[1] == tc.leader() {
				continue
			}
			tc.mu.Lock()
			delete(tc.up, r.node.ID())
			tc.mu.Unlock()
			r.crash(powerLoss) // The state is now behind the log.
			tc.open(r)
			tc.startJoined(r)
			tc.waitForConvergence()
		}
	})
}

// Both the current and a former leader must close their connections to a removed replica.
func TestConnectionsToRemovedReplicaAreClosed(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, nil).bootstrap()
		tc.add("a")
		tc.waitForConvergence()
		target := tc.nodes[2].shards[1].replica
		connected := func(s *Shard) bool { // This covers both Raft and probe connections.
			return s.raft().Conns().HasOutgoing(func(replica string) bool { return replica == target })
		}
		tc.makeFirstLeader()
		old := tc.nodes[0].shards[1]
		if probe := <-old.raft().Probe(target); probe.Err != nil || !connected(old) {
			t.Fatalf("setup: the leader is not connected to the replica: %v", probe.Err)
		}
		tc.makeLeader(tc.nodes[1].shards[1])
		tc.retryOnLeader("RemoveReplica", func(l *Shard) error { return l.RemoveReplica(ctx(t), target) })
		for _, r := range tc.nodes[:2] {
			poll.Until(t, "the connections to close", func() bool {
				r.node.closeUnusedConns()
				return !connected(r.shards[1])
			})
		}
		tc.add("a")
	})
}
