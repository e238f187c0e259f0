package shard

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv/shard/internal/raftlog"
)

// withoutTimeouts makes Raft's timeouts longer than any test waits.
func withoutTimeouts(c *NodeConfig) { c.PeerHeartbeat = time.Minute }

// withLongTimeouts prevents a busy machine from causing elections.
func withLongTimeouts(c *NodeConfig) { c.PeerHeartbeat = time.Second }

// waitForHeartbeats waits until every follower has received a heartbeat. It requires withFakeClock.
func waitForHeartbeats(leader *Shard) { time.Sleep(leader.node.cfg.PeerHeartbeat / 2) }

// Followers detect the exit of the leader's process from its closed connections and port.
func TestKilledLeaderIsReplacedWithoutTimeout(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		withFakeClock(t, func(t *testing.T) {
			tc := newCluster(t, nodes, withoutTimeouts).bootstrap()
			if got := tc.add("a"); got != 1 {
				t.Fatal(got)
			}
			tc.waitForConvergence()
			old := tc.leader()
			waitForHeartbeats(old)
			dead := tc.nodes[0]
			if dead.shards[1] != old {
				t.Fatal("setup: n1 is not the leader")
			}
			tc.kill(dead)
			dead.shards[1] = nil
			checkDuration(t, fmt.Sprintf("failover with %d nodes", nodes), 2*time.Second, func() {
				if got := tc.add("a"); got != 2 {
					t.Errorf("a = %d after failover, want 2", got)
				}
			})
			tc.closeFollowers()
		})
	}
}

// One follower wrongly concludes that the leader is down. The other rejects its pre-vote, so the
// term does not change.
func TestOneFollowerCannotDeposeReachableLeader(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, withoutTimeouts).bootstrap()
		tc.add("a")
		tc.waitForConvergence()                         // A later append would tell the follower who the leader is.
		leader, partitioned := tc.leader(), tc.nodes[2] // n3 campaigns first.
		waitForHeartbeats(leader)
		term := leader.raft().CurrentTerm()
		tc.setBlocked(true, 3, 1)
		s := partitioned.shards[1]
		poll.Until(t, "the follower to forget the leader", func() bool {
			_, id := s.raft().LeaderWithID()
			if id != "" { // An in-flight message may have made n1 the known leader again.
				s.raft().NodeDown("n1")
			}
			return id == ""
		})
		last, id := tc.lastEntry(s), []byte(s.replica)
		req := &raft.RequestPreVoteRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: id, Addr: id},
			Term:      term + 1, LastLogIndex: last.Index, LastLogTerm: last.Term,
		}
		for range 3 {
			var resp raft.RequestPreVoteResponse
			tc.must(tc.outsider().RequestPreVote("", raft.ServerAddress(tc.nodes[1].shards[1].replica), req, &resp))
			if resp.Granted {
				t.Error("a follower that knows the leader granted a pre-vote")
			}
		}
		time.Sleep(time.Second)
		for _, r := range tc.nodes {
			if got := r.shards[1].raft().CurrentTerm(); got != term {
				t.Errorf("%s: term %d, was %d", r.node.ID(), got, term)
			}
		}
		if leader.raft().State() != raft.Leader {
			t.Error("the leader was deposed")
		}
	})
}

// A paused leader does not refuse connections. Its followers must not depend on the randomized
// timers of Raft, which this test disables.
func TestSilentLeaderIsReplacedWithoutRaftTimers(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, withLongTimeouts).bootstrap()
		tc.add("a")
		tc.waitForConvergence()
		old := tc.leader()
		silent := slices.IndexFunc(tc.nodes, func(r *testNode) bool { return r.shards[1] == old })
		followers := slices.Delete(slices.Clone(tc.nodes), silent, silent+1)
		for _, r := range followers {
			conf := r.shards[1].raft().ReloadableConfig()
			conf.HeartbeatTimeout, conf.ElectionTimeout = time.Hour, time.Hour
			tc.must(r.shards[1].raft().ReloadConfig(conf))
		}
		term := old.raft().CurrentTerm()
		waitForHeartbeats(old)
		tc.isolate(true, silent+1)
		poll.Until(t, "an election", func() bool { return followers[0].shards[1].raft().CurrentTerm() > term })
		for _, r := range followers { // Restore Raft's timers, which split votes and shutdown rely on.
			tc.must(r.shards[1].raft().ReloadConfig(old.raft().ReloadableConfig()))
		}
		tc.isolate(false, silent+1)
		tc.add("a")
		tc.closeFollowers()
	})
}

func TestCloseTransfersLeadership(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, func(c *NodeConfig) { c.PeerHeartbeat = 5 * time.Second }).bootstrap()
		tc.add("a")
		tc.waitForConvergence()
		checkDuration(t, "failover with a 5 s election timeout", 4*time.Second, func() {
			tc.close(tc.nodes[0])
			if got := tc.add("a"); got != 2 {
				t.Errorf("a = %d, want 2", got)
			}
		})
	})
}

// The successor may need a new connection to request the closing leader's vote. If that were
// rejected, Close would wait until a heartbeat revealed the new term.
func TestClosingLeaderAcceptsVoteRequest(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, withoutTimeouts).bootstrap()
		tc.add("a")
		tc.waitForConvergence()
		time.Sleep(300 * time.Millisecond) // Let the group quiesce, so that no append reveals the new term.
		checkDuration(t, "closing an idle leader", time.Second, tc.nodes[0].close)
		tc.closeFollowers()
	})
}

// Close must return, and the stalled leader must not prevent an election.
func TestCloseLeaderWithStalledLog(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		hang, release := &faultyStore{prefix: []byte{raftlog.KeyPrefix}}, make(chan struct{})
		tc := newCluster(t, 3, func(c *NodeConfig) {
			withLongTimeouts(c)
			c.Limits.StoreTimeout = 2 * time.Second
			if c.NodeID == "n1" {
				hang.Store, c.Log = c.Log, hang
			}
		}).bootstrap()
		tc.makeFirstLeader()
		hang.set(func(h *faultyStore) { h.setWait = release })
		s := tc.nodes[0].shards[1]
		_, err := s.ProposeAsync([]byte("a"), Client)
		tc.must(err)
		poll.Until(t, "the log write to block", func() bool { return s.fsm.timers.Log.Running() })
		closed := make(chan struct{})
		go func() {
			defer close(closed)
			_ = s.Close()
		}()
		poll.Until(t, "another leader", func() bool {
			return tc.nodes[1].shards[1].proposer.openTerm.Load()+tc.nodes[2].shards[1].proposer.openTerm.Load() != 0
		})
		select {
		case <-closed:
		case <-time.After(time.Minute):
			t.Error("Close did not return")
		}
		hang.set(func(h *faultyStore) { h.setWait = nil })
		close(release)
		poll.Until(t, "the store call to return", func() bool { return !s.fsm.timers.Log.Running() })
		tc.nodes[0].shards[1] = nil
		tc.write("b")
	})
}
