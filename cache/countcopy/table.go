package countcopy

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
)

// A table is divided into partitions, so that it grows and is swept in small steps. Each has a range of slots.
const (
	partitionBits     = 8
	numPartitions     = 1 << partitionBits
	slotsPerPartition = graph.NumSlots / numPartitions
)

// A table holds the copies of one shape.
type table struct {
	vertexType graph.VertexType
	columns    []column
	width      int    // words per record
	shape      string // identifies the columns, on every node
	budget     *budget

	records    [numPartitions]atomic.Pointer[records] // nil if the partition is empty
	partitions [numPartitions]partition
}

// A partition has the state that only writers use.
type partition struct {
	mu      sync.Mutex
	dirty   map[uint64]struct{} // the IDs of the vertices that have changed since their records were stored
	removed bool                // the table is no longer followed, so it must take no more memory
}

// A budget limits all tables together.
type budget struct {
	reserve   func(bytes int) bool
	maxCopies int64

	bytes, copies atomic.Int64
	// isFull is set if a copy was refused since the last sweep.
	isFull atomic.Bool
}

func newTable(s *graph.Schema, lookups []graph.Lookup, b *budget) *table {
	t := &table{vertexType: lookups[0].List.Vertex.Type, budget: b}
	for _, q := range lookups {
		q.IDs, q.List.Vertex.ID = nil, 0
		col := column{lookup: q, labels: declaredLabels(s, &q), offset: t.width}
		t.columns = append(t.columns, col)
		t.width += col.width()
		t.shape += fmt.Sprintf("%d %d %d %d %d %d %q;",
			q.Kind, t.vertexType, q.List.Type, q.List.Dir, q.Metric, q.Limit, q.Key)
	}
	return t
}

// hasColumns reports whether the table has exactly the given columns.
func (t *table) hasColumns(lookups []graph.Lookup) bool {
	if len(lookups) != len(t.columns) {
		return false
	}
	for i := range lookups {
		if !t.columns[i].lookup.SameColumn(&lookups[i]) {
			return false
		}
	}
	return true
}

// fits reports whether the table is still valid after a change of the schema.
func (t *table) fits(s *graph.Schema) bool {
	return !slices.ContainsFunc(t.columns, func(c column) bool { return !c.fits(s) })
}

// lookups returns the lookups of all columns.
func (t *table) lookups() []graph.Lookup {
	lookups := make([]graph.Lookup, len(t.columns))
	for i := range lookups {
		lookups[i] = t.columns[i].lookup
	}
	return lookups
}

// cells returns the size of all partitions.
func (t *table) cells() (n int) {
	for i := range t.records {
		if r := t.records[i].Load(); r != nil {
			n += len(r.keys)
		}
	}
	return n
}

func (t *table) vertex(id uint64) graph.Vertex { return graph.Vertex{Type: t.vertexType, ID: id} }

func partitionOf(hash uint64) int { return int(hash >> (64 - partitionBits)) }

// find returns the records and the cell that hold a hash, or nil.
func (t *table) find(hash uint64) (*records, int) {
	r := t.records[partitionOf(hash)].Load()
	if r == nil {
		return nil, 0
	}

	cell, found := r.find(hash)
	if !found {
		return nil, 0
	}
	return r, cell
}

// has reports whether a vertex has a copy.
func (t *table) has(id uint64) bool {
	r, _ := t.find(t.vertex(id).Hash())
	return r != nil
}

// encode returns the record with the results of all columns. It reuses the memory of buf.
func (t *table) encode(buf []uint32, results []graph.LookupResult) []uint32 {
	record := slices.Grow(buf[:0], t.width)[:t.width]
	for i := range t.columns {
		t.columns[i].encode(record, &results[i])
	}
	return record
}

// evaluate sets the results of all columns from packed counts. It returns false if those lack one.
func (t *table) evaluate(counts cache.Counts, results []graph.LookupResult) bool {
	var labels []byte
	for i := range t.columns {
		if !counts.Lookup(&t.columns[i].lookup, &results[i], &labels) {
			return false
		}
	}
	return true
}

// store sets the record of a vertex, if there is room. It returns false and does nothing unless isCurrent, which it
// calls under the partition's lock, returns true.
func (t *table) store(id uint64, record []uint32, isCurrent func() bool) bool {
	hash := t.vertex(id).Hash()
	i := partitionOf(hash)
	p := &t.partitions[i]
	p.mu.Lock()
	defer p.mu.Unlock()

	if !isCurrent() {
		return false
	}

	if r, cell := t.find(hash); r != nil {
		r.overwrite(cell, record)
		delete(p.dirty, id)
		return true
	}

	switch {
	case p.removed:
	case t.makeRoom(i):
		t.records[i].Load().insert(hash&hashMask|usedFlag|readFlag, record)
		t.budget.copies.Add(1)
	default:
		t.budget.isFull.Store(true)
	}
	return true
}

// makeRoom reports whether partition i can take another record, and enlarges it if necessary. It requires the lock.
func (t *table) makeRoom(i int) bool {
	if t.budget.copies.Load() >= t.budget.maxCopies {
		return false
	}

	old := t.records[i].Load()
	if old == nil {
		return t.replace(i, newRecords(cellsFor(0), t.width))
	}
	if !old.isFull() {
		return true
	}

	larger := newRecords(cellsFor(old.count), t.width)
	for key, record := range old.all {
		larger.insert(key, record)
	}
	return t.replace(i, larger)
}

// replace sets the records of partition i, unless they need more memory than is left. It requires the lock.
func (t *table) replace(i int, r *records) bool {
	var cells, copies int
	if r != nil {
		cells, copies = len(r.keys), r.count
	}
	if old := t.records[i].Load(); old != nil {
		cells, copies = cells-len(old.keys), copies-old.count
	}

	bytes := cells * cellBytes(t.width)
	if !t.budget.reserve(bytes) {
		return false
	}

	t.budget.bytes.Add(int64(bytes))
	t.budget.copies.Add(int64(copies))
	t.records[i].Store(r)
	return true
}

// markDirty notes that a vertex has changed, if it has a copy.
func (t *table) markDirty(v graph.Vertex) {
	hash := v.Hash()
	p := &t.partitions[partitionOf(hash)]
	p.mu.Lock()
	defer p.mu.Unlock()

	if r, _ := t.find(hash); r == nil {
		return
	}
	if p.dirty == nil {
		p.dirty = map[uint64]struct{}{}
	}
	p.dirty[v.ID] = struct{}{}
}

// dirtyIDs returns the vertices of a range of slots whose copies are dirty.
func (t *table) dirtyIDs(first, last graph.Slot) (ids []uint64) {
	for i := first / slotsPerPartition; i <= last/slotsPerPartition; i++ {
		p := &t.partitions[i]
		p.mu.Lock()
		if len(p.dirty) == 0 {
			p.dirty = nil // A map keeps the memory of its largest size.
		}
		for id := range p.dirty { // any order: they are read in one batch
			if slot := graph.SlotOf(t.vertex(id)); first <= slot && slot <= last {
				ids = append(ids, id)
			}
		}
		p.mu.Unlock()
	}
	return ids
}

// appendIDs appends up to limit vertices of partition i, from a random place on.
func (t *table) appendIDs(ids []uint64, i, limit int) []uint64 {
	r := t.records[i].Load()
	if r == nil {
		return ids
	}

	limit += len(ids)
	first := rand.IntN(len(r.keys))
	for n := 0; n < len(r.keys) && len(ids) < limit; n++ {
		if key := r.keys[(first+n)%len(r.keys)].Load(); key != 0 {
			ids = append(ids, t.idOf(i, key))
		}
	}
	return ids
}

// idOf returns the ID of the vertex with a key in partition i.
func (t *table) idOf(i int, key uint64) uint64 {
	return graph.VertexWithHash(t.vertexType, uint64(i)<<(64-partitionBits)|key&hashMask).ID
}

// drop removes all copies of partition i.
func (t *table) drop(i int) {
	p := &t.partitions[i]
	p.mu.Lock()
	defer p.mu.Unlock()

	p.dirty = nil
	t.replace(i, nil)
}

// remove frees the table for good.
func (t *table) remove() {
	for i := range t.partitions {
		p := &t.partitions[i]
		p.mu.Lock()
		p.removed = true
		p.mu.Unlock()

		t.drop(i)
	}
}

// sweep evicts copies of partition i that nobody has read since the previous sweep, but at most one in oneIn of all
// its copies.
func (t *table) sweep(i, oneIn int) {
	p := &t.partitions[i]
	p.mu.Lock()
	defer p.mu.Unlock()

	old := t.records[i].Load()
	if old == nil {
		return
	}

	// A reader may set a flag at any time, so the victims are chosen before the successor gets its size.
	victims := map[uint64]bool{}
	for key := range old.all {
		if key&readFlag == 0 && len(victims)*oneIn < old.count {
			victims[key&hashMask] = true
			delete(p.dirty, t.idOf(i, key))
		}
	}

	remaining := old.count - len(victims)
	if remaining == 0 {
		t.replace(i, nil)
		return
	}

	// The successor is never larger, so the budget cannot refuse it.
	kept := newRecords(min(cellsFor(remaining), len(old.keys)), t.width)
	for key, record := range old.all {
		if !victims[key&hashMask] {
			kept.insert(key&^readFlag, record)
		}
	}
	t.replace(i, kept)
}
