package graph

import (
	"math"

	"github.com/lianadb/liana/edgelist"
)

// Direction selects one of the lists that a vertex has for an edge type.
type Direction uint8

// Directions that clients can read.
const (
	Out Direction = iota // outgoing edges
	In                   // incoming edges
)

// The edges of a hidden vertex move to separate lists, so reads, counts and derived counters need
// no filter. A hidden forward edge has a flag byte before its properties that records which
// endpoints hide it. It becomes visible again when neither does.
const (
	HiddenOut Direction = In + 1 // hidden forward edges
	HiddenIn  Direction = In + 2 // hidden inverse edges, stored without properties
)

func (d Direction) String() string {
	return [...]string{"out", "in", "hidden", "hidden in"}[min(d, HiddenIn)]
}

// ListKey identifies an edge list.
type ListKey struct {
	Vertex Vertex
	Type   EdgeType
	Dir    Direction
}

// IsInverse reports whether the list holds only inverse edges.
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
	// PeerTypes, if not empty, merges the variants of List that hold these vertex types. The vertex
	// type is then the last component of the sort key. PeerTypes may change between pages.
	PeerTypes []VertexType
}

// ListPage is one page of a list. Next is the page token, which is empty on the last page. Token is
// the consistency token.
type ListPage struct {
	Edges []edgelist.Edge
	Next  string
	Token string
	// PeerTypes is parallel to Edges. It is set only if the query has several PeerTypes.
	PeerTypes []VertexType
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
	// PeerTypes is as in ListQuery. If it is set, FromType is the vertex type of From.ID.
	PeerTypes []VertexType
	FromType  VertexType
}

// ListRun is the result of a ListRead. Times[i] is the time of the edge to Peers[i].
type ListRun struct {
	Peers []uint64
	Times []int64
	// PeerTypes is parallel to Peers. It is set only if the read has several PeerTypes.
	PeerTypes []VertexType
	// More is true if a limit ended the read before the end of the list.
	More bool
	// Done is false if this read was skipped because earlier reads in the request returned MaxRunEdges edges.
	Done bool
}

// FoundPeers lists the requested peers that a list contains: their ascending indexes in the request
// and the times of their edges.
type FoundPeers struct {
	Indexes []uint32
	Times   []int64
}

// Limits on requests that read several lists.
const (
	MaxRunEdges = 1 << 16 // edges per response
	MaxLookups  = 1 << 18 // lists × peers per request
)
