package graph

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/lianadb/liana/kv/dedupe"
)

// Op is the operation of a Mutation.
type Op uint8

// Operations.
const (
	OpAdd    Op = iota + 1 // has no effect if the edge exists
	OpDelete               // has no effect if the edge does not exist
	OpUpdate               // replaces the fields of an existing edge, except those in Mutation.Keep
	OpUpsert               // updates the edge if it exists, and adds it otherwise
	OpToggle               // deletes the edge if it exists, and adds it otherwise
)

// MayAdd reports whether the operation can create an edge.
func (op Op) MayAdd() bool { return op == OpAdd || op == OpUpsert || op == OpToggle }

// EdgeFields is a set of the fields of an edge that an update can replace.
type EdgeFields uint8

// These are the fields of an edge. The values are stored in the Raft log, so they must not change.
const (
	FieldTime EdgeFields = 1 << iota
	FieldProperties
	FieldLabels
	FieldExpiry

	AllEdgeFields = FieldTime | FieldProperties | FieldLabels | FieldExpiry
)

// Has reports whether field is in the set.
func (s EdgeFields) Has(field EdgeFields) bool { return s&field != 0 }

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
	Keep     EdgeFields // the fields whose stored values an OpUpdate keeps
	Type     EdgeType
	Src, Dst uint64
	Time     int64  // Unix microseconds; 0 uses the shard's log time
	Props    []byte // encoded Attributes; a delete may have only labels, and then removes only those
	Quota    *Quota // if non-nil, charged 1 if the write adds the edge or any label

	Conditions []Condition // must all hold
	AllowOld   bool        // accept a time before the type's ConflictWindow
	// UnchangedFrom, if not 0, requires that the shard's change log has no change of the edge from this position on.
	UnchangedFrom Position
	Cause         Cause // is logged with the change; see Cause.IsWrite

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
	RejectedDeleting    // reported to clients as ErrDeleting
	RejectedHidden      // reported to clients as ErrHidden
	RejectedQuota       // reported to clients as a LimitError
	RejectedDegree      // reported to clients as a LimitError
	RejectedIDReused    // reported to clients as ErrRequestIDReused
	RejectedIDTooOld    // reported to clients as ErrIDTooOld
	RejectedLoading     // reported to clients as ErrLoading
	RejectedExpired     // reported to clients as Unknown with ErrCallExpired
	RejectedCondition   // reported to clients as ErrConditionFailed
	RejectedLabels      // reported to clients as ErrLabelLimit
	RejectedTooOld      // reported to clients as ErrWriteTooOld
	RejectedPastExpiry  // reported to clients as an InvalidError
	RejectedNewLabel    // reported to clients as an InvalidError
	RejectedEarlyExpiry // reported to clients as an InvalidError
	RejectedTooLarge    // reported to clients as an InvalidError
	RejectedBusy        // reported to clients as ErrVertexBusy
	RejectedFutureTime  // reported to clients as an InvalidError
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
	// Quota is set if the mutation has a quota, unless it failed with an error other than ErrQuotaExceeded.
	Quota QuotaStatus
	Err   error
	Token *Token // covers only this mutation; nil unless it is Single and was applied
	// Count is the length of the destination's list after the mutation. It is nil unless the mutation has
	// ReturnCount. It is also nil if the leader did not learn the length, and the caller must then read it.
	Count *uint64
}
