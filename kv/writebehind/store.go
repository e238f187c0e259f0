// Package writebehind lets a state machine continue while its last batch is sorted and committed.
//
// A [Store] wraps the node's state store on behalf of one state machine. Its batches collect writes
// in memory and pass them on in key order, which makes the engine's inserts much cheaper.
// [Batch.Commit] does that before it returns. [Batch.Start] does it on another goroutine, and the
// batch is pending until that goroutine has finished.
//
// Invariants:
//
//   - At most one batch is pending. The next commit waits for it, so batches reach the engine in
//     order, and a slow disk still slows the writer down.
//   - The Store and its new snapshots show a pending batch as if it were committed. Reads combine the
//     batch with a snapshot from before it. They never wait for the commit, so they continue while
//     the engine stalls writes.
//   - Only the Store sees a pending batch. Call [Store.Wait] before using the engine directly.
//   - If a pending batch fails, all later writes and all reads that need the engine return its error.
//     Readers have already seen the batch, so the Store cannot return to the state before it.
//
// Other writers may share the engine, but not the keys. While a batch is pending, reads may miss their
// writes, and a snapshot from that time may later show them.
package writebehind

import (
	"errors"
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/kv"
)

// Store is a kv.Store whose batches can be committed in the background. It is safe for concurrent
// use.
type Store struct {
	kv.Store // the engine
	merger   *kv.Merger

	writeMu sync.Mutex                   // see afterPending
	pending atomic.Pointer[pendingBatch] // nil unless a batch is pending or has failed

	// A new batch reserves as much memory as the last pending batch used.
	lastBytes  atomic.Int64
	lastWrites atomic.Int64
}

// New wraps an engine that was opened with the given merger, which may be nil.
func New(engine kv.Store, merger *kv.Merger) *Store {
	return &Store{Store: engine, merger: merger}
}

// Wait waits until no batch is pending. It returns the error of a batch that has failed.
func (s *Store) Wait() error {
	if p := s.pending.Load(); p != nil {
		return p.wait()
	}
	return nil
}

// Get implements kv.Reader.
func (s *Store) Get(dst, key []byte) ([]byte, error) {
	return s.pending.Load().get(s.Store, dst, key)
}

// NewIter implements kv.Reader.
func (s *Store) NewIter(span kv.Span) (kv.Iterator, error) {
	return s.pending.Load().newIter(s.Store, span)
}

// NewSnapshot implements kv.Store.
func (s *Store) NewSnapshot() (kv.Snapshot, error) {
	if p := s.pending.Load(); p != nil {
		if snap := p.newSnapshot(); snap != nil {
			return snap, nil
		}
		if err := p.wait(); err != nil {
			return nil, err
		}
	}
	return s.Store.NewSnapshot()
}

// NewBatch implements kv.Store. The result is a *Batch.
func (s *Store) NewBatch() kv.Batch { return s.Begin() }

// Begin returns an empty batch.
func (s *Store) Begin() *Batch {
	return &Batch{
		store: s,
		writes: &writeSet{
			data:   make([]byte, 0, s.lastBytes.Swap(0)*5/4),
			points: make([]pointWrite, 0, s.lastWrites.Swap(0)*5/4),
		},
	}
}

// afterPending calls write when all earlier batches are in the engine, and keeps later ones out until it
// returns. Every write must use it, because readers of a pending batch do not see the engine change.
func (s *Store) afterPending(write func() error) error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()

	if err := s.Wait(); err != nil {
		return err
	}
	return write()
}

// Replace implements kv.Store.
func (s *Store) Replace(spans kv.SpanSet) (kv.Replacement, error) {
	r, err := s.Store.Replace(spans)
	if err != nil {
		return nil, err
	}
	return replacement{r, s}, nil
}

type replacement struct {
	kv.Replacement
	store *Store
}

func (r replacement) Commit(rows []kv.Row) error {
	return r.store.afterPending(func() error { return r.Replacement.Commit(rows) })
}

// Ingest implements kv.Store.
func (s *Store) Ingest(rows []kv.Row) error {
	return s.afterPending(func() error { return s.Store.Ingest(rows) })
}

// Flush implements kv.Store.
func (s *Store) Flush() error {
	if err := s.Wait(); err != nil {
		return err
	}
	return s.Store.Flush()
}

// Close implements kv.Store. It closes the engine.
func (s *Store) Close() error {
	err := s.Wait()
	return errors.Join(err, s.Store.Close())
}
