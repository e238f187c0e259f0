package store

import (
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/graph/replica"
)

// A CountTable is a node's one table of counts, keyed by vertex. The state machines write the slots that the node
// replicates. Package countcopy writes the others, through the methods in count_copies.go, and decides whether a slot
// is fresh enough. A CountTable never reads the store, and is safe for concurrent use.
type CountTable struct {
	meta      *graph.Metadata
	cache     *pagecache.Cache
	replicaOf func(shard uint32) *replica.Replica
}

// NewCountTable returns the table in a node's cache. replicaOf returns nil for a shard that the node lacks.
func NewCountTable(meta *graph.Metadata, cache *pagecache.Cache, replicaOf func(uint32) *replica.Replica) *CountTable {
	return &CountTable{meta: meta, cache: cache, replicaOf: replicaOf}
}

// replicaView returns the current view of the local replica that has a slot, or nil. It takes no reference.
func (t *CountTable) replicaView(slot graph.Slot) *view.View {
	rep := t.replicaOf(t.meta.ShardOf(slot))
	if rep == nil {
		return nil
	}
	if v := rep.Views.Peek(); v != nil && v.Descriptor.Owns(slot) {
		return v
	}
	return nil
}

// Replicates reports whether a state machine writes the counts of a slot.
func (t *CountTable) Replicates(slot graph.Slot) bool { return t.replicaView(slot) != nil }

// A CountRow is a vertex whose counts are read from a CountTable.
type CountRow struct {
	Hash uint64 // graph.Vertex.Hash
	// IsFresh is false if the table must not serve the row. Otherwise a local replica must have reached Min.
	IsFresh bool
	Min     graph.Position

	// Read sets these fields.
	Served       int  // columns
	IsReplicated bool // see CountTable.Replicates
	IsAbsent     bool // the row needs a copy
	// Changed is, for a replicated row, a position after which no change of the slot is in the results.
	Changed graph.Position
}

// A CountReader holds the memory for reading a CountTable. The zero value is ready to use. It is not safe for
// concurrent use, and must be used with only one table.
type CountReader struct {
	plans  planCache
	plan   *view.CountsPlan
	reader view.CountsReader
	rows   []pagecache.Row
	views  []*view.View // of each row, or nil
}

// Plan prepares a Read of the first n columns, which have the same vertices. It returns 0 if the table cannot serve the
// first column, or if one of those columns is invalid.
func (r *CountReader) Plan(t *CountTable, columns []graph.Lookup) (n int) {
	schema := t.meta.Schema()
	if n = view.CountCopiedColumns(schema, columns); n == 0 {
		return 0
	}

	var err error
	if r.plan, err = r.plans.planFor(t.cache, schema, columns[:n]); err != nil {
		return 0
	}
	return n
}

// Read stores the result of column c and vertex ids[i] in results[c*len(ids)+i], if the table has it. It then also sets
// the same element of done. Both must be zero. rows has an element for each ID.
func (r *CountReader) Read(t *CountTable, ids []uint64, rows []CountRow, results []graph.LookupResult, done []bool) {
	for first := 0; first < len(ids); first += pagecache.MaxRows {
		end := min(first+pagecache.MaxRows, len(ids))
		r.setRows(t, ids[first:end], rows[first:end])
		r.reader.ReadCached(t.cache, r.plan, r.rows, results[first:], done[first:], len(ids))

		for i, v := range r.views {
			r.finishRow(t, v, ids[first+i], &rows[first+i], results[first+i:], done[first+i:], len(ids))
		}
		clear(r.views)
	}
}

// setRows chooses the version at which each row is read.
func (r *CountReader) setRows(t *CountTable, ids []uint64, rows []CountRow) {
	r.rows, r.views = r.rows[:0], r.views[:0]
	var checked *view.View
	var checkedVersion pagecache.Version

	for i := range rows {
		slot := graph.SlotOfHash(rows[i].Hash)
		v := t.replicaView(slot)
		version := pagecache.NoVersion
		switch {
		case !rows[i].IsFresh:
		case v == nil:
			version = t.cache.CopyVersion(slot)
		case v.Position >= rows[i].Min:
			if v != checked {
				checked, checkedVersion = v, v.CachedVersion(r.plan)
			}
			version = checkedVersion
		}

		r.rows = append(r.rows, pagecache.Row{ID: ids[i], Hash: rows[i].Hash, Version: version})
		r.views = append(r.views, v)
	}
}

// finishRow sets the fields of a row that has been read. The cells of the row are stride elements apart.
func (r *CountReader) finishRow(
	t *CountTable, v *view.View, id uint64, row *CountRow, results []graph.LookupResult, done []bool, stride int,
) {
	// The position is loaded before validation, because replacing a replica's state also resets it.
	isValid := true
	if row.IsReplicated = v != nil; row.IsReplicated {
		row.Changed = min(v.Publisher().LastChange(graph.SlotOfHash(row.Hash)), v.Position)
		isValid = v.Validate() == nil
	}

	for column := range r.plan.Len() {
		switch cell := column * stride; {
		case !isValid:
			results[cell], done[cell] = graph.LookupResult{}, false
		case done[cell]:
			row.Served++
		}
	}

	if row.Served < r.plan.Len() && !row.IsReplicated {
		row.IsAbsent = !t.hasAll(r.plan, id)
	}
}

// AppendUsedIDs appends up to limit vertices of a slot that have copies, or whose counts were read recently.
func (t *CountTable) AppendUsedIDs(ids []uint64, slot graph.Slot, vertexType graph.VertexType, limit int) []uint64 {
	first := len(ids)
	ids = t.cache.AppendUsedIDs(ids, slot, vertexType, limit)
	slices.Sort(ids[first:])
	return ids[:first+len(slices.Compact(ids[first:]))]
}
