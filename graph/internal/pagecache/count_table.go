package pagecache

import (
	"math"
	"math/rand/v2"
	"slices"
	"sync/atomic"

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
//
// Readers take no lock, and writers hold the lock of the slot. A writer raises the version before it
// stores a count, and a reader checks the version after it has loaded one. Cells never move or become
// unused. To grow or shrink a table, a writer replaces it with a copy.
type countTable struct {
	// scanned is the vertex ID up to which the slot has been scanned. Every stored list with a
	// lower vertex ID has a cell.
	scanned atomic.Uint64
	seed    uint64
	cells   []atomic.Uint64
	large   []largeCount // a second hash table, for the counts of the cells with codeLarge
	// version is that of the newest count. To save memory, the counts have no versions of their own.
	version atomic.Uint64

	// Only writers use these fields. scansLeft is the number of further scans that the table may request.
	used, largeUsed, scansLeft int
}

// largeCount is unused if key is 0. Otherwise key is a tag plus 1.
type largeCount struct{ key, count atomic.Uint64 }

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
	return tableBytes + len(t.cells)*cellBytes + len(t.large)*largeCountBytes
}

func tagOf(v graph.Vertex) uint64 { return v.Hash() << tagShift >> tagShift }

// home returns the index at which the search for a tag starts in an array of n elements.
func (t *countTable) home(tag uint64, n int) int {
	return int(graph.Mix64(tag^t.seed) >> 32 * uint64(n) >> 32)
}

// find returns the cell with the given tag, or the unused cell in which the tag belongs. It also
// returns the value that it saw in the cell.
func (t *countTable) find(tag uint64) (*atomic.Uint64, uint64) {
	for i := t.home(tag, len(t.cells)); ; i++ {
		if i == len(t.cells) {
			i = 0
		}
		if value := t.cells[i].Load(); value == 0 || value>>tagShift == tag {
			return &t.cells[i], value
		}
	}
}

// findLarge returns the element of t.large that has the given tag, or the unused one in which it belongs.
func (t *countTable) findLarge(tag uint64) *largeCount {
	for i := t.home(tag, len(t.large)); ; i++ {
		if i == len(t.large) {
			i = 0
		}
		if key := t.large[i].key.Load(); key == 0 || key == tag+1 {
			return &t.large[i]
		}
	}
}

func (t *countTable) contains(v graph.Vertex) bool {
	_, value := t.find(tagOf(v))
	return value != 0
}

// visible reports whether t exists and a reader with the given version may use what it has loaded from t.
func (t *countTable) visible(version Version) bool {
	return t != nil && Visible(Version(t.version.Load()), version)
}

// advance sets the version before a count is stored.
func (t *countTable) advance(version Version) {
	AssertForward(Version(t.version.Load()), version)
	t.version.Store(uint64(version))
}

// get returns the count of a vertex, or UnknownCount, and marks it as recently read.
func (t *countTable) get(v graph.Vertex) uint64 {
	tag, scanned := tagOf(v), t.scanned.Load() // A scan stores its cells before it raises t.scanned.
	cell, value := t.find(tag)
	if value != 0 && value&recentFlag == 0 { // Skip a needless write, which would invalidate other cores' caches.
		cell.Or(recentFlag)
	}
	if value == 0 && v.ID < scanned {
		return 0
	}
	return t.decode(value)
}

// decode returns the count that the value of a cell stands for.
func (t *countTable) decode(value uint64) uint64 {
	switch code := value & codeMask; code {
	case 0, codeUnknown:
		return UnknownCount
	case codeLarge:
		return t.findLarge(value >> tagShift).count.Load()
	default:
		return code - codeZero
	}
}

func isLarge(count uint64) bool { return count > codeMask-codeZero && count != UnknownCount }

// set stores a count. It returns t, or a larger copy that must replace t.
func (t *countTable) set(v graph.Vertex, count uint64) *countTable {
	needsCells := t.used*6 >= len(t.cells)*5-5
	needsLargeCells := isLarge(count) && t.largeUsed*4 >= len(t.large)*3-3
	if needsCells || needsLargeCells {
		t = t.resized(isLarge(count), func(value uint64) uint64 { return value })
	}
	t.store(tagOf(v), 0, count)
	return t
}

// store sets a count and adds the given flags. The table must have room for it.
func (t *countTable) store(tag, flags, count uint64) {
	cell, old := t.find(tag)
	if old == 0 {
		t.used++
	}
	code := codeZero + count
	if count == UnknownCount {
		code = codeUnknown
	} else if isLarge(count) {
		c := t.findLarge(tag)
		code = codeLarge
		if c.key.Swap(tag+1) == 0 {
			t.largeUsed++
		}
		c.count.Store(count)
	}
	cell.Store(tag<<tagShift | old&recentFlag | flags | code)
}

// resized returns a copy of t in which about two thirds of the cells are used. keep maps the value
// of each cell to its new value, or to 0 to remove it. If needLarge is set, the copy has room for
// another large count even if t has none.
func (t *countTable) resized(needLarge bool, keep func(value uint64) uint64) *countTable {
	kept, large := make([]uint64, 0, t.used), 0
	for i := range t.cells {
		if value := keep(t.cells[i].Load()); value != 0 {
			kept = append(kept, value)
			if value&codeMask == codeLarge {
				large++
			}
		}
	}
	c := &countTable{seed: t.seed, scansLeft: t.scansLeft}
	c.scanned.Store(t.scanned.Load())
	c.version.Store(t.version.Load())
	c.cells = slices.Grow(c.cells, len(kept)*10/7+8)
	c.cells = c.cells[:cap(c.cells)] // Use any extra capacity that the allocator has added.
	if large > 0 || needLarge {
		c.large = make([]largeCount, large*7/4+4)
	}
	for _, value := range kept {
		c.store(value>>tagShift, value&recentFlag, t.decode(value))
	}
	return c
}

// evicted returns a copy of t without about half of the counts that were not read since the previous
// eviction. In the copy, a missing cell no longer proves that a list does not exist.
func (t *countTable) evicted() *countTable {
	c := t.resized(false, func(value uint64) uint64 {
		if value&recentFlag == 0 && rand.IntN(2) == 0 {
			return 0
		}
		return value &^ recentFlag
	})
	c.scanned.Store(0)
	c.scansLeft = 0
	return c
}
