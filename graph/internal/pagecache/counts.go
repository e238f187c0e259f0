package pagecache

import (
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// countKind holds the tables of one kind of count, such as the numbers of likes of notes. Cache.kinds
// links the kinds that have been read, which the schema limits.
type countKind struct {
	kind   uint64 // see Key
	next   *countKind
	tables *[graph.NumSlots]atomic.Pointer[countTable]
}

// slotCounts serializes the writers of a slot's tables.
type slotCounts struct {
	mu   sync.Mutex
	size int // bytes
	hits atomic.Uint64
}

// ScanRows is the approximate number of stored rows that one scan for FillScan should read.
const ScanRows = 128

const (
	minSlotBytes = 512
	// maxRowsPerCell limits the rows that are scanned for each count that a slot has room for.
	// Without it, scans would read a whole large slot to find a few lists of a rare kind.
	maxRowsPerCell = 8
	// scanBytesPerMiss limits the stored bytes that scans read, on average, for each count that was not cached.
	// A scan of short lists costs about as much as a lookup, but one of long lists reads a block for each row.
	// Without the limit, a feed page would read thousands of blocks after a restart of a large store.
	scanBytesPerMiss = 8 << 10
	// scanBytesPerBusyMiss applies while other misses are in progress. It is not 0, because a node that stays
	// saturated would then take many times as long to fill its cache.
	scanBytesPerBusyMiss = scanBytesPerMiss / 8
)

// findKind returns the tables of a kind, or nil if no such count was ever cached.
func (c *Cache) findKind(kind uint64) *countKind {
	k := c.kinds.Load()
	for k != nil && k.kind != kind {
		k = k.next
	}
	return k
}

// table returns the table for the count of a key, or nil.
func (c *Cache) table(key Key) *countTable {
	if k := c.findKind(key.kind); k != nil {
		return k.tables[key.slot()].Load()
	}
	return nil
}

// change calls f with the lock of key's slot held. f receives the table for key, or nil, and returns the
// table that replaces it. change then enforces the memory limits. It does nothing if key's kind is unknown.
func (c *Cache) change(key Key, f func(*countTable) *countTable) {
	k, slot := c.findKind(key.kind), key.slot()
	if k == nil {
		return
	}
	s, growth := &c.slots[slot], 0
	s.mu.Lock()
	old := k.tables[slot].Load()
	if t := f(old); t != old || s.size > c.slotLimit() {
		k.tables[slot].Store(t)
		size := c.trimSlot(slot, t)
		growth, s.size = size-s.size, size
	}
	s.mu.Unlock()
	if growth != 0 {
		c.countBytes.Add(int64(growth))
		p, _ := c.lockPartition(key)
		p.trim(c.partitionLimit())
		p.mu.Unlock()
	}
}

// trimSlot evicts counts until a slot is within its limit, and returns its size. If current is not
// nil, trimSlot also removes the tables of other version ranges.
func (c *Cache) trimSlot(slot graph.Slot, current *countTable) int {
	for {
		var largest *atomic.Pointer[countTable]
		size := 0
		for k := c.kinds.Load(); k != nil; k = k.next {
			switch t := k.tables[slot].Load(); {
			case t == nil:
			case current != nil && !SameRange(Version(t.version.Load()), Version(current.version.Load())):
				k.tables[slot].Store(nil)
			default:
				size += t.bytes()
				if largest == nil || t.used > largest.Load().used {
					largest = &k.tables[slot]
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
	t := c.table(head)
	return t != nil && head.id < t.scanned.Load() && !t.contains(head.vertex()) && t.visible(version)
}

// FillCount is like Fill, but caches only the length of a list. If scan is true, the caller should
// read ahead and pass the result to FillScan. The scan starts at the vertex ID from, and covers the
// lists that have the same slot, vertex type, edge type and direction as head.
func (c *Cache) FillCount(head Key, n uint64, version Version, latest *atomic.Uint64) (from uint64, scan bool) {
	// The kind must be added before latest is checked. A concurrent writer then either finds the kind or
	// has already made the count outdated.
	for first := c.kinds.Load(); c.findKind(head.kind) == nil; first = c.kinds.Load() {
		c.kinds.CompareAndSwap(first, &countKind{head.kind, first, new([graph.NumSlots]atomic.Pointer[countTable])})
	}

	payment := int64(scanBytesPerMiss)
	if c.misses.Load() > c.maxIdleMisses {
		payment = scanBytesPerBusyMiss
	}
	affordable := c.scanDebt.Load() <= 0 || c.scanDebt.Add(-payment) <= 0

	c.change(head, func(t *countTable) *countTable {
		if Version(latest.Load()) != version {
			return t
		}
		if !t.visible(version) {
			t = &countTable{seed: c.seed, scansLeft: c.slotLimit() / cellBytes * maxRowsPerCell / ScanRows}
		}
		t.advance(version)
		t = t.set(head.vertex(), n)
		from = t.scanned.Load()
		if affordable && head.id >= from && t.scansLeft > 0 {
			t.scansLeft--
			scan = true
		}
		return t
	})
	return from, scan
}

// BeginMiss records that the caller starts to read a count from the store. The caller must call EndMiss after that
// read and any scan.
func (c *Cache) BeginMiss() { c.misses.Add(1) }

// EndMiss ends a read that BeginMiss has recorded.
func (c *Cache) EndMiss() { c.misses.Add(-1) }

// ChargeScan records the stored bytes that a scan has read. A costly scan delays the next one.
func (c *Cache) ChargeScan(bytes int) { c.scanDebt.Add(int64(bytes)) }

// VertexCount is the length of the list of the vertex with the given ID.
type VertexCount struct{ ID, Count uint64 }

// FillScan caches the result of a scan that FillCount requested. counts must include every stored
// list that has a vertex ID in [from, to) and the same slot, types and direction as head.
func (c *Cache) FillScan(head Key, from, to uint64, counts []VertexCount, version Version, latest *atomic.Uint64) {
	c.change(head, func(t *countTable) *countTable {
		if Version(latest.Load()) != version || !t.visible(version) || t.scanned.Load() != from {
			return t
		}
		t.advance(version)
		for _, vc := range counts {
			t = t.set(graph.Vertex{Type: head.vertex().Type, ID: vc.ID}, vc.Count)
		}
		t.scanned.Store(to)
		return t
	})
}

// replaceCount updates the cached count after a head page was written.
func (c *Cache) replaceCount(head Key, page *edgelist.Page, version Version) {
	n, ok := edgelist.CountFromHead(page)
	if !ok {
		n = UnknownCount
	}
	c.SetCount(head, n, version)
}

// SetCount records a count that the state machine wrote at the given version. It skips a key that
// is neither cached nor in the scanned range, so writes to lists that nobody counts stay cheap.
func (c *Cache) SetCount(head Key, n uint64, version Version) {
	c.updateCount(head, version, func(t *countTable) (uint64, bool) { return n, t.covers(head) })
}

// updateCount stores the result of count if it is ok. It discards a table of another version range instead.
func (c *Cache) updateCount(head Key, version Version, count func(*countTable) (n uint64, ok bool)) {
	c.change(head, func(t *countTable) *countTable {
		if t == nil || !SameRange(Version(t.version.Load()), version) {
			return nil
		}
		n, ok := count(t)
		if !ok {
			return t
		}
		t.advance(version)
		return t.set(head.vertex(), n)
	})
}

// SetMetrics calls SetCount for each metric of v that has been read. count returns the new count of a metric.
func (c *Cache) SetMetrics(v graph.Vertex, version Version, count func(graph.Metric) uint64) {
	for k := c.kinds.Load(); k != nil; k = k.next {
		metric := graph.Metric(k.kind >> 8)
		if key := MetricKey(v, metric); key.kind == k.kind {
			c.SetCount(key, count(metric), version)
		}
	}
}

// dropCount records that a head page has changed in an unknown way.
func (c *Cache) dropCount(head Key) {
	c.change(head, func(t *countTable) *countTable {
		if t == nil || !t.covers(head) {
			return t
		}
		return t.set(head.vertex(), UnknownCount)
	})
}

// covers reports whether t has a count for key, either in a cell or because the key was scanned.
func (t *countTable) covers(key Key) bool {
	return key.id < t.scanned.Load() || t.contains(key.vertex())
}
