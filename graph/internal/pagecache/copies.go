package pagecache

import (
	"math/rand/v2"
	"sync/atomic"

	"github.com/lianadb/liana/graph"
)

// This file stores the counts of the slots that the node does not replicate. They are copies, which package countcopy
// keeps fresh. They use the same tables as other counts, but the version range 0, which no replica gets. The writers of
// one vertex's copy must exclude each other.

// A Count is one count of a vertex.
type Count struct {
	Key   Key
	Value uint64
}

// NoVersion is the version of a reader that must find no counts.
const NoVersion = ^Version(0)

// CopyVersion returns the version with which a reader sees the copies of a slot. It hides a record that is being
// replaced, so the counts that a reader gets of one vertex come from one call of StoreCopy.
func (c *Cache) CopyVersion(slot graph.Slot) Version { return Version(c.slots[slot].copied.Load()) }

// holdsCopies reports whether t exists and has copies.
func (t *countsTable) holdsCopies() bool { return t != nil && SameRange(Version(t.version.Load()), 0) }

// findCopy returns the table of a field and the record of v in it. The record is nil unless it is a copy.
func (f field) findCopy(v graph.Vertex) (*countsTable, vertexRecord) {
	t := f.table(graph.SlotOf(v))
	if !t.holdsCopies() {
		return nil, vertexRecord{}
	}
	return t, t.find(v)
}

// HasCopy reports whether any count of a vertex has a copy.
func (c *Cache) HasCopy(v graph.Vertex) bool {
	for _, f := range c.allFields() {
		if f.index > 0 || vertexTypeOf(f.kind) != v.Type {
			continue
		}
		if _, found := f.findCopy(v); found.record != nil {
			return true
		}
	}
	return false
}

// PeekCopy returns the copy of a count, which may be UnknownCount. It does not count as a read.
func (c *Cache) PeekCopy(key Key) (n uint64, isSet bool) {
	f := c.findField(key.kind)
	t, found := f.findCopy(key.vertex())
	if found.record == nil || f.index >= int(t.fields) || found.record.code(f.index) == codeUnset {
		return UnknownCount, false
	}
	return t.count(found, f.index), true
}

// StoreCopy replaces all copied counts of a vertex. It returns false and does nothing if the vertex is new, and there
// are maxCopies or the memory is full. A full cache thus does not evict a copy for each one that it gets.
func (c *Cache) StoreCopy(v graph.Vertex, counts []Count, maxCopies int64) bool {
	slot := graph.SlotOf(v)
	s := &c.slots[slot]
	if !c.HasCopy(v) {
		// The copy is counted before it exists, because other slots compete for the last one.
		defer c.copies.Add(-1)
		if c.copies.Add(1) > maxCopies || c.copiesLackRoom() {
			return false
		}
	}

	for _, count := range counts {
		c.addField(count.Key.kind)
	}

	s.mu.Lock()
	version := c.CopyVersion(slot) + 1
	c.dropOtherRanges(slot, version)
	c.clearCopy(v, version)
	for _, count := range counts {
		c.setCopy(v, count, version)
	}
	s.copied.Store(uint64(version))
	hasGrown := c.measure(slot)
	s.mu.Unlock()

	if hasGrown {
		c.trimCounts(counts[0].Key)
	}
	return true
}

// copiesLackRoom reports whether the counts are nearly full, and the slots with copies have nearly their fair share.
// Below that, new copies evict mostly the counts that replicas have scanned.
func (c *Cache) copiesLackRoom() bool {
	fairShare := c.perUsedSlot(c.countBytes.Load()) * c.copySlots.Load()
	return c.countsExceed(c.countLimit()/16*15) && c.copyBytes.Load() > fairShare/8*7
}

// clearCopy unsets all counts of a vertex. It requires the lock of the slot.
func (c *Cache) clearCopy(v graph.Vertex, version Version) {
	for _, f := range c.allFields() {
		if vertexTypeOf(f.kind) != v.Type {
			continue
		}
		if t, found := f.findCopy(v); found.record != nil && f.index < int(t.fields) {
			t.advance(version, false)
			found.record.setCode(f.index, codeUnset)
		}
	}
}

// setCopy stores one count of a vertex. It requires the lock of the slot.
func (c *Cache) setCopy(v graph.Vertex, count Count, version Version) {
	f := c.findField(count.Key.kind)
	place := &f.group[graph.SlotOf(v)]
	t := place.Load()
	switch {
	case t == nil:
		t = newCountsTable(c.seed, len(c.kindsOf(f.group)), 0, 0)
	case f.index >= int(t.fields):
		t = t.widened(len(c.kindsOf(f.group)))
	}

	isNew := t.find(v).record == nil
	t.advance(version, false)
	t = t.set(v, f.index, count.Value)
	if isNew {
		t.find(v).record[0].Or(recentFlag) // A read has just asked for it.
	}
	place.Store(t)
}

// UpdateCopy changes one count if it has a copy. That is a single store, so it needs no new version.
func (c *Cache) UpdateCopy(key Key, n uint64) {
	if _, isSet := c.PeekCopy(key); !isSet {
		return
	}

	f := c.findField(key.kind)
	c.change(f.group, key, func(t *countsTable) *countsTable {
		if _, isSet := c.PeekCopy(key); !isSet { // An eviction may have come between.
			return t
		}
		return t.set(key.vertex(), f.index, n)
	})
}

// DropCopies removes the copies of a slot.
func (c *Cache) DropCopies(slot graph.Slot) {
	c.replaceCopies(slot, func(*countsTable) *countsTable { return nil })
}

// SweepCopies evicts about 1/oneIn of the copies that nobody has read since the previous eviction.
func (c *Cache) SweepCopies(oneIn int) {
	for slot := range graph.Slot(graph.NumSlots) {
		c.replaceCopies(slot, func(t *countsTable) *countsTable { return t.evicted(oneIn) })
	}
}

func (c *Cache) replaceCopies(slot graph.Slot, next func(*countsTable) *countsTable) {
	s := &c.slots[slot]
	s.mu.Lock()
	defer s.mu.Unlock()

	c.tablesOf(slot, func(place *atomic.Pointer[countsTable], t *countsTable) {
		if t.holdsCopies() {
			place.Store(next(t))
		}
	})
	c.measure(slot)
}

// CopySize returns the number of copied records, and their memory in bytes. A vertex has a record for every maxFields
// kinds of counts.
func (c *Cache) CopySize() (copies, bytes int64) { return c.copies.Load(), c.copyBytes.Load() }

// AppendUsedIDs appends up to limit vertices of a slot and a type, from a random place on. They have copies, or their
// counts were read recently. An ID can appear more than once.
func (c *Cache) AppendUsedIDs(ids []uint64, slot graph.Slot, vertexType graph.VertexType, limit int) []uint64 {
	limit += len(ids)
	for _, f := range c.allFields() {
		t := f.table(slot)
		if t == nil || f.index > 0 || vertexTypeOf(f.kind) != vertexType {
			continue
		}

		// A scan adds records that nobody reads.
		flag := uint64(recentFlag)
		if t.holdsCopies() {
			flag = occupiedFlag
		}

		first := rand.IntN(int(t.capacity))
		for n := 0; n < int(t.capacity) && len(ids) < limit; n++ {
			if word := t.words[(first+n)%int(t.capacity)*int(t.width)].Load(); word&flag != 0 {
				hash := uint64(slot)<<(64-tagShift) | word>>tagShift
				ids = append(ids, graph.VertexWithHash(vertexType, hash).ID)
			}
		}
	}
	return ids
}
