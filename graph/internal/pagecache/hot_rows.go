package pagecache

import (
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/graph"
)

// HotRows holds the current counts of recently read vertices, including their unwritten changes. A vertex takes one
// cache line, whose address follows from its hash. In the packed counts and the unwritten changes, it takes seven.
//
// A row follows the change log. It is valid in one epoch of its replica, from a position until the vertex next
// changes. The state machine raises the last change of the slot, calls Drop, and only then publishes the change.
//
// Readers take no lock. A writer first clears the row's state, and ends with a state that has a new sequence number.
type HotRows struct {
	size  uint64
	once  sync.Once
	rows  atomic.Pointer[[]hotRow] // nil until the first Fill
	locks [256]sync.Mutex
	hits  atomic.Uint64
}

// MaxRowCounts is the number of counts that a row can hold.
const MaxRowCounts = 5

type hotRow struct {
	state atomic.Uint64 // epoch [24] | vertex type [16] | sequence number [24], or only the sequence number
	id    atomic.Uint64
	from  atomic.Uint64
	cells [MaxRowCounts]atomic.Uint64 // the low bits of Key.kind [24] | count [40], or 0
}

const (
	hotRowBytes  = 64
	maxHotBytes  = 64 << 20
	sequenceMask = 1<<24 - 1
	countMask    = 1<<40 - 1
)

// RowCounts holds the counts of one vertex, in the order of some keys.
type RowCounts [MaxRowCounts]uint64

// bytes returns the memory that the rows take.
func (h *HotRows) bytes() int {
	if h.rows.Load() == nil {
		return 0
	}
	return int(h.size) * hotRowBytes
}

func (h *HotRows) index(hash uint64) uint64 { return uint64(uint32(hash)) * h.size >> 32 }

func (h *HotRows) lock(hash uint64) *sync.Mutex { return &h.locks[h.index(hash)%uint64(len(h.locks))] }

func rowOwner(x *Row, keys []Key) uint64 {
	return uint64(x.Epoch) | uint64(vertexTypeOf(keys[0].kind))<<24
}

// Read stores the counts of rows[i] in counts[i], and sets bit i of its result, if it has them all. It ignores the
// vertex IDs of keys.
func (h *HotRows) Read(rows []Row, keys []Key, counts *[MaxRows]RowCounts) (found uint64) {
	table := h.rows.Load()
	if table == nil || len(keys) > MaxRowCounts {
		return 0
	}

	for i := range rows { // The CPU waits for these loads at once.
		(*table)[h.index(rows[i].Hash)].state.Load()
	}

	hits := 0
	for i := range rows {
		x := &rows[i]
		r := &(*table)[h.index(x.Hash)]
		state := r.state.Load()
		if state&^sequenceMask != rowOwner(x, keys) || r.id.Load() != x.ID || r.from.Load() > uint64(x.Position) {
			continue
		}
		if r.read(keys, &counts[i]) && r.state.Load() == state {
			found |= 1 << i
			hits += len(keys)
		}
	}

	if rand.Uint32()%hitSample == 0 {
		h.hits.Add(uint64(hits) * hitSample)
	}
	return found
}

func (r *hotRow) read(keys []Key, counts *RowCounts) bool {
	for i := range keys {
		name := keys[i].kind << 40
		cell := r.cells[i].Load()
		for j := 0; cell&^countMask != name; j++ { // Another query has filled the row.
			if j == MaxRowCounts {
				return false
			}
			cell = r.cells[j].Load()
		}
		counts[i] = cell & countMask
	}
	return true
}

// Fill caches the counts that were read for x, unless its slot has changed since. lastChange holds the position of
// the slot's last change. Fill keeps other counts of the vertex if there is room.
func (h *HotRows) Fill(x *Row, keys []Key, counts *RowCounts, lastChange *atomic.Uint64) {
	h.once.Do(func() { h.rows.Store(new(make([]hotRow, h.size))) })
	r := &(*h.rows.Load())[h.index(x.Hash)]
	mu := h.lock(x.Hash)
	mu.Lock()
	defer mu.Unlock()

	from := lastChange.Load()
	if from > uint64(x.Position) {
		return
	}

	cells := make([]uint64, 0, 2*MaxRowCounts)
	for i, key := range keys {
		if counts[i] <= countMask {
			cells = append(cells, key.kind<<40|counts[i])
		}
	}
	state := r.state.Load()
	if state&^sequenceMask == rowOwner(x, keys) && r.id.Load() == x.ID {
		cells = r.appendOthers(cells)
	}

	sequence := (state + 1) & sequenceMask
	r.state.Store(sequence)
	r.id.Store(x.ID)
	r.from.Store(from)
	for i, cell := range cells[:MaxRowCounts] {
		if r.cells[i].Load() != cell {
			r.cells[i].Store(cell)
		}
	}
	r.state.Store(rowOwner(x, keys) | sequence)
}

// appendOthers appends the cells of r that cells lacks.
func (r *hotRow) appendOthers(cells []uint64) []uint64 {
	for i := range r.cells {
		if cell := r.cells[i].Load(); !slices.Contains(cells, cell) {
			cells = append(cells, cell)
		}
	}
	return cells
}

// Drop removes the row of a vertex.
func (h *HotRows) Drop(x graph.Vertex) {
	table := h.rows.Load()
	if table == nil {
		return
	}

	hash := x.Hash()
	mu := h.lock(hash)
	mu.Lock()
	defer mu.Unlock()

	if r := &(*table)[h.index(hash)]; r.id.Load() == x.ID {
		r.state.And(sequenceMask)
	}
}
