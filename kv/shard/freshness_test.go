package shard

import (
	"testing"
	"time"
)

func TestFreshnessFollowsAppliedIndex(t *testing.T) {
	var f freshness
	start := time.Now().Add(-time.Hour)
	for i := range uint64(4) {
		f.addMark(freshnessMark{10 * i, start.Add(time.Duration(i) * time.Minute)})
	}
	for i := range uint64(4) {
		f.setApplied(10*i + 9)
		if got := f.since.Load().Sub(start); got != time.Duration(i)*time.Minute {
			t.Errorf("at index %d: unexpected freshness %v", 10*i+9, got)
		}
	}
}

// A replica that receives heartbeats but does not apply entries must not appear fresh.
func TestLaggingReplicaReportsStaleness(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, nil).bootstrap()
		tc.add("a")
		tc.waitForConvergence()
		r := tc.nodes[2]
		s := r.shards[1]
		age := func() time.Duration { _, age := s.Leader(); return age }
		poll.Until(t, "a fresh follower", func() bool { return age() < 400*time.Millisecond })

		block := make(chan struct{})
		s.fsm.mu.Lock() // Synchronize with Apply.
		r.machines[1].block = block
		s.fsm.mu.Unlock()
		tc.add("a")
		written := time.Now()
		poll.Until(t, "a heartbeat 0.7 s after the write", func() bool {
			return s.raft().LastContact().Sub(written) > 700*time.Millisecond
		})
		if got := age(); got < 500*time.Millisecond {
			t.Errorf("age = %v after lagging for 0.7 s", got)
		}
		close(block)
		poll.Until(t, "a fresh follower again", func() bool { return age() < 400*time.Millisecond })
		if got := r.machines[1].get("a"); got != 2 {
			t.Errorf("a = %d", got)
		}
		if node, age := tc.leader().Leader(); node != tc.leader().node.ID() || age != 0 {
			t.Errorf("Leader on the leader = %q, %v; want its own node and 0", node, age)
		}
	})
}

// An idle follower must leave half of the staleness limit, so that it can serve reads while its leader pauses.
func TestIdleFollowerIsAtMostOneHeartbeatStale(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, withLongTimeouts).bootstrap()
		tc.add("a")
		tc.waitForConvergence()
		timeout := tc.leader().node.cfg.PeerHeartbeat
		time.Sleep(2 * timeout)
		for range 500 {
			time.Sleep(timeout / 100)
			for _, n := range tc.nodes {
				if _, age := n.shards[1].Leader(); age > timeout/2 {
					t.Fatalf("age = %v, want at most %v", age, timeout/2)
				}
			}
		}
	})
}
