package writebehind

import (
	"fmt"

	"github.com/lianadb/liana/kv"
)

// writeOverhead is an upper bound on the bytes that an engine adds to each write of a batch.
const writeOverhead = 16

// Batch is a kv.Batch that can be committed in the background.
type Batch struct {
	store     *Store
	writes    *writeSet // nil after Close
	committed bool
}

// Set implements kv.Batch.
func (b *Batch) Set(key, value []byte) error { return b.add(kindSet, key, value) }

// Merge implements kv.Batch.
func (b *Batch) Merge(key, operand []byte) error { return b.add(kindMerge, key, operand) }

// Delete implements kv.Batch.
func (b *Batch) Delete(key []byte) error { return b.add(kindDelete, key, nil) }

// add rejects the writes that an engine would, because readers see a pending batch before the engine
// does.
func (b *Batch) add(kind writeKind, key, value []byte) error {
	if err := b.checkOpen(); err != nil {
		return err
	}
	if err := kv.CheckKey(key); err != nil {
		return err
	}

	merger := b.store.merger
	switch {
	case b.size()+len(key)+len(value)+writeOverhead > kv.MaxBatchSize:
		return fmt.Errorf("%w: batch would exceed %d bytes", kv.ErrTooLarge, kv.MaxBatchSize)
	case kind == kindMerge && (merger == nil || !merger.IsOperand(value)):
		return fmt.Errorf("%w: merge %x", kv.ErrNotOperand, key)
	}

	b.writes.addPoint(kind, key, value)
	return nil
}

// DeleteRange implements kv.Batch.
func (b *Batch) DeleteRange(span kv.Span) error {
	if err := b.checkOpen(); err != nil {
		return err
	}

	if !span.Empty() {
		b.writes.addRange(span)
	}
	return nil
}

func (b *Batch) checkOpen() error {
	switch {
	case b.writes == nil:
		return kv.ErrClosed
	case b.committed:
		return kv.ErrCommitted
	}
	return nil
}

// size returns the bytes of an open batch.
func (b *Batch) size() int { return len(b.writes.data) + b.Count()*writeOverhead }

// Count implements kv.Batch.
func (b *Batch) Count() int {
	if b.writes == nil {
		return 0
	}
	return len(b.writes.points) + len(b.writes.ranges)
}

// Commit implements kv.Batch. It first waits for the pending batch.
func (b *Batch) Commit(sync kv.Durability) error {
	return b.finish(func() error { return b.writes.commit(b.store.Store, sync) })
}

// Start waits for the pending batch, and then commits b with kv.NoSync on another goroutine. Readers
// of the Store see b when Start returns. The caller must still close b, and may do so at once.
//
// If Start succeeds, that goroutine calls done with the result of the commit. Store.Wait returns only
// after done has, so done must not use the Store.
func (b *Batch) Start(done func(error)) error {
	s := b.store
	return b.finish(func() error {
		p, err := newPendingBatch(s.Store, s.merger, b.writes)
		if err != nil {
			return err
		}

		s.lastBytes.Store(int64(len(b.writes.data)))
		s.lastWrites.Store(int64(len(b.writes.points)))
		s.pending.Store(p)

		go p.run(func(err error) {
			done(err)
			if err == nil {
				s.pending.Store(nil)
			}
		})
		return nil
	})
}

// finish marks b as committed, and calls commit when all earlier batches are in the engine.
func (b *Batch) finish(commit func() error) error {
	if err := b.checkOpen(); err != nil {
		return err
	}

	b.committed = true
	return b.store.afterPending(commit)
}

// Close implements kv.Batch.
func (b *Batch) Close() error {
	if b.writes == nil {
		return kv.ErrClosed
	}

	b.writes = nil
	return nil
}
