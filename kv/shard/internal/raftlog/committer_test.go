package raftlog

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/proto/clocktest"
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
	clocktest.Run(t, func(t *testing.T) {
		s := &gatedStore{Store: kvtest.NewMem(nil), started: make(chan int), gate: make(chan error)}
		c := NewCommitter(s)
		var wg sync.WaitGroup
		var failed atomic.Int32
		write := func(i int) {
			wg.Go(func() {
				w := writeOf(fmt.Appendf(nil, "key %d", i))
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

func writeOf(key []byte) *appendRequest {
	w := newAppendRequest()
	w.extend(key)
	w.extend(append(w.data, "value"...))
	return w
}

func TestBatchWaitsForReservations(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		s := &gatedStore{Store: kvtest.NewMem(nil), started: make(chan int), gate: make(chan error)}
		c, early, late := NewCommitter(s), writeOf([]byte("a")), writeOf([]byte("b"))
		var wg sync.WaitGroup
		write := func(w *appendRequest) {
			wg.Go(func() {
				if err := c.write(w); err != nil {
					t.Error(err)
				}
			})
			synctest.Wait()
		}
		if c.reserve(late) != nil {
			t.Error("reserve requires a wait with no sync in progress")
		}
		for _, tc := range []struct {
			name   string
			then   func(*appendRequest)
			writes int
			delay  time.Duration
		}{
			{"abandoned", func(*appendRequest) {}, 1, maxReservationWait},
			{"used", write, 2, 0},
			{"canceled", c.cancel, 1, 0},
		} {
			start := time.Now()
			write(early)
			tc.then(late)
			if n := <-s.started; n != tc.writes || time.Since(start) != tc.delay {
				t.Errorf("%s reservation: %d writes after %v, want %d after %v",
					tc.name, n, time.Since(start), tc.writes, tc.delay)
			}
			c.cancel(late) // A reservation for an earlier batch must not count against the next one.
			synced := c.reserve(late)
			s.gate <- nil
			<-synced // A proposer waits for only one sync.
			wg.Wait()
		}
	})
}

func TestStalledSyncDoesNotBlockOtherWriters(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		s := &gatedStore{Store: kvtest.NewMem(nil), started: make(chan int), gate: make(chan error)}
		c := NewCommitter(s)
		var wg sync.WaitGroup
		write := func(key string) {
			wg.Go(func() {
				w := writeOf([]byte(key))
				if err := c.write(w); err != nil {
					t.Error(err)
				}
			})
		}
		write("hangs")
		<-s.started
		woken := c.reserve(newAppendRequest())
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
