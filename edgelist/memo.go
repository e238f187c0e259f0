package edgelist

import (
	"bytes"
	"encoding/binary"
	"slices"
)

// A head page has a memo, in which readers keep results that they have computed from the whole list. A list is read
// far more often than it changes, so its most used labels or its newest edges then cost one lookup.
//
// A memo needs no invalidation. Every change of a list replaces its head, and the new head starts with an empty
// memo. A memo is never stored. It is an immutable sequence of entries, which a reader replaces as a whole:
//
//	entry := key length [2] | value length [2] | key | value

const (
	// SmallListBytes is the size up to which a packed list has no memo. Such a list has so few edges that a cache
	// should keep it in encoded form; see Encoder.
	SmallListBytes = 600

	// A memo may take 1/memoFraction of the size of its head. If a result does not fit, reading the whole head
	// therefore costs only a constant multiple of the result's size.
	memoFraction = 8
	// treeMemoBytes is the additional room in the head of a tree, which is small compared with its list.
	treeMemoBytes = 1 << 10
	// maxMemoBytes keeps the lengths of an entry within their fields.
	maxMemoBytes = 1 << 16

	memoHeaderBytes = 4
)

// memoLimit returns the number of bytes that the memo of p may take.
func (p *Page) memoLimit() int {
	size := p.sizeBound()
	switch {
	case p.kind == kindTree:
		return min(size/memoFraction+treeMemoBytes, maxMemoBytes)
	case p.kind == kindPacked && size > SmallListBytes:
		return min(size/memoFraction, maxMemoBytes)
	}
	return 0
}

func (p *Page) memoEntries() []byte {
	if entries := p.memo.Load(); entries != nil {
		return *entries
	}
	return nil
}

// Memoized returns the value that a reader has passed to Memoize with key since the list last changed. The caller
// must not modify it.
func (l *List) Memoized(key []byte) (value []byte, ok bool) {
	for entries := l.head.memoEntries(); len(entries) > 0; {
		keyEnd := memoHeaderBytes + int(binary.LittleEndian.Uint16(entries))
		end := keyEnd + int(binary.LittleEndian.Uint16(entries[2:]))
		if bytes.Equal(entries[memoHeaderBytes:keyEnd], key) {
			return entries[keyEnd:end:end], true
		}
		entries = entries[end:]
	}
	return nil, false
}

// Memoize offers a copy of value to all readers that get the same head page from their Source. The value must depend
// only on key and the list's edges. It may be dropped at any time. The empty key is reserved for First.
//
// l must be a result of Open. The head of a Writer changes in place, so it would keep outdated values.
func (l *List) Memoize(key, value []byte) {
	size := memoHeaderBytes + len(key) + len(value)
	limit := l.head.memoLimit()
	if size > limit {
		return
	}

	// A full memo starts again, so that results that nobody reads any more cannot keep out new ones.
	others := l.head.memoEntries()
	if len(others)+size > limit {
		others = nil
	}

	var header [memoHeaderBytes]byte
	binary.LittleEndian.PutUint16(header[:], uint16(len(key)))
	binary.LittleEndian.PutUint16(header[2:], uint16(len(value)))
	l.head.memo.Store(new(slices.Concat(others, header[:], key, value)))
}
