package pagecache

import (
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/graph"
)

const (
	// minSlotBytes is the size of a slot that holds a small table. Evictions cannot make a slot in use much smaller.
	minSlotBytes = 512
	// maxVictims limits the slots from which one change evicts. Later changes continue, if the limit has fallen by
	// more.
	maxVictims = 8
)

// slotCounts serializes the writers of a slot's tables.
type slotCounts struct {
	mu   sync.Mutex
	size atomic.Int64 // bytes; changed only with mu held
	// changed is the Version of the last change to any count or row of the slot, even one that is not cached.
	changed atomic.Uint64

	copied            atomic.Uint64 // see CopyVersion
	copies, copyBytes int64
}

// change calls f with the lock of key's slot held. f receives the group's table for that slot, or nil, and returns
// the table that replaces it. change then enforces the memory limits.
func (c *Cache) change(group *countsGroup, key Key, f func(*countsTable) *countsTable) {
	slot := key.slot()
	s := &c.slots[slot]
	s.mu.Lock()
	old := group[slot].Load()
	t := f(old)
	if t != old {
		group[slot].Store(t)
		if t != nil {
			c.dropOtherRanges(slot, Version(t.version.Load()))
		}
		c.measure(slot)
	}
	s.mu.Unlock()

	if t != old || c.countsExceed(c.countLimit()) {
		c.trimCounts(key)
	}
}

// tablesOf calls f with each table of a slot, and with the pointer through which f may replace it. It requires the lock
// of the slot.
func (c *Cache) tablesOf(slot graph.Slot, f func(place *atomic.Pointer[countsTable], t *countsTable)) {
	for _, field := range c.allFields() {
		if t := field.table(slot); t != nil && field.index == 0 { // The first field stands for its group.
			f(&field.group[slot], t)
		}
	}
}

// dropOtherRanges removes the tables of a slot that are not in the range of the given version.
func (c *Cache) dropOtherRanges(slot graph.Slot, version Version) {
	c.tablesOf(slot, func(place *atomic.Pointer[countsTable], t *countsTable) {
		if !SameRange(Version(t.version.Load()), version) {
			place.Store(nil)
		}
	})
}

// measure accounts for the tables of a slot after they have changed. It requires the lock of the slot.
func (c *Cache) measure(slot graph.Slot) (hasGrown bool) {
	var size, copies, copyBytes int64
	c.tablesOf(slot, func(_ *atomic.Pointer[countsTable], t *countsTable) {
		size += int64(t.bytes())
		if t.holdsCopies() {
			copies += int64(t.used)
			copyBytes += int64(t.bytes())
		}
	})

	// Most calls change nothing, and must not write the counters that all slots share.
	s := &c.slots[slot]
	old := s.size.Swap(size)
	addNonzero(&c.countBytes, size-old)
	addNonzero(&c.usedSlots, min(size, 1)-min(old, 1))
	addNonzero(&c.copies, copies-s.copies)
	addNonzero(&c.copyBytes, copyBytes-s.copyBytes)
	addNonzero(&c.copySlots, min(copyBytes, 1)-min(s.copyBytes, 1))
	s.copies, s.copyBytes = copies, copyBytes
	return size > old
}

func addNonzero(counter *atomic.Int64, delta int64) {
	if delta != 0 {
		counter.Add(delta)
	}
}

// countLimit returns the bytes that all counts may use. Lent memory comes from the pages first, because
// a count saves a lookup with a small fraction of a page's memory.
func (c *Cache) countLimit() int64 { return int64(min(c.limit/3*2, (c.limit-int(c.lent.Load()))/5*4)) }

// countsExceed reports whether the counts have more than the given bytes, and could shrink.
func (c *Cache) countsExceed(bytes int64) bool {
	return c.countBytes.Load() > max(bytes, c.usedSlots.Load()*minSlotBytes)
}

// perUsedSlot divides bytes among the slots that have counts. On a node with some of the shards, those may be few.
func (c *Cache) perUsedSlot(bytes int64) int64 { return bytes / max(c.usedSlots.Load(), 1) }

// trimCounts enforces the limit of the counts, and then that of one partition of the pages.
//
// A slot has no share of its own. Once the counts are full, the slots of at least the average size give up records in
// turn, so small slots keep all of theirs.
func (c *Cache) trimCounts(partition Key) {
	for victims, tries := 0, 0; victims < maxVictims && tries < graph.NumSlots; tries++ {
		if !c.countsExceed(c.countLimit()) {
			break
		}

		slot := graph.Slot(c.hand.Add(1) % graph.NumSlots)
		if c.slots[slot].size.Load() >= c.perUsedSlot(c.countBytes.Load()) {
			c.shrinkSlot(slot)
			victims++
		}
	}

	p, _ := c.lockPartition(partition)
	defer p.mu.Unlock()
	p.trim(c.partitionLimit())
}

// shrinkSlot frees at least an eighth of a slot's memory. An eviction copies a table, so it must not free too little.
func (c *Cache) shrinkSlot(slot graph.Slot) {
	s := &c.slots[slot]
	s.mu.Lock()
	defer s.mu.Unlock()

	for target := s.size.Load() * 7 / 8; s.size.Load() > target; c.measure(slot) {
		var largest *atomic.Pointer[countsTable]
		c.tablesOf(slot, func(place *atomic.Pointer[countsTable], t *countsTable) {
			if largest == nil || t.bytes() > largest.Load().bytes() {
				largest = place
			}
		})
		largest.Store(largest.Load().evicted(2))
	}
}

// DropCounts frees the counts of a range of slots, so that other slots can use the memory.
func (c *Cache) DropCounts(first, last graph.Slot) {
	for slot := first; slot <= last; slot++ {
		s := &c.slots[slot]
		s.mu.Lock()
		c.tablesOf(slot, func(place *atomic.Pointer[countsTable], _ *countsTable) { place.Store(nil) })
		c.measure(slot)
		s.mu.Unlock()
	}
}
