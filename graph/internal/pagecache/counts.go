package pagecache

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// slotCounts holds the cached counts of one slot. To save memory, they share one generation.
type slotCounts struct {
	mu         sync.Mutex
	generation uint64 // of the newest count
	tables     []countTable
	size       int // bytes
	hits       uint64
	_          [8]byte // pads the struct to a cache line
}

// ScanRows is the approximate number of stored rows that one scan for FillScan should read.
const ScanRows = 128

const (
	minSlotBytes = 512
	// maxRowsPerCell ends the scans for a kind of list that is rare in a slot with many rows.
	maxRowsPerCell = 8
)

// table returns the table for a kind of list, or nil if a reader with the given generation has none.
func (s *slotCounts) table(kind, generation uint64) *countTable {
	if visible(s.generation, generation) {
		for i := range s.tables {
			if s.tables[i].kind == kind {
				return &s.tables[i]
			}
		}
	}
	return nil
}

// advance prepares the slot for a count of the given generation.
func (s *slotCounts) advance(generation uint64) {
	if !visible(s.generation, generation) {
		s.tables = nil
	}
	s.generation = generation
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
	growth := s.trim(c.slotLimit)
	s.mu.Unlock()
	if growth != 0 {
		c.countBytes.Add(int64(growth))
		p, _ := c.lockPartition(k)
		p.trim(c.partitionLimit())
		p.mu.Unlock()
	}
}

// Count returns the length of a list for a reader whose snapshot has the given generation. head is
// the key of the list's head page.
func (c *Cache) Count(head Key, generation uint64) (n uint64, known bool) {
	s := c.lockSlot(head)
	if t := s.table(head.kind, generation); t != nil {
		n, known = t.get(head.id)
	}
	if known {
		s.hits++
	}
	s.mu.Unlock()
	return n, known
}

// isAbsent reports whether a scan has shown that a head page does not exist. A count of 0 does not
// show that, because an empty list keeps its head page.
func (c *Cache) isAbsent(head Key, generation uint64) bool {
	s := c.lockSlot(head)
	defer s.mu.Unlock()
	t := s.table(head.kind, generation)
	return t != nil && head.id < t.scanned && !t.contains(head.id)
}

// FillCount is like Fill, but caches only the length of a list. If scan is true, the caller should
// also read the lists of the same slot and kind, starting at the vertex ID from, and call FillScan.
func (c *Cache) FillCount(head Key, n, generation uint64, latest *atomic.Uint64) (from uint64, scan bool) {
	s := c.lockSlot(head)
	defer c.trimAndUnlock(s, head)
	if latest.Load() != generation {
		return 0, false
	}
	s.advance(generation)
	t := s.table(head.kind, generation)
	if t == nil {
		scans := c.slotLimit / cellBytes * maxRowsPerCell / ScanRows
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
// list that has the slot and kind of head and a vertex ID in [from, to).
func (c *Cache) FillScan(head Key, from, to uint64, counts []VertexCount, generation uint64, latest *atomic.Uint64) {
	s := c.lockSlot(head)
	defer c.trimAndUnlock(s, head)
	t := s.table(head.kind, generation)
	if latest.Load() != generation || t == nil || t.scanned != from {
		return
	}
	s.advance(generation)
	for _, vc := range counts {
		t.set(vc.ID, vc.Count)
	}
	t.scanned = to
}

// replaceCount records that a head page was written. It adds no count that readers do not need, so
// writes to lists that are never counted stay cheap.
func (c *Cache) replaceCount(head Key, page *edgelist.Page, generation uint64) {
	n, ok := edgelist.CountFromHead(page)
	if !ok {
		n = UnknownCount
	}
	s := c.lockSlot(head)
	s.advance(generation)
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
	if t := s.table(head.kind, s.generation); t != nil && (head.id < t.scanned || t.contains(head.id)) {
		t.set(head.id, n)
	}
}
