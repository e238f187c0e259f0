package shard

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/pebblekv"
	"github.com/lianadb/liana/kv/pebblekv/pebbletest"
	"github.com/lianadb/liana/kv/shard/internal/raftlog"
)

const (
	// testStoreTimeout is for tests on the fake clock.
	testStoreTimeout = time.Second
	// realStoreTimeout is for tests that stall a store while it holds a lock, which would stop the fake clock.
	// It is long because a sync on a busy machine can take seconds.
	realStoreTimeout = 8 * time.Second
)

// newFaultyCluster starts three nodes with shard 1, led by n1, and returns the stores of n1. Only
// n1 has shard 2.
func newFaultyCluster(t *testing.T, timeout time.Duration) (tc *testCluster, log, state *faultyStore) {
	log = &faultyStore{prefix: []byte{raftlog.KeyPrefix}}
	state = &faultyStore{prefix: []byte{1, 0, 0, 0, 1}}
	tc = newCluster(t, 3, func(c *NodeConfig) {
		c.Limits.StoreTimeout, c.PeerHeartbeat = timeout, 300*time.Millisecond
		if c.NodeID == "n1" {
			log.Store, state.Store = c.Log, c.State
			c.Log, c.State = log, state
		}
	}).bootstrap()
	tc.nodes[0].startShard(2)
	if err := tc.nodes[0].shards[2].WaitForLeadership(ctx(t)); err != nil {
		t.Fatal(err)
	}
	tc.makeFirstLeader()
	tc.write("a")
	return tc, log, state
}

// waitForOtherLeader waits until a node other than n1 accepts writes.
func (tc *testCluster) waitForOtherLeader() {
	tc.t.Helper()
	poll.Until(tc.t, "another leader", func() bool { return tc.leader() != tc.nodes[0].shards[1] })
	tc.write("b")
}

// startLoad proposes commands to n1 in the background, each with a short timeout.
func startLoad(tc *testCluster) (stopLoad func()) {
	c, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for c.Err() == nil {
			one, stop := context.WithTimeout(c, 200*time.Millisecond)
			_, _ = tc.nodes[0].shards[1].Propose(one, []byte("load"))
			stop()

			time.Sleep(time.Millisecond) // The fake clock advances only while all goroutines wait.
		}
	}()
	return func() { cancel(); <-done }
}

// Only the state store is stuck. Heartbeats and log writes continue.
func TestStalledStateStoreTransfersLeadership(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc, _, state := newFaultyCluster(t, realStoreTimeout)
		stopLoad := startLoad(tc)
		defer stopLoad()
		release := make(chan struct{})
		state.set(func(s *faultyStore) { s.setWait = release })
		tc.waitForOtherLeader()
		st := tc.nodes[0].shards[1].Status()
		if st.Fault != nil || !strings.Contains(st.DiskProblem, "applying") {
			t.Errorf("got fault %v, disk problem %q; want only a stalled apply", st.Fault, st.DiskProblem)
		}
		state.set(func(s *faultyStore) { s.setWait = nil })
		close(release)
		stopLoad()
		tc.waitForConvergence()
		poll.Until(t, "the disk to recover", func() bool { return tc.nodes[0].node.DiskProblem() == "" })
	})
}

// An idle shard cannot detect a disk stall. It must transfer leadership when another local shard stalls.
func TestDiskStallTransfersIdleShards(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc, log, _ := newFaultyCluster(t, testStoreTimeout)
		release := make(chan struct{})
		log.set(func(l *faultyStore) { l.prefix, l.setWait = raftlog.ShardPrefix(2), release })
		p, err := tc.nodes[0].shards[2].ProposeAsync([]byte("a"), Client)
		if err != nil {
			t.Fatal(err)
		}
		tc.waitForOtherLeader()
		if st := tc.nodes[0].shards[1].Status(); st.Fault != nil {
			t.Errorf("the idle shard failed with %v after %d transfers", st.Fault, st.SlowDiskTransfers)
		}
		log.set(func(l *faultyStore) { l.setWait = nil })
		close(release)
		if _, err := p.Wait(ctx(t)); err != nil {
			t.Errorf("the stalled proposal returned %v", err)
		}
	})
}

func TestStalledLeaderYieldsAndReturns(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc, log, _ := newFaultyCluster(t, testStoreTimeout)
		stalled, release := tc.nodes[0].shards[1], make(chan struct{})
		log.set(func(l *faultyStore) { l.setWait = release })

		// The load starts afterward, because a proposal that is still queued behind others fails with ErrNotLeader.
		if _, err := stalled.Propose(ctx(t), []byte("c")); !errors.Is(err, errStalled) {
			t.Errorf("a proposal in flight returned %v, want %v", err, errStalled)
		}
		stopLoad := startLoad(tc)

		tc.waitForOtherLeader()
		time.Sleep(20 * testStoreTimeout)
		stopLoad()
		if _, err := stalled.Propose(ctx(t), []byte("c")); !errors.Is(err, kv.ErrNotLeader) {
			t.Errorf("a later proposal returned %v, want ErrNotLeader", err)
		}
		if st := stalled.Status(); st.IsLeader || st.Age < 20*testStoreTimeout || st.Fault != nil {
			t.Errorf("got IsLeader %t, age %v and fault %v; want a stale follower", st.IsLeader, st.Age, st.Fault)
		}

		close(release)
		tc.waitForConvergence()
		tc.makeFirstLeader()
		tc.write("d")
	})
}

// The stall ends before another voter is elected, so Raft reports no change of leadership.
func TestSuspendedTermOpensAgain(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc, _, _ := newFaultyCluster(t, testStoreTimeout)
		s := tc.nodes[0].shards[1]
		before := s.Status()

		s.proposer.yield <- struct{}{}
		poll.Until(t, "the term to open again", func() bool {
			st := s.Status()
			return st.IsLeader && st.Applied > before.Applied
		})
		tc.write("b")
		if term := s.Status().Term; term != before.Term {
			t.Errorf("the term is %d, want %d", term, before.Term)
		}
		tc.waitForConvergence()
	})
}

func TestLeaderWithFailingDiskIsReplaced(t *testing.T) {
	for name, fail := range map[string]func(log, state *faultyStore, err error){
		"log": func(log, _ *faultyStore, err error) {
			log.set(func(l *faultyStore) { l.prefix, l.setErr = raftlog.ShardPrefix(1), err })
		},
		"state": func(_, state *faultyStore, err error) { state.set(func(s *faultyStore) { s.setErr = err }) },
	} {
		t.Run(name, func(t *testing.T) {
			withFakeClock(t, func(t *testing.T) {
				tc, log, state := newFaultyCluster(t, testStoreTimeout)
				eio := errors.New("input/output error")
				fail(log, state, eio)
				c, cancel := context.WithTimeout(context.Background(), 5*time.Second)
				defer cancel()
				if _, err := tc.nodes[0].shards[1].Propose(c, []byte("a")); !errors.Is(err, kv.ErrOutcomeUnknown) {
					t.Errorf("%v", err)
				}
				tc.waitForOtherLeader()
				if fault := tc.nodes[0].shards[1].Fault(); !errors.Is(fault, eio) {
					t.Errorf("fault %v", fault)
				}
				if got := tc.nodes[0].add(2, "a"); got != 1 { // The node's other shard is unaffected.
					t.Errorf("shard 2: %d", got)
				}
			})
		})
	}
}

// If the state's disk is full, flushes fail, memtables fill up and commits eventually block. Raft
// does not notice, because the log still has space.
func TestFullStateDiskTransfersLeadership(t *testing.T) {
	t.Parallel()
	var full atomic.Bool
	store, err := pebblekv.Open(filepath.Join(t.TempDir(), "state"), pebblekv.Options{
		MemTableBytes: 64 << 10,
		FS: pebbletest.HookedFS(func(path string) error {
			if full.Load() && strings.HasSuffix(path, ".sst") {
				return syscall.ENOSPC
			}
			return nil
		}),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := store.Close(); err != nil {
			t.Error(err)
		}
	})
	tc := newCluster(t, 3, func(c *NodeConfig) {
		c.Limits.StoreTimeout = realStoreTimeout
		c.PeerHeartbeat = 300 * time.Millisecond
	})
	tc.nodes[0].state = store
	tc.bootstrap()
	tc.makeFirstLeader()
	tc.write("a")
	full.Store(true)
	w := startWriters(tc, 20_000)
	defer w.close()
	first := tc.nodes[0].shards[1]
	poll.Until(t, "a disk problem", func() bool {
		return strings.Contains(first.Status().DiskProblem, "applying")
	})
	tc.waitForOtherLeader()
	if fault, failed := first.Fault(), store.Stats().BackgroundErrors; fault != nil || failed == 0 {
		t.Errorf("fault %v, %d failed flushes", fault, failed)
	}
	w.await(w.done.Load() + 1000)
	full.Store(false)
	poll.Until(t, "the disk to recover", func() bool { return tc.nodes[0].node.DiskProblem() == "" })
	w.close()
	tc.waitForConvergence()
}
