package shard

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
)

// A replica is stopped while a store call of it hangs. It is neither started anew nor
// destroyed before that call has returned: what the call writes late would be in the log
// or the state of the next one. Then it is, by itself.
func TestAReplicaWhoseStopHangsIsNotDestroyedUnderIt(t *testing.T) {
	for name, hang := range map[string]struct {
		prefix []byte
		in     func(r *rig, f *faulty)
	}{
		"a hanging log":   {[]byte{logEntries}, func(r *rig, f *faulty) { f.Store, r.log = r.log, f }},
		"a hanging state": {[]byte{1}, func(r *rig, f *faulty) { f.Store, r.state = r.state, f }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := memRig(t, func(c *NodeConfig) { c.Limits.StoreTimeout = 2 * time.Second })
			f := &faulty{prefix: hang.prefix}
			hang.in(r, f)
			r.start(1)
			r.add(1, "a")
			s, release := r.shards[1], make(chan struct{})
			end := sync.OnceFunc(func() {
				f.set(func(f *faulty) { f.setWait = nil })
				close(release)
			})
			defer end()
			f.set(func(f *faulty) { f.setWait = release })
			p, err := s.ProposeAsync([]byte("a"), Client)
			if err != nil {
				t.Fatal(err)
			}
			eventually(t, "a store call is under way", func() bool {
				return s.works.log.began.Load()+s.works.apply.began.Load() != 0
			})
			for range 3 { // they wait behind it
				if _, err := s.ProposeAsync([]byte("a"), Client); err != nil {
					t.Fatal(err)
				}
				time.Sleep(20 * time.Millisecond)
			}
			if err := s.Close(); err == nil {
				t.Fatal("a stop that hangs is no error")
			}
			if _, err := p.Wait(ctx(t)); !errors.Is(err, kv.ErrOutcomeUnknown) {
				t.Errorf("the write under way: %v", err)
			}
			parts := r.machines[1].Parts()
			if err := r.node.DestroyReplica(1, parts, true); !errors.Is(err, ErrRunning) {
				t.Errorf("destroyed under a store call: %v", err)
			}
			if _, err := r.node.StartShard(Config{ID: 1, Machine: newSums(t, r.state, 1)}); !errors.Is(err, ErrRunning) {
				t.Errorf("started beside a store call: %v", err)
			}
			if got := r.replicas(); len(got) != 1 {
				t.Errorf("replicas %v", got)
			}
			end()
			eventually(t, "the replica is destroyed", func() bool {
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
				t.Errorf("left over: %x, replicas %v", it.Key(), r.replicas())
			}
			r.startShard(1) // and another one in its place
			if err := r.shards[1].WaitForLeadership(ctx(t)); err != nil {
				t.Fatal(err)
			}
			r.add(1, "a")
		})
	}
}

// A replica is made on a disk that hangs. Heartbeats need no disk: those for other shards are
// answered.
func TestHeartbeatsDoNotWaitForAReplicaToBeMade(t *testing.T) {
	state := &faulty{prefix: stateRowKey(stateReplica, 2)}
	f := newFleet(t, 2, func(c *NodeConfig) {
		if c.NodeID == "n2" {
			state.Store = c.State
			c.State = state
		}
	}).form()
	f.add("a")
	n, s := f.rigs[1].node, f.rigs[1].shards[1]
	release, made := make(chan struct{}), make(chan error, 1)
	state.set(func(s *faulty) { s.setWait = release })
	go func() {
		_, err := n.NewReplica(2)
		made <- err
	}()
	eventually(t, "it is being made", func() bool {
		if n.making.TryLock() {
			n.making.Unlock()
			return false
		}
		return true
	})
	answered := make(chan string, 1)
	go func() {
		_, _, why := n.meant(hello{forRaft, "one", 1, s.replica})
		answered <- why
	}()
	select {
	case why := <-answered:
		if why != "" {
			t.Error(why)
		}
	case <-time.After(30 * time.Second):
		t.Error("who it is for is not known before the replica is made")
	}
	close(release)
	f.must(<-made)
}

// The time for a change of members is over before it comes to Raft, which is busy: it is not
// begun, and its caller does not wait.
func TestAChangeOfMembersWithoutTimeIsNotBegun(t *testing.T) {
	r := memRig(t, func(c *NodeConfig) { c.Limits.StoreTimeout = time.Minute })
	log := &faulty{Store: r.log, prefix: []byte{logEntries}}
	r.log = log
	r.start(1)
	s, release := r.shards[1], make(chan struct{})
	log.set(func(l *faulty) { l.setWait = release })
	if _, err := s.ProposeAsync([]byte("a"), Client); err != nil {
		t.Fatal(err)
	}
	eventually(t, "Raft is busy", func() bool { return s.works.log.began.Load() != 0 })
	late, cancel := context.WithDeadline(context.Background(), time.Now())
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- s.AddLearner(late, "n2-0000000000000001") }()
	select {
	case err := <-ended:
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
	case <-time.After(10 * time.Second):
		t.Error("it waits for Raft")
	}
	close(release)
}
