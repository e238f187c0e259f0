package graph

import (
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"github.com/lianadb/liana/graph/consistency"
	"github.com/lianadb/liana/kv/dedupe"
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

func (v Vertex) String() string { return fmt.Sprintf("%d:%d", v.Type, v.ID) }

// MaxID is the highest vertex ID. IDs start at 0, and the highest uint64 value is reserved.
const MaxID = math.MaxUint64 - 1

// EdgeName identifies an edge by its type, source and destination.
type EdgeName struct {
	Type     EdgeType
	Src, Dst uint64
	Hidden   bool // the edge is stored in the hidden lists
}

// Op is the operation of a Mutation.
type Op uint8

// Operations.
const (
	OpAdd    Op = iota + 1 // has no effect if the edge exists
	OpDelete               // has no effect if the edge does not exist
	OpUpdate               // replaces the time and properties of an existing edge
	OpUpsert               // updates the edge if it exists, and adds it otherwise
	OpToggle               // deletes the edge if it exists, and adds it otherwise
)

// MayAdd reports whether the operation can create an edge.
func (op Op) MayAdd() bool { return op == OpAdd || op == OpUpsert || op == OpToggle }

// WriteID identifies a mutation or counter edit across its attempts, by a request ID or by a writer's
// call.
type WriteID = dedupe.ID

// WriterCall returns the ID of the first write in a writer's call. high and low are the halves of the
// writer ID, and the first attempt of the call began ageMillis milliseconds ago.
func WriterCall(high, low, sequence, ageMillis uint64) WriteID {
	age := time.Duration(min(ageMillis, math.MaxUint32)) * time.Millisecond
	id := WriteID{Sequence: sequence, Start: time.Now().Add(-age)}
	binary.BigEndian.PutUint64(id.Writer[:], high)
	binary.BigEndian.PutUint64(id.Writer[8:], low)
	return id
}

// Condition requires that an edge between the two vertices of a Mutation exists, or that it does not.
type Condition struct {
	Type    EdgeType
	Reverse bool // the edge leads from Mutation.Dst to Mutation.Src
	Absent  bool // the edge must not exist
}

// Mutation is a write of one edge. Type determines the vertex types of Src and Dst.
type Mutation struct {
	Op       Op
	Type     EdgeType
	Src, Dst uint64
	Time     int64  // Unix microseconds; 0 uses the shard's log time
	Props    []byte // encoded Attributes; a delete may have only labels, and then removes only those
	Quota    *Quota // if non-nil, charged 1 when the edge is created

	Conditions []Condition // must all hold
	AllowOld   bool        // accept a time before the type's ConflictWindow
	// UnchangedFrom, if not 0, requires that the shard's change log has no change of the edge from this position on.
	UnchangedFrom Position

	// ID, if set, makes a retry return the original result. Each mutation of a call may have any ID.
	ID WriteID

	// Single marks a mutation that is a request of its own, although it may share a call with others. Its
	// result has its own token, and admission control counts it as a small write. All mutations of a call
	// have the same value.
	Single bool
	// ReturnCount asks the leader for MutationResult.Count. The mutation must be Single.
	ReturnCount bool

	// The server sets the remaining fields. Their values may change when a request is retried.
	DstState VertexState // state of the destination according to the router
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

// These are the possible outcomes. They are persisted to deduplicate retries, so their values must
// not change.
const (
	Changed        Outcome = iota + 1
	Unchanged              // the edge was already in the requested state
	Missing                // an update found no edge
	InversePending         // durable, but the inverse edge is not confirmed yet
	Failed                 // rejected without effect
	Unknown                // the mutation may or may not have taken effect

	// The remaining outcomes are internal to the state machine. Unless noted, clients see Failed with
	// the corresponding error.
	RejectedDeleting   // reported to clients as ErrDeleting
	RejectedHidden     // reported to clients as ErrHidden
	RejectedQuota      // reported to clients as a LimitError
	RejectedDegree     // reported to clients as a LimitError
	RejectedIDReused   // reported to clients as ErrRequestIDReused
	RejectedIDTooOld   // reported to clients as ErrIDTooOld
	RejectedLoading    // reported to clients as ErrLoading
	RejectedExpired    // reported to clients as Unknown with ErrCallExpired
	RejectedCondition  // reported to clients as ErrConditionFailed
	RejectedLabels     // reported to clients as ErrLabelLimit
	RejectedTooOld     // reported to clients as ErrWriteTooOld
	RejectedPastExpiry // reported to clients as an InvalidError
	RejectedNewLabel   // reported to clients as an InvalidError
)

// MutationResult is the result of one mutation. Err is set if Outcome is InversePending, Failed or
// Unknown. Changed reports whether the edge changed on the source vertex's shard, even if the
// destination's shard has not stored the change yet (InversePending).
type MutationResult struct {
	Outcome Outcome
	Changed bool
	Created bool // the change added the edge
	// PreviousLabel is the edge's label before the mutation. For a type with ManyLabels, it is the first of
	// the mutation's labels that the edge already had.
	PreviousLabel string
	Err           error
	Token         *Token // covers only this mutation; nil unless it is Single and was applied
	// Count is the length of the destination's list after the mutation. It is nil unless the mutation has
	// ReturnCount and one node leads the shards of both vertices.
	Count *uint64
}

// ReadLevel specifies how fresh a read must be. The levels are ordered from cheapest to most expensive.
type ReadLevel uint8

// Read levels.
const (
	MinimizeLatency ReadLevel = iota // may be stale, up to a configured bound
	AtLeastAsFresh                   // reflects everything that the token covers
	Linearizable                     // reflects every acknowledged write
)

// ReadOptions sets the consistency of a read. The token is honored at every level.
type ReadOptions struct {
	Level ReadLevel
	Token *Token // may be nil
	// PreferLeader skips the followers on other nodes, because the token is too new for them.
	PreferLeader bool
}

// ReadVersion describes the state from which one value was read.
type ReadVersion struct {
	Timeline Timeline
	Applied  Position // the value reflects all of its shard's changes up to this position
	Changed  Position // the value reflects no change to its slot after this position
}

// ReadStats counts what a router has done with reads. A read is the part of a call that goes to one node.
type ReadStats struct {
	Merged       uint64 // reads that joined the request of another read
	Hedged       uint64 // slow reads that were also sent to another replica
	HedgesWon    uint64 // hedges whose response was used
	HedgesDenied uint64 // slow reads that the budget did not allow to be hedged
	Behind       uint64 // reads that found a replica behind their consistency token
}

// Limits that bound the cost of a request.
const (
	MaxBatch          = 10_000               // items per request
	MaxPageSize       = 10_000               // edges
	MaxPageBytes      = 1 << 20              // bytes of edges in a page, well under gRPC's 4 MiB
	MaxProps          = 1 << 10              // bytes of an edge's encoded properties and labels
	MaxLabels         = 16                   // per edge
	MaxLabelBytes     = 64                   // bytes of a label
	MaxConditions     = 4                    // per mutation
	MaxCounterKey     = 512                  // bytes
	MaxRequestID      = dedupe.MaxID         // bytes
	maxClockAhead     = 5 * 60e6             // microseconds by which an edge's time may be in the future
	DefaultPageSize   = 100                  // edges
	MaxTokenSlots     = consistency.MaxSlots // positions in a token
	maxTokenTextBytes = 2048                 // characters of a token or page token
)
