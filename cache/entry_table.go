package cache

import (
	"fmt"
	"math/bits"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/invariants"
)

// entryTable is a lock-free, set-associative cache of entries with CLOCK eviction. To limit
// contention, a lookup sets an item's reference bit only if the bit is not already set.
type entryTable struct {
	maxBytes int64
	bytes    atomic.Int64
	hand     atomic.Uint64 // eviction cursor into cells (the hand of the CLOCK algorithm)
	cells    []atomic.Pointer[tableItem]
	// tags[i] is part of the hash of the key in cells[i], so that a lookup need not fetch the other items
	// of a bucket from memory. A wrong tag causes only a miss.
	tags []atomic.Uint32
}

type tableItem struct {
	key        Key
	entry      Entry
	storedAt   time.Time
	size       int64
	referenced atomic.Bool // set by get and cleared by evict, so that recently read items survive
	// A short counts entry is stored in the item, which saves two allocations and two CPU cache misses.
	countsBytes [36]byte
	counts      Counts
}

const (
	tableWays         = 4   // cells per bucket
	typicalEntryBytes = 256 // used to size the table
)

func newEntryTable(maxBytes uint64) *entryTable {
	cells := uint64(1) << bits.Len64(min(maxBytes/typicalEntryBytes, 1<<20)|tableWays)
	return &entryTable{
		maxBytes: int64(min(maxBytes, 1<<62)),
		cells:    make([]atomic.Pointer[tableItem], cells),
		tags:     make([]atomic.Uint32, cells),
	}
}

// bucket returns the index of the first cell that may hold k, and the tag of k.
func (c *entryTable) bucket(k *Key) (first int, tag uint32) {
	hash := k.hash()
	return int(hash & uint64(len(c.cells)-tableWays)), uint32(hash >> 32)
}

// get returns the item for k, or nil.
func (c *entryTable) get(k *Key) *tableItem {
	first, tag := c.bucket(k)
	for i := first; i < first+tableWays; i++ {
		if c.tags[i].Load() != tag {
			continue
		}
		if item := c.cells[i].Load(); item != nil && item.key == *k {
			if !item.referenced.Load() {
				item.referenced.Store(true)
			}
			return item
		}
	}
	return nil
}

// put stores an entry. It prefers the cell that already holds k, then a free cell, then one that
// was not read recently. If concurrent puts choose the same cell, only one takes effect.
func (c *entryTable) put(k Key, e Entry, now time.Time) {
	first, tag := c.bucket(&k)
	bucket := c.cells[first : first+tableWays]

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

	best := 0
	old := bucket[0].Load()
	for i := range bucket {
		if item := bucket[i].Load(); rank(item) < rank(old) {
			best = i
			old = item
		}
	}

	if invariants.Slow && old != nil && old.key == k && old.entry.At == e.At {
		if err := old.entry.Verify(&e); err != nil {
			panic(fmt.Sprintf("bug: two entries for the %v have position %v but differ: %v", k, e.At, err))
		}
	}

	c.swap(&bucket[best], old, newTableItem(k, e, now))
	c.tags[first+best].Store(tag)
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

// evict removes items that were not read recently until the table is within its size limit.
func (c *entryTable) evict() {
	for c.bytes.Load() > c.maxBytes {
		cell := &c.cells[c.hand.Add(1)%uint64(len(c.cells))]
		if item := cell.Load(); item != nil && !item.referenced.Swap(false) {
			c.swap(cell, item, nil)
		}
	}
}

func (c *entryTable) deleteVertex(v graph.Vertex) {
	for i := range c.cells {
		if item := c.cells[i].Load(); item != nil && item.key.Vertex == v {
			c.swap(&c.cells[i], item, nil)
		}
	}
}

// newTableItem copies the bytes of e. Entries may point into one large reply buffer, which a single
// cached entry would otherwise keep alive.
func newTableItem(k Key, e Entry, now time.Time) *tableItem {
	item := &tableItem{key: k, entry: e, storedAt: now, size: int64(e.size())}
	switch {
	case e.Counts != nil:
		item.counts.Bytes = append(item.countsBytes[:0], e.Counts.Bytes...)
		item.entry.Counts = &item.counts
	case e.Bitmap != nil:
		item.entry.Bitmap = &Bitmap{slices.Clone(e.Bitmap.Bits)}
	}
	return item
}

// readCounter estimates recent reads per key in a fixed-size hash table. Each cell counts one key.
// Reading a different key that hashes to the same cell decrements the count, and that key takes
// over the cell when the count reaches zero.
type readCounter [1 << 17]atomic.Uint64

const readCountBits = 8 // a cell holds the count in its low bits and the key's hash in the rest

// add records a read of k and returns the approximate number of recent reads of k.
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
