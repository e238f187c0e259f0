package pebblekv

import (
	"bytes"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/lianadb/liana/kv"
)

// recordOverhead is the maximum number of bytes that a Pebble batch adds to each write: a type byte
// and the varint lengths of the key and value.
const recordOverhead = 1 + 2*5

// batch is a write-only (unindexed) Pebble batch.
type batch struct {
	s         *Store
	b         *pebble.Batch // nil after Close
	deleted   []kv.Span     // arguments of DeleteRange
	committed bool
}

// check validates a write. Empty keys are rejected because Pebble panics when it flushes a columnar
// block whose only key is empty.
func (b *batch) check(key, value []byte) error {
	switch {
	case b.b == nil:
		return kv.ErrClosed
	case b.committed:
		return kv.ErrCommitted
	case b.b.Len()+len(key)+len(value)+recordOverhead > kv.MaxBatchSize:
		return fmt.Errorf("%w: batch would exceed %d bytes", kv.ErrTooLarge, kv.MaxBatchSize)
	}
	return kv.CheckKey(key)
}

func (b *batch) Set(key, value []byte) error {
	if err := b.check(key, value); err != nil {
		return err
	}
	return b.b.Set(key, escape(value), nil)
}

func (b *batch) Merge(key, operand []byte) error {
	if err := b.check(key, operand); err != nil {
		return err
	}
	if !b.s.merger.IsOperand(operand) || isChain(operand) {
		return fmt.Errorf("%w: merge %x", kv.ErrNotOperand, key)
	}
	return b.b.Merge(key, operand, nil)
}

func (b *batch) Delete(key []byte) error {
	if err := b.check(key, nil); err != nil {
		return err
	}
	return b.b.Delete(key, nil)
}

func (b *batch) DeleteRange(span kv.Span) error {
	lower, upper := b.s.bounds(span)
	if bytes.Equal(lower, upper) {
		return b.check([]byte(firstKey), nil) // empty span: only check that the batch is usable
	}
	if err := b.check(lower, upper); err != nil {
		return err
	}
	b.deleted = append(b.deleted, kv.Span{Lower: bytes.Clone(lower), Upper: bytes.Clone(upper)})
	return b.b.DeleteRange(lower, upper, nil)
}

func (b *batch) Count() int {
	if b.b == nil {
		return 0
	}
	return int(b.b.Count())
}

func (b *batch) Commit(sync kv.Durability) error {
	switch {
	case b.b == nil:
		return kv.ErrClosed
	case b.committed:
		return kv.ErrCommitted
	}

	if err := b.s.gate.enter(); err != nil {
		return err
	}
	defer b.s.gate.leave()

	b.committed = true
	opts := pebble.NoSync
	hasWAL := !b.s.options.DisableWAL
	if sync == kv.Sync && hasWAL {
		opts = pebble.Sync
	}
	if sync == kv.Sync {
		b.s.syncs.Add(1)
	}

	b.s.bytesIn.Add(uint64(b.b.Len()))
	if err := b.b.Commit(opts); err != nil {
		return fmt.Errorf("pebblekv: commit to %s: %w", b.s.dir, markCorruption(err))
	}
	if b.deleted != nil {
		b.s.rangesDeleted(b.deleted)
	}

	if sync == kv.NoSync || hasWAL {
		return nil
	}
	err := b.s.flush()
	if err != nil {
		// The error is fatal, because the batch is already visible and readers would wrongly assume
		// that it is durable.
		err = fmt.Errorf("%w: %w", ErrFatal, err)
		b.s.events.reportFatal(err)
	}
	return err
}

func (b *batch) Close() error {
	if b.b == nil {
		return kv.ErrClosed
	}
	p := b.b
	b.b = nil
	return p.Close()
}
