package shard

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// withoutTimeouts makes Raft's timeouts longer than any test waits.
func withoutTimeouts(c *NodeConfig) { c.PeerHeartbeat = time.Minute }

// withLongTimeouts prevents a busy machine from causing elections.
func withLongTimeouts(c *NodeConfig) { c.PeerHeartbeat = time.Second }

// sendHeartbeats waits until the leader's heartbeats have reached all others.
func (tc *testCluster) sendHeartbeats(leader *Shard) {
	tc.t.Helper()
	for _, r := range tc.nodes {
		if r.node == leader.node {
			continue
		}
		here, there := net.Pipe()
		tc.must(r.node.beats.serve(there))
		from := leader.node.ID()
		line := &beatLine{beats: leader.node.beats, to: r.node.ID(), wake: make(chan struct{}, 1), conn: link{here, tc, from, r.node.ID()}}
		tc.mu.Lock()
		tc.links = append(tc.links, link{here, tc, from, r.node.ID()})
		tc.mu.Unlock()
		one := &beat{
			shard: 1, term: leader.raft().CurrentTerm(), replica: r.shards[1].replica, leader: leader.replica,
			stands: leader.instance.Load().transport.stands, answered: make(chan beatAnswer, 1),
		}
		line.tell([]*beat{one})
		if a := <-one.answered; a.err != nil || !a.success {
			tc.t.Fatalf("a heartbeat to %s: %+v", r.node.ID(), a)
		}
	}
}

// Followers detect the exit of the leader's process from its closed connections and port.
func TestKilledLeaderIsReplacedWithoutTimeout(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			tc := newCluster(t, nodes, withoutTimeouts).bootstrap()
			if got := tc.add("a"); got != 1 {
				t.Fatal(got)
			}
			tc.waitForConvergence()
			old := tc.leader()
			tc.sendHeartbeats(old)
			dead := tc.nodes[0]
			if dead.shards[1] != old {
				t.Fatal("setup: n1 is not the leader")
			}
			tc.kill(dead)
			dead.shards[1] = nil
			if got := tc.add("a"); got != 2 {
				t.Errorf("a = %d after failover, want 2", got)
			}
			tc.closeFollowers()
		})
	}
}

// One follower wrongly concludes that the leader is down. The other rejects its pre-vote, so the
// term does not change.
func TestOneFollowerCannotDeposeReachableLeader(t *testing.T) {
	refusing := func(c *NodeConfig) {
		dial, from := c.Dial, c.NodeID
		c.Dial = func(ctx context.Context, to string) (net.Conn, error) {
			conn, err := dial(ctx, to)
			if err != nil && from == "n3" && to == "n1" {
				err = errors.Join(err, syscall.ECONNREFUSED)
			}
			return conn, err
		}
	}
	tc := newCluster(t, 3, func(c *NodeConfig) { withoutTimeouts(c); refusing(c) }).bootstrap()
	tc.add("a")
	tc.waitForConvergence()                         // Pending entries would remind the follower of the leader.
	leader, partitioned := tc.leader(), tc.nodes[2] // n3 campaigns first.
	tc.sendHeartbeats(leader)
	term := leader.raft().CurrentTerm()
	tc.setBlocked(true, 3, 1)
	s := partitioned.shards[1]
	eventually(t, "the follower to forget the leader", func() bool {
		_, id := s.raft().LeaderWithID()
		if id != "" { // A message that was in flight may restore the leader.
			partitioned.node.beats.missed("n1")
		}
		return id == ""
	})
	others, need := s.voters()
	voter := slices.DeleteFunc(others, func(r string) bool { return NodeOf(r) == "n1" })
	for range 3 {
		if s.instance.Load().transport.canvass(term+1, s.lastPosition(), voter, need) {
			t.Error("a follower that knows the leader granted a pre-vote")
		}
	}
	time.Sleep(5 * canvassAgain)
	for _, r := range tc.nodes {
		if got := r.shards[1].raft().CurrentTerm(); got != term {
			t.Errorf("%s: term %d, was %d", r.node.ID(), got, term)
		}
	}
	if leader.raft().State() != raft.Leader {
		t.Error("the leader was deposed")
	}
}

// A paused leader does not refuse connections. Its followers must not depend on the randomized
// timers of Raft, which this test disables.
func TestSilentLeaderIsReplacedWithoutRaftTimers(t *testing.T) {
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
	tc.sendHeartbeats(old)
	tc.isolate(true, silent+1)
	eventually(t, "an election", func() bool { return followers[0].shards[1].raft().CurrentTerm() > term })
	for _, r := range followers { // A split vote and the shutdown need the timers.
		tc.must(r.shards[1].raft().ReloadConfig(old.raft().ReloadableConfig()))
	}
	tc.isolate(false, silent+1)
	tc.add("a")
	tc.closeFollowers()
}
