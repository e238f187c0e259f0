package router

import (
	"context"

	"github.com/lianadb/liana/graph"
)

// A vertexLookup is the unit in which lookups are routed. It is either the row of one vertex in several columns, or
// a whole column of a single slot, such as the edges of a viewer. A feed page with 20 notes and one column of
// edges has 21 of them, however many other columns it has.
type vertexLookup struct {
	columns  []graph.Lookup // shared by the rows of the same columns, which ignore their IDs
	id       uint64         // of the row
	required graph.Position // what a consistency token demands of slot
	slot     graph.Slot
	isColumn bool

	// The results belong at first, first+stride and so on among those of the call.
	first, stride int
	batchIndex    int // of the item that reads them in the call's current batch
}

// vertexResult holds the results of a vertexLookup at 0, stride and so on.
type vertexResult struct {
	values  []graph.LookupResult
	stride  int
	version graph.ReadVersion // set only by readVersioned
}

func vertexSlot(v *vertexLookup) graph.Slot { return v.slot }

// size returns the number of results of v.
func (v *vertexLookup) size() int {
	if v.isColumn {
		return len(v.columns[0].IDs)
	}
	return len(v.columns)
}

// store copies the results of v to those of its call.
func (v *vertexLookup) store(results []graph.LookupResult, from *vertexResult) {
	for i := range v.size() {
		results[v.first+i*v.stride] = from.values[i*from.stride]
	}
}

func (v *vertexLookup) sharesColumns(other *vertexLookup) bool {
	return &v.columns[0] == &other.columns[0]
}

// readsOneSlot reports whether the slot of a column's rows is independent of their IDs.
func readsOneSlot(q *graph.Lookup) bool {
	isKeyedCounter := q.Kind == graph.LookupCounter && q.Key != ""
	return q.ReadsEdges() || isKeyedCounter
}

// splitByVertex appends the parts of columns to items. All columns must have IDs.
func splitByVertex(items []vertexLookup, columns []graph.Lookup) []vertexLookup {
	for first := 0; len(columns) > 0; {
		q := &columns[0]
		n := 1

		// A column of one slot stays whole, because a single shard answers all of its rows.
		if readsOneSlot(q) {
			items = append(items, vertexLookup{
				columns:  columns[:n],
				slot:     q.Slot(),
				isColumn: true,
				first:    first,
				stride:   1,
			})
		} else {
			// Adjacent columns of the same vertices share their items, so that a vertex is routed only once.
			for n < len(columns) && !readsOneSlot(&columns[n]) && columns[n].SameVertices(q) {
				n++
			}

			for row, id := range q.IDs {
				items = append(items, vertexLookup{
					columns: columns[:n],
					id:      id,
					slot:    graph.SlotOf(graph.Vertex{Type: q.List.Vertex.Type, ID: id}),
					first:   first + row,
					stride:  len(q.IDs),
				})
			}
		}

		first += n * len(q.IDs)
		columns = columns[n:]
	}
	return items
}

// columnRequest holds the lookups that go to one node, and the memory for their results.
type columnRequest struct {
	columns []graph.Lookup
	values  []graph.LookupResult

	// These have one element for each vertexLookup.
	ids   []uint64
	slots []graph.Slot
}

// join reverses splitByVertex. It points results[i] at the values that items[i] will get.
func (c *columnRequest) join(items []vertexLookup, results []vertexResult) {
	c.columns = c.columns[:0]
	c.ids = resize(c.ids, len(items))
	c.slots = resize(c.slots, len(items))

	size := 0
	for i := range items {
		c.ids[i] = items[i].id
		c.slots[i] = items[i].slot
		size += items[i].size()
	}
	c.values = resize(c.values, size)

	// Each run of items with the same columns becomes those columns again, with only the IDs that this node serves. The
	// store then validates a column once for all of its rows.
	values := c.values
	for start, end := 0, 0; start < len(items); start = end {
		first := &items[start]
		for end < len(items) && items[end].sharesColumns(first) {
			end++
		}

		for _, column := range first.columns {
			if !first.isColumn {
				column.IDs = c.ids[start:end]
			}
			c.columns = append(c.columns, column)
		}

		// The node returns one column after another, so the values of a row are as far apart as the run is long.
		rows := end - start
		for row := range rows {
			results[start+row] = vertexResult{values: values[row:], stride: rows}
		}
		values = values[rows*first.size():]
	}
}

// readVersioned reads items, and the versions of their slots, from one node. The results point into c.
func (c *columnRequest) readVersioned(
	ctx context.Context, s Service, items []vertexLookup, results []vertexResult,
) error {
	c.join(items, results)
	versions := make([]graph.ReadVersion, len(items))
	if err := s.LookupVersioned(ctx, c.columns, c.slots, c.values, versions); err != nil {
		return err
	}

	for i, version := range versions {
		results[i].version = version
	}
	return nil
}

// resize returns n zero values. It reuses the memory of s if that is large enough.
func resize[T any](s []T, n int) []T { return append(s[:0], make([]T, n)...) }
