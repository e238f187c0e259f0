package kvtest

import (
	"fmt"
	"slices"

	"github.com/google/btree"

	"github.com/lianadb/liana/kv"
)

// memBatch is a list of writes, applied in order at Commit.
type memBatch struct {
	m         *Mem
	ops       []memOp
	size      int
	closed    bool
	committed bool
}

type memOpKind uint8

const (
	opSet memOpKind = iota
	opMerge
	opDelete
	opDeleteRange
)

// memOp is one write. For a range deletion, key and value hold the bounds.
type memOp struct {
	kind       memOpKind
	key, value []byte
}

func (b *memBatch) add(kind memOpKind, key, value []byte) error {
	switch {
	case b.closed:
		return kv.ErrClosed
	case b.committed:
		return kv.ErrCommitted
	case len(key) == 0 && kind != opDeleteRange:
		return kv.ErrEmptyKey
	case len(key) > kv.MaxKeySize:
		return fmt.Errorf("%w: key has %d bytes, limit is %d", kv.ErrTooLarge, len(key), kv.MaxKeySize)
	case len(value) > kv.MaxBatchSize-b.size-len(key):
		return fmt.Errorf("%w: batch would exceed %d bytes", kv.ErrTooLarge, kv.MaxBatchSize)
	}
	b.size += len(key) + len(value)
	b.ops = append(b.ops, memOp{kind, slices.Clone(key), slices.Clone(value)})
	return nil
}

func (b *memBatch) Set(key, value []byte) error {
	if value == nil {
		value = []byte{}
	}
	return b.add(opSet, key, value)
}

func (b *memBatch) Merge(key, operand []byte) error {
	if b.closed {
		return kv.ErrClosed
	}
	if b.m.merger == nil || !b.m.merger.IsOperand(operand) {
		return fmt.Errorf("%w: merge %x", kv.ErrNotOperand, key)
	}
	return b.add(opMerge, key, operand)
}

func (b *memBatch) Delete(key []byte) error { return b.add(opDelete, key, nil) }

func (b *memBatch) DeleteRange(span kv.Span) error {
	return b.add(opDeleteRange, span.Lower, span.Upper)
}

func (b *memBatch) Count() int { return len(b.ops) }

func (b *memBatch) Commit(sync kv.Durability) error {
	switch {
	case b.closed:
		return kv.ErrClosed
	case b.committed:
		return kv.ErrCommitted
	}

	m := b.m
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return kv.ErrClosed
	}

	b.committed = true
	for _, op := range b.ops {
		m.apply(op)
	}
	m.bytesIn += uint64(b.size)
	if sync {
		m.synced = m.live.Clone()
	}

	return nil
}

func (b *memBatch) Close() error {
	if b.closed {
		return kv.ErrClosed
	}
	b.closed = true
	b.ops = nil
	return nil
}

// apply applies op to the live tree. m.mu must be held.
func (m *Mem) apply(op memOp) {
	switch op.kind {
	case opSet:
		m.live.ReplaceOrInsert(memRow{key: op.key, base: op.value})
	case opMerge:
		row, _ := m.live.Get(memRow{key: op.key})
		m.live.ReplaceOrInsert(m.push(row, op))
	case opDelete:
		m.live.Delete(memRow{key: op.key})
	case opDeleteRange:
		deleteSpan(m.live, kv.Span{Lower: op.key, Upper: op.value})
	}
}

// push returns a copy of row with the operand of op appended.
func (m *Mem) push(row memRow, op memOp) memRow {
	operands := append(slices.Clip(row.operands), op.value)
	if len(operands) > memMaxOperands {
		// If Combine fails, keep the original operands so that a later read of the key returns the error.
		if combined, err := m.merger.Combine(op.key, operands); err == nil {
			operands = [][]byte{combined}
		}
	}
	return memRow{key: op.key, base: row.base, operands: operands}
}

func deleteSpan(tree *btree.BTreeG[memRow], span kv.Span) {
	var rows []memRow
	ascendSpan(tree, span, func(row memRow) bool {
		rows = append(rows, row)
		return true
	})
	for _, row := range rows {
		tree.Delete(row)
	}
}
