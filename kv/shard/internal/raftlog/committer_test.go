package raftlog

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/lianadb/liana/kv"
)

// gatedStore blocks each commit until it receives its result from gate.
type gatedStore struct {
	kv.Store
	started chan int // receives the size of each batch when its commit starts
	gate    chan error
}

type gatedBatch struct {
	kv.Batch
	store *gatedStore
}

func (s *gatedStore) NewBatch() kv.Batch { return gatedBatch{s.Store.NewBatch(), s} }

func (b gatedBatch) Commit(d kv.Durability) error {
	b.store.started <- b.Count()
	if err := <-b.store.gate; err != nil {
		return err
	}
	return b.Batch.Commit(d)
}

// Writes that arrive during a sync share the next sync and its result.
func TestGroupsShareASync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &gatedStore{Store: kv.NewMem(nil), started: make(chan int), gate: make(chan error)}
		c := &Committer{store: s}
		var wg sync.WaitGroup
		var failed atomic.Int32
		write := func(i int) {
			wg.Go(func() {
				w := &pendingWrite{}
				w.set(fmt.Appendf(nil, "key %d", i), []byte("value"))
				if err := c.write(w); err != nil {
					failed.Add(1)
				}
			})
		}
		broken := errors.New("broken")
		write(0)
		if n := <-s.started; n != 1 {
			t.Errorf("%d writes in the first batch, want 1", n)
		}
		for i := range 5 {
			write(1 + i)
		}
		synctest.Wait()
		s.gate <- nil
		if n := <-s.started; n != 5 {
			t.Errorf("%d writes in the second batch, want 5", n)
		}
		s.gate <- broken
		wg.Wait()
		if n := failed.Load(); n != 5 {
			t.Errorf("%d writes failed, want 5", n)
		}
	})
}

// A proposer must not wait forever while other Raft groups keep starting new syncs.
func TestProposerWaitsForAtMostOneSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &gatedStore{Store: kv.NewMem(nil), started: make(chan int), gate: make(chan error)}
		c, woken := NewCommitter(s), make(chan struct{}, 1)
		wake := func() { woken <- struct{}{} }
		var awaited uint64
		if c.ShouldWait(wake, &awaited) {
			t.Error("ShouldWait = true with no sync in progress")
		}
		var wg sync.WaitGroup
		startSync := func() {
			wg.Go(func() {
				w := &pendingWrite{}
				w.set([]byte("k"), nil)
				if err := c.write(w); err != nil {
					t.Error(err)
				}
			})
			<-s.started
		}
		startSync()
		for range 3 { // Spurious wake-ups must not end the wait.
			if !c.ShouldWait(wake, &awaited) {
				t.Error("ShouldWait = false during a sync")
			}
		}
		s.gate <- nil
		<-woken
		startSync() // Another group starts the next sync first.
		if c.ShouldWait(wake, &awaited) {
			t.Error("ShouldWait = true for a second sync")
		}
		s.gate <- nil
		wg.Wait()
	})
}

func TestStalledSyncDoesNotBlockOtherWriters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &gatedStore{Store: kv.NewMem(nil), started: make(chan int), gate: make(chan error)}
		c, woken := NewCommitter(s), make(chan struct{}, 1)
		wake := func() { woken <- struct{}{} }
		var wg sync.WaitGroup
		write := func(key string) {
			wg.Go(func() {
				w := &pendingWrite{}
				w.set([]byte(key), nil)
				if err := c.write(w); err != nil {
					t.Error(err)
				}
			})
		}
		write("hangs")
		<-s.started
		var awaited uint64
		if !c.ShouldWait(wake, &awaited) {
			t.Error("ShouldWait = false during a sync")
		}
		write("waits")
		<-s.started // The second commit runs concurrently with the first.
		<-woken
		s.gate <- nil
		s.gate <- nil
		wg.Wait()
		write("later")
		<-s.started
		s.gate <- nil
		wg.Wait()
	})
}
