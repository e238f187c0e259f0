package graph

import (
	"cmp"
	"fmt"

	"github.com/lianadb/liana/edgelist"
)

// MergeQuery requests the first edges of many lists, as if those were one list in time order.
type MergeQuery struct {
	// The query reads each list that one of Vertices has of one of Kinds. Neither may have duplicates.
	Kinds    []MergeKind
	Vertices []Vertex // at most MaxBatch

	Order     Order // NewestFirst or OldestFirst
	Window    Window
	Label     string      // if not empty, selects only the edges with this label
	OmitProps bool        // the resulting edges have no Props
	From      *MergedEdge // exclusive start, which need not exist; nil is the start of the lists
	Limit     int         // number of edges, 1 to MaxPageSize
}

// MergeKind selects one stored list of each vertex that has the type Vertex.
type MergeKind struct {
	Vertex VertexType
	Type   EdgeType
	Dir    Direction
}

// List returns the list of the vertex that has the given ID.
func (k MergeKind) List(id uint64) ListKey {
	return ListKey{Vertex: Vertex{Type: k.Vertex, ID: id}, Type: k.Type, Dir: k.Dir}
}

// MergedEdge is an edge together with the list that holds it.
type MergedEdge struct {
	List ListKey
	Edge edgelist.Edge
}

// MergedEdges is the result of a MergeQuery. It ends after MergeQuery.Limit edges, or with the edge that takes it
// beyond MaxPageBytes.
type MergedEdges struct {
	Edges []MergedEdge
	More  bool // further edges follow; Edges is then not empty
}

// A MergeBuilder collects the result of a MergeQuery.
type MergeBuilder struct {
	MergedEdges
	Limit int // MergeQuery.Limit
	bytes int
}

// Add appends e if the result has room for it. Otherwise it sets b.More and returns false.
func (b *MergeBuilder) Add(e MergedEdge) bool {
	if len(b.Edges) == b.Limit || b.bytes > MaxPageBytes {
		b.More = true
		return false
	}

	b.Edges = append(b.Edges, e)
	b.bytes += EdgeOverheadBytes + len(e.Edge.Props)
	return true
}

// CompareMerged returns a negative number if a precedes b in order o, which must be NewestFirst or OldestFirst. Edges
// are ordered as in a single list, and then by their lists, so no two are equal.
func (o Order) CompareMerged(a, b *MergedEdge) int {
	if o == NewestFirst {
		a, b = b, a
	}
	if a.Edge.Time != b.Edge.Time {
		return cmp.Compare(a.Edge.Time, b.Edge.Time)
	}
	return cmp.Or(
		cmp.Compare(a.Edge.Neighbor, b.Edge.Neighbor),
		cmp.Compare(a.List.Vertex.ID, b.List.Vertex.ID),
		cmp.Compare(a.List.Type, b.List.Type),
		cmp.Compare(a.List.Dir, b.List.Dir),
	)
}

// Validate checks the limits, the order and the window of q.
func (q *MergeQuery) Validate() error {
	if n := len(q.Vertices); n > MaxBatch {
		return Invalidf("vertices", fmt.Sprintf("at most %d", MaxBatch), "got %d vertices", n)
	}
	if q.Limit < 1 || q.Limit > MaxPageSize {
		return Invalidf("page_size", fmt.Sprintf("1 to %d", MaxPageSize), "%d is out of range", q.Limit)
	}
	if q.Order != NewestFirst && q.Order != OldestFirst {
		return Invalidf("order", "NEWEST_FIRST or OLDEST_FIRST", "the lists of neighbors can be merged only by time")
	}
	return ValidateWindow(q.Window)
}
