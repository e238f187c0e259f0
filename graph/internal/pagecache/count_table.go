package pagecache

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/lianadb/liana/graph"
)

// countTable holds the lengths of a slot's lists that have one vertex type, edge type and
// direction. It is a hash table with linear probing. A cell has these fields, with sizes in bits:
//
//	tag [52] | recent [1] | code [11]
//
// The tag is the vertex's hash without the 12 bits that select the slot. No two vertices of a type
// have the same hash, so a tag identifies its vertex exactly. The recent bit is set when the count
// is read. The code holds a small count directly, or marks the count as large or unknown. An unused
// cell is 0.
type countTable struct {
	kind  uint64 // vertex type, edge type and direction; see Key
	seed  uint64
	cells []uint64
	// scanned is the vertex ID up to which the slot has been scanned. Every stored list with a
	// lower vertex ID has a cell.
	scanned uint64
	large   []largeCount // the counts of the cells with codeLarge, sorted by tag
	used    int
	// scansLeft is the number of further scans that this table may request.
	scansLeft int
}

type largeCount struct{ tag, count uint64 }

// UnknownCount stands for the length of a list that must be read from the list's head page.
const UnknownCount uint64 = math.MaxUint64

const (
	tagShift   = 12
	recentFlag = 1 << 11 // the count was read since the last eviction
	codeMask   = recentFlag - 1

	codeUnknown = 1
	codeLarge   = 2
	codeZero    = 3 // a small count n has the code codeZero + n

	cellBytes       = 8
	largeCountBytes = 16
	tableBytes      = 96
)

func (t *countTable) bytes() int {
	return tableBytes + cap(t.cells)*cellBytes + len(t.large)*largeCountBytes
}

func (t *countTable) tag(id uint64) uint64 {
	return Key{id: id, kind: t.kind}.vertex().Hash() << tagShift >> tagShift
}

// find returns the cell with the given tag, or the unused cell in which the tag belongs.
func (t *countTable) find(tag uint64) *uint64 {
	for i := int(graph.Mix64(tag^t.seed) >> 32 * uint64(len(t.cells)) >> 32); ; i++ {
		if i == len(t.cells) {
			i = 0
		}
		if cell := t.cells[i]; cell == 0 || cell>>tagShift == tag {
			return &t.cells[i]
		}
	}
}

func (t *countTable) findLarge(tag uint64) (int, bool) {
	return slices.BinarySearchFunc(t.large, tag, func(c largeCount, tag uint64) int { return cmp.Compare(c.tag, tag) })
}

func (t *countTable) contains(id uint64) bool { return *t.find(t.tag(id)) != 0 }

// get returns the count of a vertex and marks it as recently read.
func (t *countTable) get(id uint64) (count uint64, known bool) {
	tag := t.tag(id)
	cell := t.find(tag)
	if *cell == 0 {
		return 0, id < t.scanned
	}
	if *cell&recentFlag == 0 { // Skip a needless write, which would invalidate other cores' caches.
		*cell |= recentFlag
	}
	switch code := *cell & codeMask; code {
	case codeUnknown:
		return 0, false
	case codeLarge:
		i, _ := t.findLarge(tag)
		return t.large[i].count, true
	default:
		return code - codeZero, true
	}
}

func (t *countTable) set(id, count uint64) {
	tag := t.tag(id)
	cell, code := t.find(tag), codeZero+count
	if *cell == 0 {
		t.used++
	} else if *cell&codeMask == codeLarge {
		i, _ := t.findLarge(tag)
		t.large = slices.Delete(t.large, i, i+1)
	}
	if count == UnknownCount {
		code = codeUnknown
	} else if count > codeMask-codeZero {
		i, _ := t.findLarge(tag)
		code, t.large = codeLarge, slices.Insert(t.large, i, largeCount{tag, count})
	}
	*cell = tag<<tagShift | *cell&recentFlag | code
	if t.used*6 > len(t.cells)*5 {
		t.resize()
	}
}

// resize rebuilds the table so that about two thirds of its cells are used.
func (t *countTable) resize() {
	old := t.cells
	t.cells = slices.Grow([]uint64(nil), t.used*10/7+8)
	t.cells = t.cells[:cap(t.cells)] // Use any extra capacity that the allocator has added.
	for _, cell := range old {
		if cell != 0 {
			*t.find(cell >> tagShift) = cell
		}
	}
}

// evict removes about half of the counts that were not read since the previous call. Afterward, a
// missing cell no longer proves that a list does not exist.
func (t *countTable) evict() {
	t.scanned, t.scansLeft = 0, 0
	for i, cell := range t.cells {
		if cell&recentFlag != 0 {
			t.cells[i] &^= recentFlag
		} else if cell != 0 && rand.IntN(2) == 0 {
			t.cells[i] = 0
			t.used--
		}
	}
	t.resize()
	t.large = slices.DeleteFunc(t.large, func(c largeCount) bool { return *t.find(c.tag) == 0 })
}
