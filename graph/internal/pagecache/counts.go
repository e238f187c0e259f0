package pagecache

import (
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// slotCounts serializes the writers of a slot's tables.
type slotCounts struct {
	mu   sync.Mutex
	size int // bytes
}

const minSlotBytes = 512

// change calls f with the lock of key's slot held. f receives the group's table for that slot, or nil, and returns
// the table that replaces it. change then enforces the memory limits. It does nothing if group is nil.
func (c *Cache) change(group *countsGroup, key Key, f func(*countsTable) *countsTable) {
	if group == nil {
		return
	}

	slot := key.slot()
	s := &c.slots[slot]
	growth := 0
	s.mu.Lock()
	old := group[slot].Load()
	if t := f(old); t != old || s.size > c.slotLimit() {
		group[slot].Store(t)
		size := c.trimSlot(slot, t)
		growth = size - s.size
		s.size = size
	}
	s.mu.Unlock()

	if growth != 0 {
		c.countBytes.Add(int64(growth))
		p, _ := c.lockPartition(key)
		p.trim(c.partitionLimit())
		p.mu.Unlock()
	}
}

// trimSlot evicts records until a slot is within its limit, and returns its size. If current is not
// nil, trimSlot also removes the tables of other version ranges.
func (c *Cache) trimSlot(slot graph.Slot, current *countsTable) int {
	for {
		var largest *atomic.Pointer[countsTable]
		size := 0
		for _, f := range c.allFields() {
			switch t := f.table(slot); {
			case t == nil || f.index > 0: // The first field stands for its group.
			case current != nil && !SameRange(Version(t.version.Load()), Version(current.version.Load())):
				f.group[slot].Store(nil)
			default:
				size += t.bytes()
				if largest == nil || t.bytes() > largest.Load().bytes() {
					largest = &f.group[slot]
				}
			}
		}

		switch {
		case size <= c.slotLimit():
			return size
		case largest.Load().used == 0:
			largest.Store(nil)
		default:
			largest.Store(largest.Load().evicted())
		}
	}
}

// isAbsent reports whether a scan has shown that a head page does not exist. A cached count of 0 is
// not enough to show this, because a list keeps its head page when it becomes empty.
func (c *Cache) isAbsent(head Key, version Version) bool {
	f := c.findField(head.kind)
	t := f.table(head.slot())
	if t == nil || f.index >= int(t.fields) {
		return false
	}

	found := t.find(head.vertex())
	return found.scanned && found.record.code(f.index) == codeUnset && t.visible(version)
}

// FillCount is like Fill, but caches only a count. If the result is not nil, the caller should run that scan.
func (c *Cache) FillCount(key Key, n uint64, version Version, latest *atomic.Uint64) (scan *Scan) {
	// The field must be added before latest is checked. A concurrent writer then either finds the field or
	// has already made the count outdated.
	f := c.addField(key.kind)
	affordable := c.payForScans()

	c.change(f.group, key, func(t *countsTable) *countsTable {
		if Version(latest.Load()) != version {
			return t
		}

		switch {
		case !t.visible(version):
			t = newCountsTable(c.seed, len(c.kindsOf(f.group)), 0, 0)
			t.scansLeft = c.scanLimit()
		case f.index >= int(t.fields):
			t = t.widened(len(c.kindsOf(f.group)))
			t.scansLeft = c.scanLimit()
		}
		t.advance(version)
		t = t.set(key.vertex(), f.index, n)

		if from := t.scanned.Load(); affordable && key.id >= from && t.scansLeft > 0 {
			t.scansLeft--
			scan = &Scan{
				Like:  key.vertex(),
				From:  from,
				group: f.group,
				kinds: c.kindsOf(f.group)[:t.fields],
			}
		}
		return t
	})
	return scan
}

// replaceCount updates the cached count after a head page was written.
func (c *Cache) replaceCount(head Key, page *edgelist.Page, version Version) {
	n, ok := edgelist.CountFromHead(page)
	if !ok {
		n = UnknownCount
	}
	c.SetCount(head, n, version)
}

// SetCount records a count that the state machine wrote at the given version. It skips a vertex that
// is neither cached nor in the scanned range, so writes to lists that nobody counts stay cheap.
func (c *Cache) SetCount(key Key, n uint64, version Version) {
	c.updateCount(key, version, func(t *countsTable, field int) (uint64, bool) {
		return n, t.covers(key.vertex(), field)
	})
}

// addToCount adds to a count if it is cached.
func (c *Cache) addToCount(key Key, n uint64, version Version) {
	c.updateCount(key, version, func(t *countsTable, field int) (uint64, bool) {
		old := t.count(t.find(key.vertex()), field)
		return old + n, old != UnknownCount
	})
}

// updateCount stores the result of count if it is ok. It discards a table of another version range instead.
func (c *Cache) updateCount(key Key, version Version, count func(t *countsTable, field int) (n uint64, ok bool)) {
	f := c.findField(key.kind)
	c.change(f.group, key, func(t *countsTable) *countsTable {
		if t == nil || !SameRange(Version(t.version.Load()), version) {
			return nil
		}

		n, ok := count(t, f.index)
		if !ok {
			return t
		}

		t.advance(version)
		return t.set(key.vertex(), f.index, n)
	})
}

// SetMetrics calls SetCount for each metric of v that has been read. count returns the new count of a metric.
func (c *Cache) SetMetrics(v graph.Vertex, version Version, count func(graph.Metric) uint64) {
	for _, f := range c.allFields() {
		if metric, ok := metricOf(f.kind); ok && vertexTypeOf(f.kind) == v.Type {
			c.SetCount(MetricKey(v, metric), count(metric), version)
		}
	}
}

// dropCount records that a head page has changed in an unknown way.
func (c *Cache) dropCount(head Key) {
	f := c.findField(head.kind)
	c.change(f.group, head, func(t *countsTable) *countsTable {
		if t == nil || !t.covers(head.vertex(), f.index) {
			return t
		}
		return t.set(head.vertex(), f.index, UnknownCount)
	})
}
