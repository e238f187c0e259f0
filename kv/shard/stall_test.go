package shard

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/raftlog"
)

// A replica is closed while a store call is stuck. Until the call returns, it could overwrite the
// data of a new replica.
func TestStuckReplicaCannotBeDestroyedOrRestarted(t *testing.T) {
	for name, hang := range map[string]struct {
		prefix []byte
		in     func(r *testNode, f *faultyStore)
	}{
		"log":   {[]byte{raftlog.KeyPrefix}, func(r *testNode, f *faultyStore) { f.Store, r.log = r.log, f }},
		"state": {[]byte{1}, func(r *testNode, f *faultyStore) { f.Store, r.state = r.state, f }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newMemNode(t, func(c *NodeConfig) { c.Limits.StoreTimeout = 2 * time.Second })
			f := &faultyStore{prefix: hang.prefix}
			hang.in(r, f)
			r.start(1)
			r.add(1, "a")
			s, release := r.shards[1], make(chan struct{})
			unblock := sync.OnceFunc(func() {
				f.set(func(f *faultyStore) { f.setWait = nil })
				close(release)
			})
			defer unblock()
			f.set(func(f *faultyStore) { f.setWait = release })
			p, err := s.ProposeAsync([]byte("a"), Client)
			if err != nil {
				t.Fatal(err)
			}
			poll.Until(t, "the store call to start", func() bool {
				return s.fsm.timers.Log.Running() || s.fsm.timers.Apply.Running()
			})
			for range 3 { // These queue up behind the stuck call.
				forceEntry(t, s)
				time.Sleep(20 * time.Millisecond)
			}
			if err := s.Close(); err == nil {
				t.Fatal("Close succeeded despite a stuck store call")
			}
			if _, err := p.Wait(ctx(t)); !errors.Is(err, kv.ErrOutcomeUnknown) {
				t.Errorf("in-flight proposal = %v, want ErrOutcomeUnknown", err)
			}
			parts := r.machines[1].Parts()
			if err := r.node.DestroyReplica(1, parts, true); !errors.Is(err, ErrRunning) {
				t.Errorf("DestroyReplica = %v, want ErrRunning", err)
			}
			if _, err := r.node.StartShard(Config{ID: 1, Machine: newCounterMachine(t, r.state, 1)}); !errors.Is(err,
				ErrRunning) {
				t.Errorf("StartShard = %v, want ErrRunning", err)
			}
			if got := r.replicas(); len(got) != 1 {
				t.Errorf("unexpected replicas %v", got)
			}
			unblock()
			poll.Until(t, "DestroyReplica to succeed", func() bool {
				err := r.node.DestroyReplica(1, parts, true)
				if err != nil && !errors.Is(err, ErrRunning) {
					t.Fatal(err)
				}
				return err == nil
			})
			it, err := r.state.NewIter(kv.PrefixSpan(r.machines[1].prefix()))
			if err != nil {
				t.Fatal(err)
			}
			defer it.Close()
			if it.First() || len(r.replicas()) != 0 {
				t.Errorf("got key %x and replicas %v, want none", it.Key(), r.replicas())
			}
			r.startShard(1) // A new replica can take its place.
			if err := r.shards[1].WaitForLeadership(ctx(t)); err != nil {
				t.Fatal(err)
			}
			r.add(1, "a")
		})
	}
}

// Heartbeats for other shards must be served while NewReplica is stuck on the disk.
func TestReplicaCreationDoesNotBlockHeartbeats(t *testing.T) {
	state := &faultyStore{prefix: stateRowKey(stateReplica, 2)}
	tc := newCluster(t, 2, func(c *NodeConfig) {
		if c.NodeID == "n2" {
			state.Store = c.State
			c.State = state
		}
	}).bootstrap()
	tc.add("a")
	n, s := tc.nodes[1].node, tc.nodes[1].shards[1]
	release, made := make(chan struct{}), make(chan error, 1)
	state.set(func(s *faultyStore) { s.setWait = release })
	go func() {
		_, err := n.NewReplica(2)
		made <- err
	}()
	poll.Until(t, "NewReplica to block", func() bool { return state.waiting.Load() > 0 })
	found := make(chan error, 1)
	go func() {
		_, err := n.lookupReplica(1, s.replica)
		found <- err
	}()
	select {
	case err := <-found:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(30 * time.Second):
		t.Error("NewReplica blocks the replica lookup")
	}
	close(release)
	tc.must(<-made)
}

// Raft treats a timeout of zero or less as no timeout, so an expired call would block while Raft is
// busy.
func TestExpiredMembershipChangeIsNotStarted(t *testing.T) {
	r := newMemNode(t, func(c *NodeConfig) { c.Limits.StoreTimeout = time.Minute })
	log := &faultyStore{Store: r.log, prefix: []byte{raftlog.KeyPrefix}}
	r.log = log
	r.start(1)
	s, release := r.shards[1], make(chan struct{})
	log.set(func(l *faultyStore) { l.setWait = release })
	if _, err := s.ProposeAsync([]byte("a"), Client); err != nil {
		t.Fatal(err)
	}
	poll.Until(t, "Raft to block in the log store", func() bool { return s.fsm.timers.Log.Running() })
	expired, cancel := context.WithDeadline(context.Background(), time.Now())
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- s.AddLearner(expired, "n2-0000000000000001") }()
	select {
	case err := <-done:
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
	case <-time.After(10 * time.Second):
		t.Error("AddLearner blocked despite its expired context")
	}
	close(release)
}
