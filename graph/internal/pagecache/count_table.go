package pagecache

import (
	"math/rand/v2"

	"github.com/lianadb/liana/graph"
)

// countTable holds the lengths of a slot's lists that have one vertex type, edge type and
// direction. It is a hash table with linear probing, keyed by vertex ID.
type countTable struct {
	kind  uint64 // see Key
	seed  uint64
	cells []countCell
	used  int
	// Invariant: every stored list whose vertex ID is less than scanned has a cell.
	scanned uint64
	// scansLeft limits the work that is spent on raising scanned.
	scansLeft int
}

// countCell stores the vertex ID as two halves, because a uint64 would pad it to 16 bytes.
type countCell struct {
	low, high uint32
	value     uint32 // 0 if the cell is unused; otherwise count + 1, possibly with recentFlag
}

const (
	// UnknownCount stands for the length of a list that must be read from the list's head page.
	// The cache treats all larger counts in the same way.
	UnknownCount = recentFlag - 2

	recentFlag = 1 << 31 // the count was read since the last eviction
	cellBytes  = 12
	tableBytes = 64
)

func (c *countCell) id() uint64    { return uint64(c.high)<<32 | uint64(c.low) }
func (c *countCell) count() uint64 { return uint64(c.value&^recentFlag - 1) }

// find returns the cell of a vertex, or the unused cell in which it belongs.
func (t *countTable) find(id uint64) *countCell {
	for i := int(graph.Mix64(id^t.seed) >> 32 * uint64(len(t.cells)) >> 32); ; i++ {
		if i == len(t.cells) {
			i = 0
		}
		if c := &t.cells[i]; c.value == 0 || c.id() == id {
			return c
		}
	}
}

func (t *countTable) set(id, count uint64) {
	c := t.find(id)
	if c.value == 0 {
		t.used++
	}
	*c = countCell{uint32(id), uint32(id >> 32), c.value&recentFlag | uint32(min(count, UnknownCount)+1)}
	if t.used*6 > len(t.cells)*5 {
		t.resize()
	}
}

// resize rebuilds the table so that about two thirds of its cells are used.
func (t *countTable) resize() {
	old := t.cells
	t.cells = make([]countCell, t.used*3/2+8)
	for _, c := range old {
		if c.value != 0 {
			*t.find(c.id()) = c
		}
	}
}

// evict removes about half of the counts that were not read since the previous call. The table can
// then no longer prove that a list does not exist.
func (t *countTable) evict() {
	t.scanned, t.scansLeft = 0, 0
	for i := range t.cells {
		switch c := &t.cells[i]; {
		case c.value >= recentFlag:
			c.value -= recentFlag
		case c.value != 0 && rand.IntN(2) == 0:
			c.value = 0
			t.used--
		}
	}
	t.resize()
}
