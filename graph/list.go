package graph

import (
	"math"

	"github.com/lianadb/liana/edgelist"
)

// Direction selects one of the lists that a vertex has for an edge type.
type Direction uint8

// Clients can read edge lists in these directions.
const (
	Out Direction = iota // outgoing edges
	In                   // incoming edges
)

// The edges of a hidden vertex move to separate lists, so reads and counts do not have to filter them out.
// Each edge in a HiddenOut list has a flag byte before its properties that records whether its source, its
// destination or both are hidden. The edge becomes visible again when neither vertex is hidden.
const (
	HiddenOut Direction = In + 1 // hidden forward edges
	HiddenIn  Direction = In + 2 // hidden inverse edges, stored without properties
)

func (d Direction) String() string {
	return [...]string{"out", "in", "hidden", "hidden in"}[min(d, HiddenIn)]
}

// IsHidden reports whether lists with this direction hold hidden edges.
func (d Direction) IsHidden() bool { return d == HiddenOut || d == HiddenIn }

// ListKey identifies an edge list.
type ListKey struct {
	Vertex Vertex
	Type   EdgeType
	Dir    Direction
}

// IsInverse reports whether l is a list of incoming edges, that is, whether its direction is In or
// HiddenIn.
func (l *ListKey) IsInverse() bool { return l.Dir == In || l.Dir == HiddenIn }

// WithDir returns l with its direction set to d.
func (l ListKey) WithDir(d Direction) ListKey {
	l.Dir = d
	return l
}

// Window is the time range [Since, Until) in Unix microseconds.
type Window struct {
	Since, Until int64
}

// AllTime returns the unbounded window.
func AllTime() Window { return Window{Since: math.MinInt64, Until: math.MaxInt64} }

// IsAll reports whether w has no bounds.
func (w Window) IsAll() bool { return w == AllTime() }

// Order is the sort order of a list query.
type Order uint8

// Sort orders.
const (
	NewestFirst Order = iota
	OldestFirst
	IDAscending
	IDDescending
)

// ListQuery requests one page of a list.
type ListQuery struct {
	List      ListKey
	Order     Order
	PageSize  int // 1 to MaxPageSize, or 0 for DefaultPageSize
	PageToken string
	Skip      uint64
	Window    Window
	Label     string // if not empty, selects only the edges with this label
	OmitProps bool   // the edges of the page have no Props
	// NeighborTypes, if not empty, restricts the result to neighbors of these vertex types. The query
	// merges one stored list per type, and orders otherwise equal edges by vertex type. NeighborTypes may
	// change between pages.
	NeighborTypes []VertexType
	// IncludeHidden merges the hidden edges into the list. It needs ListOptionsLevel, and cannot be combined with
	// Label.
	IncludeHidden bool
}

// ListOptionsLevel is the feature level from which all nodes know ListQuery.IncludeHidden and MergeQuery. An older
// node would ignore the former, and return a page that seems complete.
const ListOptionsLevel = 2

// ListPage is one page of a list. Next is the page token, which is empty on the last page. Token is
// the consistency token.
type ListPage struct {
	Edges []edgelist.Edge
	Next  string
	Token *Token
	// NeighborTypes[i] is the vertex type of Edges[i].Neighbor. It is set only if the query requested more
	// than one type.
	NeighborTypes []VertexType
}

// ListCount is the length of a list.
type ListCount struct {
	List  ListKey
	Count uint64
}

// ListRead requests consecutive edges of one list, without properties.
type ListRead struct {
	List   ListKey
	Order  Order
	Window Window
	From   *edgelist.Key // exclusive start; nil is the start of the list
	Limit  int           // number of edges, 1 to MaxRunEdges
	// NeighborTypes selects the neighbor vertex types to return; see ListQuery.NeighborTypes. If it is set,
	// FromType is the vertex type of From.ID.
	NeighborTypes []VertexType
	FromType      VertexType
}

// ListRun is the result of a ListRead. Times[i] is the time of the edge to Neighbors[i].
type ListRun struct {
	Neighbors []uint64
	Times     []int64
	// NeighborTypes[i] is the vertex type of Neighbors[i]. It is set only if the read requested more than one type.
	NeighborTypes []VertexType
	// More is true if a limit ended the read before the end of the list.
	More bool
	// Done is false if this read was skipped because earlier reads in the same request had already
	// returned MaxRunEdges edges.
	Done bool
}

// FoundNeighbors reports which of the requested vertex IDs appear in an edge list. Indexes holds their
// positions in the request, in ascending order. Times holds the corresponding edge timestamps.
type FoundNeighbors struct {
	Indexes []uint32
	Times   []int64
}

// Limits on requests that read several lists.
const (
	MaxRunEdges = 1 << 16 // edges per response
	MaxSearches = 1 << 18 // lists × neighbors per request
)
