package cache

import "github.com/lianadb/liana/graph"

// A column is a run of lookups that read the same count or metric of different vertices. The columns of a
// feed page have the same vertices in the same order, and one Row holds all values of a vertex. Only the
// first column therefore computes slots and keys. The others reuse its results.

// readsRow reports whether a Row is the entry that can serve q.
func (b *batch) readsRow(q *graph.Lookup) bool {
	if q.Key != "" {
		return false
	}
	isLength := q.Kind == graph.LookupCount && b.window.IsAll()
	return isLength || q.Kind == graph.LookupCounter
}

// linkColumns sets queryState.sameRow for the lookups that repeat the vertices of the first column.
func (b *batch) linkColumns() {
	first := -1   // start of the first column
	expected := 0 // an earlier lookup that probably has the same vertex as the next one
	for i := range b.qs {
		q := &b.qs[i]
		if !b.readsRow(q) {
			continue
		}
		if first < 0 {
			first = i
			expected = i
			continue
		}
		if q.List.Vertex == b.qs[first].List.Vertex {
			expected = first
		}
		earlier := &b.qs[expected]
		if earlier.List.Vertex == q.List.Vertex && b.readsRow(earlier) {
			b.states[i].sameRow = &b.states[expected]
			expected++
		}
	}
}
