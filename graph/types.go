package graph

import (
	"fmt"
	"math"

	"github.com/lianadb/liana/edgelist"
)

// VertexType, EdgeType and Metric are IDs that the schema assigns. A Metric is unique within its
// vertex type. IDs are stored and never reused.
type (
	VertexType uint16
	EdgeType   uint16
	Metric     uint16
)

// Vertex identifies an endpoint of an edge.
type Vertex struct {
	Type VertexType
	ID   uint64
}

// The range of vertex IDs. The lowest and highest uint64 values are reserved.
const (
	MinID = 1
	MaxID = math.MaxUint64 - 1
)

// Direction selects one of the lists that a vertex has for an edge type.
type Direction uint8

// Directions that clients can read.
const (
	Out Direction = iota // outgoing edges
	In                   // incoming edges
)

func (d Direction) String() string {
	return [...]string{"out", "in", "hidden", "hidden in"}[min(d, HiddenIn)]
}

// Op is the operation of a Mutation.
type Op uint8

// Operations.
const (
	OpAdd    Op = iota + 1 // has no effect if the edge exists
	OpDelete               // has no effect if the edge does not exist
	OpUpdate               // replaces the time and properties of an existing edge
)

// Mutation is a write of one edge. Type determines the vertex types of Src and Dst.
type Mutation struct {
	Op       Op
	Type     EdgeType
	Src, Dst uint64
	Time     int64  // Unix microseconds; 0 uses the leader's clock
	Props    []byte // encoded by EncodeProps
}

// Wait selects when a write is acknowledged.
type Wait uint8

// Wait modes.
const (
	WaitBoth    Wait = iota // the edge and its inverse are durable
	WaitForward             // the forward edge is durable
)

// Outcome is the effect of one mutation.
type Outcome uint8

// Outcomes.
const (
	Changed        Outcome = iota + 1
	Unchanged              // the edge was already in the requested state
	Missing                // an update found no edge
	InversePending         // durable, but the inverse edge is not confirmed yet
	Failed                 // rejected without effect
	Unknown                // it may or may not have taken effect

	// Only the state machine returns these. Clients see Failed with the corresponding error.
	RejectedDeleting // ErrDeleting
	RejectedHidden   // ErrHidden
)

// MutationResult is the result of one mutation. Err is set for InversePending, Failed and Unknown.
// Changed reports whether the forward edge changed, and is also valid for InversePending.
type MutationResult struct {
	Outcome Outcome
	Changed bool
	Err     error
}

// ReadLevel says how fresh a read must be, cheapest first.
type ReadLevel uint8

// Read levels.
const (
	MinimizeLatency ReadLevel = iota
	AtLeastAsFresh
	Linearizable
)

// ReadOptions sets the consistency of a read. The token is honored at every level.
type ReadOptions struct {
	Level ReadLevel
	Token string
}

// ListKey identifies an edge list.
type ListKey struct {
	Vertex Vertex
	Type   EdgeType
	Dir    Direction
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
}

// ListPage is one page of a list. Next is the page token, which is empty on the last page. Token is
// the consistency token.
type ListPage struct {
	Edges []edgelist.Edge
	Next  string
	Token string
}

// Limits that bound the cost of a request.
const (
	MaxBatch          = 10_000   // items per request
	MaxPageSize       = 10_000   // edges
	MaxPageBytes      = 1 << 20  // bytes of edges in a page, well under gRPC's 4 MiB
	MaxProps          = 1 << 10  // bytes of an edge's encoded properties
	MaxCounterKey     = 512      // bytes
	MaxRequestID      = 64       // bytes
	maxClockAhead     = 5 * 60e6 // microseconds by which an edge's time may be in the future
	DefaultPageSize   = 100      // edges
	MaxTokenSlots     = 32       // positions in a token
	maxTokenTextBytes = 2048     // characters of a token or page token
)

// CounterRef identifies a free-form counter if Key is set, and a metric of a vertex otherwise.
type CounterRef struct {
	Vertex Vertex
	Metric Metric
	Key    string
}

// Increment adds Delta to a counter, unless the sum would leave [Min, Max].
type Increment struct {
	Counter        CounterRef
	Delta          int64
	Min, Max       int64 // ignored unless HasMin or HasMax is set
	HasMin, HasMax bool
	ExpireAt       int64 // Unix microseconds; 0 keeps the current expiry time
}

// IncrResult is the result of one increment. If a bound prevented it, Changed is false and Value is
// the current value.
type IncrResult struct {
	Value   int64
	Changed bool
	Err     error
}

// CounterValue is the result of reading a counter. ExpireAt is in Unix microseconds, or 0 for
// never.
type CounterValue struct {
	Counter  CounterRef
	Value    int64
	Exists   bool
	ExpireAt int64
}

func (v Vertex) String() string { return fmt.Sprintf("%d:%d", v.Type, v.ID) }

// Slot returns the slot that stores the counter.
func (c *CounterRef) Slot() Slot {
	if c.Key != "" {
		return SlotOfKey(c.Key)
	}
	return SlotOf(c.Vertex)
}

// IsInverse reports whether the list holds only inverse edges.
func (l *ListKey) IsInverse() bool { return l.Dir == In || l.Dir == HiddenIn }

// EdgeName identifies an edge by the endpoints of its forward edge.
type EdgeName struct {
	Type     EdgeType
	Src, Dst uint64
	Hidden   bool // the edge is stored in the hidden lists
}

// The edges of a hidden vertex move to separate lists, so reads, counts and derived counters need
// no filter. A hidden forward edge has a flag byte before its properties that records which
// endpoints hide it. It becomes visible again when neither does.
const (
	HiddenOut Direction = In + 1 // hidden forward edges
	HiddenIn  Direction = In + 2 // their inverse edges, without properties
)

// WithDir returns l with its direction set to d.
func (l ListKey) WithDir(d Direction) ListKey {
	l.Dir = d
	return l
}
