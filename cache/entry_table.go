package cache

import (
	"math/bits"
	"slices"
	"sync/atomic"
	"time"
)

// entryTable are entries in memory, in a table in which each key has a few places. Reading one
// takes no lock and writes nothing shared but, now and then, that it was used.
type entryTable struct {
	maxBytes int64 // bytes
	bytes    atomic.Int64
	hand     atomic.Uint64 // how far the search for copies to let go has come
	cells    []atomic.Pointer[tableItem]
}

// tableItem is one copy.
type tableItem struct {
	key        Key
	entry      Entry
	storedAt   time.Time
	size       int64
	referenced atomic.Bool // since the hand came by
}

const (
	tableWays         = 4   // of a key
	typicalEntryBytes = 256 // bytes of a copy, for the size of the table
)

func newEntryTable(maxBytes uint64) *entryTable {
	cells := uint64(1) << bits.Len64(min(maxBytes/typicalEntryBytes, 1<<20)|tableWays)
	return &entryTable{maxBytes: int64(min(maxBytes, 1<<62)), cells: make([]atomic.Pointer[tableItem], cells)}
}

func (c *entryTable) bucket(k *Key) []atomic.Pointer[tableItem] {
	first := k.hash() % uint64(len(c.cells)) / tableWays * tableWays
	return c.cells[first : first+tableWays]
}

// get returns the copy of a key; nil: there is none.
func (c *entryTable) get(k *Key) *tableItem {
	bucket := c.bucket(k)
	for i := range bucket {
		if item := bucket[i].Load(); item != nil && item.key == *k {
			if !item.referenced.Load() {
				item.referenced.Store(true)
			}
			return item
		}
	}
	return nil
}

// put keeps a copy, in the place of an older one, in a free one, or of one that was not used
// lately. Where others do the same at the same moment one of them wins.
func (c *entryTable) put(k Key, e Entry, now time.Time) {
	newItem := &tableItem{key: k, entry: e.detach(), storedAt: now, size: int64(e.size())}
	bucket := c.bucket(&k)
	rank := func(item *tableItem) int {
		switch {
		case item == nil:
			return 1
		case item.key == k:
			return 0
		case !item.referenced.Load():
			return 2
		}
		return 3
	}
	best, old := 0, bucket[0].Load()
	for i := range bucket {
		if item := bucket[i].Load(); rank(item) < rank(old) {
			best, old = i, item
		}
	}
	c.swap(&bucket[best], old, newItem)
	c.evict()
}

func (c *entryTable) swap(cell *atomic.Pointer[tableItem], old, newItem *tableItem) {
	if !cell.CompareAndSwap(old, newItem) {
		return
	}
	if old != nil {
		c.bytes.Add(-old.size)
	}
	if newItem != nil {
		c.bytes.Add(newItem.size)
	}
}

// evict lets copies go until the rest fits: the hand goes round the table and takes those
// that were not used since it came by.
func (c *entryTable) evict() {
	for c.bytes.Load() > c.maxBytes {
		cell := &c.cells[c.hand.Add(1)%uint64(len(c.cells))]
		if item := cell.Load(); item != nil && !item.referenced.Swap(false) {
			c.swap(cell, item, nil)
		}
	}
}

// deleteVertex forgets the copies of a vertex.
func (c *entryTable) deleteVertex(v Vertex) {
	for i := range c.cells {
		if item := c.cells[i].Load(); item != nil && item.key.Vertex == v {
			c.swap(&c.cells[i], item, nil)
		}
	}
}

// detach returns the entry in memory of its own: tiers may give many in one piece, which each of
// them would hold.
func (e Entry) detach() Entry {
	switch {
	case e.Row != nil:
		e.Row = &Row{slices.Clone(e.Row.Bytes)}
	case e.Chunk != nil:
		e.Chunk = &Chunk{slices.Clone(e.Chunk.Bits)}
	}
	return e
}

// readCounter counts how often keys were looked for lately, by their hashes, in fixed memory: a key
// takes the place of another once it was looked for as often.
type readCounter [1 << 14]atomic.Uint64

const readCountBits = 8 // of a place, for the number; the others tell whose it is

// add counts one more, and returns how many there were.
func (r *readCounter) add(k *Key) uint64 {
	const maxCount = 1<<readCountBits - 1
	hash := k.hash()
	cell := &r[hash>>readCountBits%uint64(len(r))]
	old := cell.Load()
	n := old & maxCount
	switch {
	case old&^maxCount == hash&^maxCount:
		n = min(n+1, maxCount)
	case n > 1:
		cell.CompareAndSwap(old, old-1)
		return 1
	default:
		n = 1
	}
	cell.CompareAndSwap(old, hash&^maxCount|n)
	return n
}
