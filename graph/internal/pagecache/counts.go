package pagecache

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// slotCounts holds the cached list lengths of one slot. To save memory, it stores one version
// for all of them instead of one for each.
type slotCounts struct {
	mu      sync.Mutex
	version Version // version of the newest count
	tables  []countTable
	size    int // bytes
	hits    uint64
	_       [8]byte // pads the struct to a cache line
}

// ScanRows is the approximate number of stored rows that one scan for FillScan should read.
const ScanRows = 128

const (
	minSlotBytes = 512
	// maxRowsPerCell limits the rows that are scanned for each count that a slot has room for.
	// Without it, scans would read a whole large slot to find a few lists of a rare kind.
	maxRowsPerCell = 8
)

// table returns the table for a kind of list. It returns nil if there is none, or if a reader with
// the given version must not see the slot's counts.
func (s *slotCounts) table(kind uint64, version Version) *countTable {
	if Visible(s.version, version) {
		for i := range s.tables {
			if s.tables[i].kind == kind {
				return &s.tables[i]
			}
		}
	}
	return nil
}

// advance sets the slot's version before a count is stored. It discards the existing counts if
// they are not valid for that version.
func (s *slotCounts) advance(version Version) {
	AssertForward(s.version, version)
	if !Visible(s.version, version) {
		s.tables = nil
	}
	s.version = version
}

// trim evicts counts until the slot uses at most limit bytes. It returns the change of s.size.
func (s *slotCounts) trim(limit int) (growth int) {
	for {
		size, largest := 0, 0
		for i := range s.tables {
			size += s.tables[i].bytes()
			if s.tables[i].used > s.tables[largest].used {
				largest = i
			}
		}
		switch {
		case size <= limit:
			growth, s.size = size-s.size, size
			return growth
		case s.tables[largest].used == 0:
			s.tables = slices.Delete(s.tables, largest, largest+1)
		default:
			s.tables[largest].evict()
		}
	}
}

func (c *Cache) lockSlot(k Key) *slotCounts {
	s := &c.slots[graph.SlotOf(k.vertex())]
	s.mu.Lock()
	return s
}

// trimAndUnlock enforces the memory limits after the counts of k's slot have changed.
func (c *Cache) trimAndUnlock(s *slotCounts, k Key) {
	growth := s.trim(c.slotLimit())
	s.mu.Unlock()
	if growth != 0 {
		c.countBytes.Add(int64(growth))
		p, _ := c.lockPartition(k)
		p.trim(c.partitionLimit())
		p.mu.Unlock()
	}
}

// Count returns the length of a list for a reader whose snapshot has the given version. head is
// the key of the list's head page.
func (c *Cache) Count(head Key, version Version) (n uint64, known bool) {
	s := c.lockSlot(head)
	if t := s.table(head.kind, version); t != nil {
		n, known = t.get(head.id)
	}
	if known {
		s.hits++
	}
	s.mu.Unlock()
	return n, known
}

// isAbsent reports whether a scan has shown that a head page does not exist. A cached count of 0 is
// not enough to show this, because a list keeps its head page when it becomes empty.
func (c *Cache) isAbsent(head Key, version Version) bool {
	s := c.lockSlot(head)
	defer s.mu.Unlock()
	t := s.table(head.kind, version)
	return t != nil && head.id < t.scanned && !t.contains(head.id)
}

// FillCount is like Fill, but caches only the length of a list. If scan is true, the caller should
// read ahead and pass the result to FillScan. The scan starts at the vertex ID from, and covers the
// lists that have the same slot, vertex type, edge type and direction as head.
func (c *Cache) FillCount(head Key, n uint64, version Version, latest *atomic.Uint64) (from uint64, scan bool) {
	s := c.lockSlot(head)
	defer c.trimAndUnlock(s, head)
	if Version(latest.Load()) != version {
		return 0, false
	}
	s.advance(version)
	t := s.table(head.kind, version)
	if t == nil {
		scans := c.slotLimit() / cellBytes * maxRowsPerCell / ScanRows
		s.tables = append(s.tables, countTable{kind: head.kind, seed: c.seed, scansLeft: scans})
		t = &s.tables[len(s.tables)-1]
		t.resize()
	}
	t.set(head.id, n)
	if head.id < t.scanned || t.scansLeft == 0 {
		return 0, false
	}
	t.scansLeft--
	return t.scanned, true
}

// VertexCount is the length of the list of the vertex with the given ID.
type VertexCount struct{ ID, Count uint64 }

// FillScan caches the result of a scan that FillCount requested. counts must include every stored
// list that has a vertex ID in [from, to) and the same slot, types and direction as head.
func (c *Cache) FillScan(head Key, from, to uint64, counts []VertexCount, version Version, latest *atomic.Uint64) {
	s := c.lockSlot(head)
	defer c.trimAndUnlock(s, head)
	t := s.table(head.kind, version)
	if Version(latest.Load()) != version || t == nil || t.scanned != from {
		return
	}
	s.advance(version)
	for _, vc := range counts {
		t.set(vc.ID, vc.Count)
	}
	t.scanned = to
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
	s := c.lockSlot(head)
	s.advance(version)
	s.update(head, n)
	c.trimAndUnlock(s, head)
}

// dropCount records that a head page has changed in an unknown way.
func (c *Cache) dropCount(head Key) {
	s := c.lockSlot(head)
	s.update(head, UnknownCount)
	c.trimAndUnlock(s, head)
}

func (s *slotCounts) update(head Key, n uint64) {
	if t := s.table(head.kind, s.version); t != nil && (head.id < t.scanned || t.contains(head.id)) {
		t.set(head.id, n)
	}
}
