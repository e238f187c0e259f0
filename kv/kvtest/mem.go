package kvtest

import (
	"bytes"
	"fmt"
	"sync"
	"time"

	"github.com/google/btree"

	"github.com/lianadb/liana/kv"
)

const (
	// memDegree is the degree of the B-tree. The exact value is unimportant.
	memDegree = 16
	// memMaxOperands is how many merge operands a key may accumulate before they are combined into
	// one. The limit makes tests exercise Merger.Combine as well as Merger.Fold.
	memMaxOperands = 24
)

// Mem is an in-memory Store for tests. It is a copy-on-write B-tree whose clones serve as snapshots
// and iterators. It stores merge operands separately from values and applies them on read.
// AfterPowerLoss and AfterKill simulate crashes.
type Mem struct {
	merger *kv.Merger

	mu      sync.RWMutex
	closed  bool
	live    *btree.BTreeG[memRow]
	synced  *btree.BTreeG[memRow] // as of the last kv.Sync commit or Flush
	flushed *btree.BTreeG[memRow] // as of the last Flush
	snaps   map[*memSnapshot]time.Time
	iters   int64
	flushes int64
	bytesIn uint64
}

var _ kv.Store = (*Mem)(nil)

// memRow holds the data of one key. Rows are immutable, so clones of a tree can share them.
type memRow struct {
	key      []byte
	base     []byte   // nil if the key has only operands
	operands [][]byte // oldest first, on top of base
}

func memLess(a, b memRow) bool { return bytes.Compare(a.key, b.key) < 0 }

// NewMem returns an empty store. A nil merger makes every Merge an error.
func NewMem(merger *kv.Merger) *Mem {
	return newMem(merger, btree.NewG(memDegree, memLess))
}

func newMem(merger *kv.Merger, tree *btree.BTreeG[memRow]) *Mem {
	return &Mem{
		merger:  merger,
		live:    tree,
		synced:  tree.Clone(),
		flushed: tree.Clone(),
		snaps:   make(map[*memSnapshot]time.Time),
	}
}

// AfterPowerLoss returns a copy of m in the worst state that a crash could leave: that of the last
// Sync commit or Flush. It may be called after Close.
func (m *Mem) AfterPowerLoss() *Mem {
	m.mu.Lock()
	defer m.mu.Unlock()
	return newMem(m.merger, m.synced.Clone())
}

// AfterKill returns a copy of m in the best state that a crash could leave, with all committed
// batches.
func (m *Mem) AfterKill() *Mem {
	m.mu.Lock()
	defer m.mu.Unlock()
	return newMem(m.merger, m.live.Clone())
}

// value returns row's value with its merge operands applied. The result may share memory with the B-tree.
func (m *Mem) value(row memRow) ([]byte, error) {
	if len(row.operands) == 0 {
		return row.base, nil
	}
	v, err := m.merger.Fold(row.key, row.base, row.operands)
	if err != nil {
		return nil, fmt.Errorf("kv: apply merge operands to key %x: %w", row.key, err)
	}
	return v, nil
}

// find appends the value of key to dst. The caller must prevent concurrent writes to tree.
func (m *Mem) find(tree *btree.BTreeG[memRow], dst, key []byte) ([]byte, error) {
	row, ok := tree.Get(memRow{key: key})
	if !ok {
		return dst, kv.ErrNotFound
	}
	v, err := m.value(row)
	if err != nil {
		return dst, err
	}
	return append(dst, v...), nil
}

// Get implements kv.Reader.
func (m *Mem) Get(dst, key []byte) ([]byte, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.closed {
		return dst, kv.ErrClosed
	}
	return m.find(m.live, dst, key)
}

// GetDurable implements kv.Store. It reads the state as of the last Flush.
func (m *Mem) GetDurable(dst, key []byte) ([]byte, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.closed {
		return dst, kv.ErrClosed
	}
	return m.find(m.flushed, dst, key)
}

// NewIter implements kv.Reader.
func (m *Mem) NewIter(span kv.Span) (kv.Iterator, error) {
	m.mu.Lock() // Clone writes to the tree it clones
	defer m.mu.Unlock()
	if m.closed {
		return nil, kv.ErrClosed
	}
	return m.newIter(m.live.Clone(), span), nil
}

// NewSnapshot implements kv.Store.
func (m *Mem) NewSnapshot() (kv.Snapshot, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return nil, kv.ErrClosed
	}
	s := &memSnapshot{m: m, tree: m.live.Clone()}
	m.snaps[s] = time.Now()
	return s, nil
}

// NewBatch implements kv.Store.
func (m *Mem) NewBatch() kv.Batch { return &memBatch{m: m} }

// Flush implements kv.Store.
func (m *Mem) Flush() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return kv.ErrClosed
	}
	m.flushed = m.live.Clone()
	m.synced = m.live.Clone()
	m.flushes++
	return nil
}

// Compact implements kv.Store. It applies the pending merge operands of the keys in span, as a real
// engine would.
func (m *Mem) Compact(span kv.Span) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return kv.ErrClosed
	}

	var folded []memRow
	ascendSpan(m.live, span, func(row memRow) bool {
		// If applying a row's merge operands fails, leave the row unchanged so that a later read
		// returns the error.
		if v, err := m.value(row); err == nil && len(row.operands) > 0 {
			folded = append(folded, memRow{key: row.key, base: v})
		}
		return true
	})

	for _, row := range folded {
		m.live.ReplaceOrInsert(row)
	}
	return nil
}

// EstimateDiskUsage implements kv.Store. It returns the total size of keys and values.
func (m *Mem) EstimateDiskUsage(span kv.Span) (uint64, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.closed {
		return 0, kv.ErrClosed
	}
	return treeBytes(m.live, span), nil
}

// Stats implements kv.Store. Disk statistics are zero.
func (m *Mem) Stats() kv.Stats {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.closed {
		return kv.Stats{}
	}
	st := kv.Stats{
		MemTableBytes: treeBytes(m.live, kv.Span{}),
		Flushes:       m.flushes,
		BytesIn:       m.bytesIn,
		OpenSnapshots: len(m.snaps),
		OpenIterators: m.iters,
	}
	for _, at := range m.snaps {
		st.OldestSnapshotSecs = max(st.OldestSnapshotSecs, int64(time.Since(at).Seconds()))
	}
	return st
}

// Close implements kv.Store.
func (m *Mem) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return kv.ErrClosed
	}
	m.closed = true
	return nil
}

// checkOpen returns ErrClosed if the store is closed.
func (m *Mem) checkOpen() error {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.closed {
		return kv.ErrClosed
	}
	return nil
}

// ascendSpan calls fn for each row of span in order until fn returns false.
func ascendSpan(tree *btree.BTreeG[memRow], span kv.Span, fn func(memRow) bool) {
	tree.AscendGreaterOrEqual(memRow{key: span.Lower}, func(row memRow) bool {
		if span.Upper != nil && bytes.Compare(row.key, span.Upper) >= 0 {
			return false
		}
		return fn(row)
	})
}

func treeBytes(tree *btree.BTreeG[memRow], span kv.Span) (n uint64) {
	ascendSpan(tree, span, func(row memRow) bool {
		n += uint64(len(row.key) + len(row.base))
		for _, op := range row.operands {
			n += uint64(len(op))
		}
		return true
	})
	return n
}
