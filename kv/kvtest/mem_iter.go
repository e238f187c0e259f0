package kvtest

import (
	"bytes"
	"slices"
	"sync"

	"github.com/google/btree"

	"github.com/lianadb/liana/kv"
)

// memSnapshot reads an immutable clone of the tree.
type memSnapshot struct {
	m      *Mem
	tree   *btree.BTreeG[memRow]
	mu     sync.Mutex // guards closed, and tree while it is cloned
	closed bool
}

func (s *memSnapshot) checkOpen() error {
	if s.closed {
		return kv.ErrClosed
	}
	return s.m.checkOpen()
}

func (s *memSnapshot) Get(dst, key []byte) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.checkOpen(); err != nil {
		return dst, err
	}
	return s.m.find(s.tree, dst, key)
}

func (s *memSnapshot) NewIter(span kv.Span) (kv.Iterator, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	if s.closed || s.m.closed {
		return nil, kv.ErrClosed
	}
	return s.m.newIter(s.tree.Clone(), span), nil
}

func (s *memSnapshot) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return kv.ErrClosed
	}
	s.closed = true
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	delete(s.m.snaps, s)
	return nil
}

// memIter iterates over a clone of the tree. The B-tree has no cursor, so every step is a seek.
type memIter struct {
	m      *Mem
	tree   *btree.BTreeG[memRow]
	span   kv.Span
	row    memRow
	valid  bool
	err    error
	closed bool
}

// newIter returns an iterator that takes ownership of tree. m.mu must be held.
func (m *Mem) newIter(tree *btree.BTreeG[memRow], span kv.Span) *memIter {
	m.iters++
	return &memIter{m: m, tree: tree, span: kv.Span{Lower: slices.Clone(span.Lower), Upper: slices.Clone(span.Upper)}}
}

// ready clears the position and reports whether the iterator is usable. If not, it sets it.err.
func (it *memIter) ready() bool {
	if it.closed {
		it.err = kv.ErrClosed
	} else {
		it.err = it.m.checkOpen()
	}
	it.valid = false
	return it.err == nil
}

// ascend moves to the first row with key > from, or >= from if orEqual is set.
func (it *memIter) ascend(from []byte, orEqual bool) bool {
	if bytes.Compare(from, it.span.Lower) < 0 {
		from = it.span.Lower
		orEqual = true
	}
	it.tree.AscendGreaterOrEqual(memRow{key: from}, func(row memRow) bool {
		if !orEqual && bytes.Equal(row.key, from) {
			return true
		}
		it.setRow(row)
		return false
	})
	return it.valid
}

// setRow positions the iterator at row if row is within the span.
func (it *memIter) setRow(row memRow) {
	it.row = row
	it.valid = bytes.Compare(row.key, it.span.Lower) >= 0 &&
		(it.span.Upper == nil || bytes.Compare(row.key, it.span.Upper) < 0)
}

// descend moves to the last row of the span with key < before.
func (it *memIter) descend(before []byte) bool {
	if it.span.Upper != nil && bytes.Compare(it.span.Upper, before) < 0 {
		before = it.span.Upper
	}
	it.tree.DescendLessOrEqual(memRow{key: before}, func(row memRow) bool {
		if bytes.Equal(row.key, before) {
			return true
		}
		it.setRow(row)
		return false
	})
	return it.valid
}

func (it *memIter) First() bool { return it.ready() && it.ascend(it.span.Lower, true) }

func (it *memIter) Last() bool {
	if !it.ready() {
		return false
	}
	if it.span.Upper != nil {
		return it.descend(it.span.Upper)
	}
	if row, ok := it.tree.Max(); ok {
		it.setRow(row)
	}
	return it.valid
}

func (it *memIter) SeekGE(key []byte) bool { return it.ready() && it.ascend(key, true) }

func (it *memIter) SeekLT(key []byte) bool { return it.ready() && it.descend(key) }

func (it *memIter) Next() bool {
	wasValid := it.valid
	return it.ready() && wasValid && it.ascend(it.row.key, false)
}

func (it *memIter) Prev() bool {
	wasValid := it.valid
	return it.ready() && wasValid && it.descend(it.row.key)
}

func (it *memIter) Key() []byte {
	if !it.valid {
		return nil
	}
	return it.row.key
}

func (it *memIter) Value() ([]byte, error) {
	if !it.valid {
		return nil, it.err
	}
	return it.m.value(it.row)
}

func (it *memIter) Error() error { return it.err }

func (it *memIter) Close() error {
	if it.closed {
		return kv.ErrClosed
	}
	it.closed = true
	it.valid = false
	it.m.mu.Lock()
	defer it.m.mu.Unlock()
	it.m.iters--
	return nil
}
