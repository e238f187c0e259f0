package pagecache

import (
	"encoding/binary"
	"slices"
)

// A timeline compares the newest edges of thousands of lists. The record of a head page can therefore hold the time of
// its list's newest edge, so that a reader needs neither to copy nor to decode the page.
//
// The time needs no invalidation, because every change of a list replaces or evicts the record of its head. It also
// needs no memory, because it takes the place of Key.page, which is 0 for every head.

// SetNewest records the time of the newest edge that a list has in the snapshot with the given version. It does
// nothing unless the head page of that snapshot is cached.
func (c *Cache) SetNewest(head Key, time int64, version Version) {
	p, hash := c.lockPartition(head)
	defer p.mu.Unlock()

	addr, ok := p.queue.index.get(hash)
	if !ok {
		return
	}
	if r := p.queue.record(addr); r.key() == head && Visible(r.version(), version) {
		binary.LittleEndian.PutUint64(r[pageAt:], uint64(time))
		r[flagsAt] |= newestFlag
	}
}

// A NewestBatch looks up the times that were passed to SetNewest. The zero value is empty. It is not safe for
// concurrent use.
type NewestBatch struct {
	lookups []newestLookup
	order   []int32 // the indexes of lookups, sorted by partition
}

type newestLookup struct {
	head      Key
	version   Version
	time      int64
	hash      uint32
	addr      address
	partition uint8
	found     bool // each step of the lookup has succeeded so far
}

// Reset removes all lookups.
func (b *NewestBatch) Reset() { b.lookups = b.lookups[:0] }

// Add adds a lookup for a reader whose snapshot has the given version.
func (b *NewestBatch) Add(head Key, version Version) {
	b.lookups = append(b.lookups, newestLookup{head: head, version: version})
}

// Result returns what Read has found for the lookup with the given index.
func (b *NewestBatch) Result(i int) (time int64, known bool) {
	return b.lookups[i].time, b.lookups[i].found
}

// Read performs the lookups. It locks each partition once.
func (b *NewestBatch) Read(c *Cache) {
	var sizes [numPartitions]int
	for i := range b.lookups {
		l := &b.lookups[i]
		partition, hash := c.locate(l.head)
		l.partition, l.hash = uint8(partition), hash
		sizes[partition]++
	}

	var ends [numPartitions]int // of the indexes that each partition has in order so far
	for i := 1; i < numPartitions; i++ {
		ends[i] = ends[i-1] + sizes[i-1]
	}
	b.order = slices.Grow(b.order[:0], len(b.lookups))[:len(b.lookups)]
	for i := range b.lookups {
		end := &ends[b.lookups[i].partition]
		b.order[*end] = int32(i)
		*end++
	}

	for i, size := range sizes {
		if size > 0 {
			b.readPartition(&c.parts[i], b.order[ends[i]-size:ends[i]])
		}
	}
}

// readPartition performs the lookups with the given indexes. Most cells and records are only in main memory. Each is
// therefore first loaded in a short loop, in which the CPU waits for many loads at once.
func (b *NewestBatch) readPartition(p *partition, indexes []int32) {
	p.mu.Lock()
	defer p.mu.Unlock()

	q := &p.queue
	if q.index.used == 0 {
		return
	}

	for _, i := range indexes {
		l := &b.lookups[i]
		l.addr = q.index.home(l.hash).addr
	}
	for _, i := range indexes {
		l := &b.lookups[i]
		l.addr, l.found = q.index.get(l.hash)
	}

	for _, i := range indexes {
		if l := &b.lookups[i]; l.found {
			r := q.record(l.addr)
			l.time = int64(binary.LittleEndian.Uint64(r[pageAt:]))
			l.found = r[flagsAt]&newestFlag != 0
		}
	}
	for _, i := range indexes {
		if l := &b.lookups[i]; l.found {
			r := q.record(l.addr)
			if l.found = r.key() == l.head && Visible(r.version(), l.version); l.found {
				r.setFlags(usedFlag | wasReadFlag)
			}
		}
	}
}
