package shard

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
)

// The commit index can point to a no-op or barrier, which is never applied. A read must not wait
// for it.
func TestReadIndexOnIdleSoleVoter(t *testing.T) {
	r := newMemNode(t, nil).start(1)
	r.close()
	r.start(1)
	s := r.shards[1]
	if err := s.raft().Barrier(time.Second).Error(); err != nil {
		t.Fatal(err)
	}
	before := s.Status()
	if before.Commit <= before.Applied {
		t.Fatalf("setup: commit index %d is not above applied index %d", before.Commit, before.Applied)
	}
	if err := s.ReadIndex(ctx(t)); err != nil {
		t.Fatal(err)
	}
}

func TestReadIndexCallsShareNextRound(t *testing.T) {
	var c readIndexer
	var mu sync.Mutex
	start := 0
	gate := make(chan struct{})
	verify := func() error {
		mu.Lock()
		start++
		mu.Unlock()
		<-gate
		return nil
	}
	rounds := func() int { mu.Lock(); defer mu.Unlock(); return start }
	first, _ := c.join(verify)
	poll.Until(t, "the first round to start", func() bool { return rounds() == 1 })
	second, _ := c.join(verify)
	third, _ := c.join(verify)
	if second == first || second != third {
		t.Fatal("later calls must share a round that has not started yet")
	}
	close(gate)
	<-third.done
	c.wg.Wait()
	if rounds() != 2 {
		t.Errorf("%d rounds, want 2", rounds())
	}
}

// ReadIndex must fail on a deposed leader, even if its lease is still valid and a learner still
// responds.
func TestReadIndexIgnoresLearners(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 4, func(c *NodeConfig) { c.PeerHeartbeat = 3 * time.Second })
		for _, r := range tc.nodes {
			tc.open(r)
		}
		tc.nodes[0].startShard(1)
		tc.must(tc.nodes[0].shards[1].WaitForLeadership(ctx(t)))
		for _, r := range tc.nodes[1:3] {
			tc.join(r)
		}
		learner, err := tc.nodes[3].node.NewReplica(1)
		tc.must(err)
		tc.startJoined(tc.nodes[3])
		old := tc.leader()
		tc.must(old.AddLearner(ctx(t), learner))
		tc.add("a")
		tc.waitForConvergence()

		for _, voter := range []int{2, 3} { // n1 and n4 on one side, n2 and n3 on the other
			for _, lost := range []int{1, 4} {
				tc.setBlocked(true, lost, voter)
				tc.setBlocked(true, voter, lost)
			}
		}
		next := tc.nodes[1].shards[1]
		next.raft().ForceElection()
		tc.must(next.WaitForLeadership(ctx(t)))
		if v, err := next.Propose(ctx(t), []byte("a")); err != nil || v != int64(2) {
			t.Fatal(v, err)
		}
		if old.raft().State() != raft.Leader {
			t.Fatal("setup: the old leader has already stepped down")
		}
		if err := old.ReadIndex(ctx(t)); !errors.Is(err, kv.ErrNotLeader) {
			t.Errorf("ReadIndex on the old leader = %v with a = %d, want ErrNotLeader",
				err, tc.nodes[0].machines[1].get("a"))
		}
		if err := next.ReadIndex(ctx(t)); err != nil {
			t.Errorf("ReadIndex on the new leader: %v", err)
		}
	})
}

func TestReadIndexOnIdleGroup(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newCluster(t, 3, withLongTimeouts).bootstrap()
		tc.close(tc.nodes[0])
		l := tc.leader()
		tc.must(l.raft().Barrier(time.Second).Error())
		st := l.Status()
		if st.Commit <= st.Applied {
			t.Fatalf("setup: commit index %d is not above applied index %d", st.Commit, st.Applied)
		}
		tc.must(l.ReadIndex(ctx(t)))
	})
}

// pausingMachine calls pause when it is notified that its replica leads.
type pausingMachine struct {
	*counterMachine
	pause func()
}

func (m pausingMachine) SetLeader(leading bool) {
	m.counterMachine.SetLeader(leading)
	if leading {
		m.pause()
	}
}

// Callers learn from the state machine that their node leads, so the shard must already serve them
// while SetLeader is running.
func TestLeaderServesAsSoonAsItsMachineKnows(t *testing.T) {
	r := newMemNode(t, nil)
	r.open()
	told, resume := make(chan struct{}), make(chan struct{})
	m := pausingMachine{newCounterMachine(t, r.state, 1), sync.OnceFunc(func() { close(told); <-resume })}
	s, err := r.node.StartShard(Config{ID: 1, Machine: m})
	if err != nil {
		t.Fatal(err)
	}
	<-told
	readErr := s.ReadIndex(ctx(t))
	p, err := s.ProposeAsync([]byte("likes"), Client)
	applied := m.get("likes")
	close(resume)

	if readErr != nil {
		t.Errorf("ReadIndex: %v", readErr)
	}
	if err != nil {
		t.Fatalf("ProposeAsync: %v", err)
	}
	if applied != 0 {
		t.Error("the command was applied before SetLeader returned")
	}
	if got, err := p.Wait(ctx(t)); err != nil || got != int64(1) {
		t.Errorf("Wait = %v, %v; want 1, nil", got, err)
	}
}

// A read of an expired counter calls Tick. Its caller must not hear that a write may have been applied.
func TestTickWithoutQuorumHasNoUnknownOutcome(t *testing.T) {
	for timeout, want := range map[time.Duration]error{
		time.Millisecond: context.DeadlineExceeded, time.Minute: kv.ErrNotLeader,
	} {
		withFakeClock(t, func(t *testing.T) {
			tc := newCluster(t, 3, nil).bootstrap()
			tc.makeFirstLeader()
			tc.isolate(true, 1)

			c, cancel := context.WithTimeout(context.Background(), timeout)
			defer cancel()
			if err := tc.nodes[0].shards[1].Tick(c); !errors.Is(err, want) || errors.Is(err, kv.ErrOutcomeUnknown) {
				t.Errorf("Tick with a timeout of %v = %v, want %v", timeout, err, want)
			}
		})
	}
}
