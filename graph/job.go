package graph

import "time"

// MarksTTL is how long a node may rely on a leader's answer that a vertex of its shard is not hidden
// or being deleted. A job that hides or deletes a vertex does not end before that time has passed.
const MarksTTL = 1250 * time.Millisecond

// VertexState is the lifecycle state of a vertex.
type VertexState uint8

// Vertex states.
const (
	VertexActive   VertexState = iota // the normal state
	VertexDeleting                    // the vertex's edges are being deleted
	VertexHiding                      // the vertex's edges are being hidden
	VertexHidden                      // the vertex's edges are hidden
	VertexUnhiding                    // the vertex's edges are being made visible again
)

// VertexNotLocal is returned in place of a state if the node does not lead the vertex's shard.
const VertexNotLocal VertexState = 0xff

func (s VertexState) String() string {
	return [...]string{"active", "deleting", "hiding", "hidden", "unhiding"}[min(s, VertexUnhiding)]
}

// HidesEdges reports whether the edges of a vertex in this state must be hidden.
func (s VertexState) HidesEdges() bool { return s == VertexHiding || s == VertexHidden }

// VertexOp is an operation on a whole vertex.
type VertexOp uint8

// These are the operations on a whole vertex.
const (
	VertexGet VertexOp = iota // returns the state without changing it
	VertexDelete
	VertexHide
	VertexUnhide
	VertexClear
)

// Clear selects the edges of a vertex that a VertexClear job deletes, including hidden ones.
type Clear struct {
	Type EdgeType // any variant of the edge type; the job clears all of them
	Dir  Direction
	// Before selects the edges with an earlier time, in Unix microseconds. In a request, 0 selects the
	// edges that exist now.
	Before int64
}

// JobRequest is an operation on a vertex.
type JobRequest struct {
	Op     VertexOp
	Vertex Vertex
	Clear  Clear // for VertexClear; with VertexGet, a Type limits the result to a clear of that type
	// Caller names the API key that starts the job. The job counts toward that key's share of the shard's jobs.
	Caller string
	// ID, if set, makes every attempt return the result of the first one. Repeating an operation without it is
	// unsafe, because a delayed attempt would also affect what was written after the call had returned.
	ID WriteID
}

// VertexJob is the state of a vertex and the progress of the job that is changing it.
type VertexJob struct {
	Vertex    Vertex
	State     VertexState
	Clearing  bool  // a VertexClear job is running, which does not change State
	StartTime int64 // Unix microseconds
	// Total is the number of edges that the job had to process when it started, and Done is the number
	// processed so far. Done can exceed Total, because edges can arrive while the job runs.
	Total, Done uint64
	Caller      string // see JobRequest
}

// Backfill is a shard's progress in computing a new derived counter from existing edges. The
// counter is incomplete until the backfill completes.
type Backfill struct {
	Vertex VertexType
	Metric Metric
	Done   float64 // fraction of the shard's slots already backfilled, in [0, 1)
}

// PurgeProgress is a shard's progress in deleting the data of types that were dropped from the schema.
type PurgeProgress struct {
	Version uint64  // the shard has no rows of the types that were dropped up to this schema version
	Done    float64 // fraction of the shard's slots from which later drops have been deleted
}

// ShardJobs lists the background jobs of a shard.
type ShardJobs struct {
	Shard        uint32
	SlotFraction float64 // fraction of all slots that the shard owns
	Vertices     []VertexJob
	Backfills    []Backfill
	Purge        PurgeProgress
}

// JobKind is a kind of background job. Its value appears in the API.
type JobKind string

// The kinds of background jobs.
const (
	JobDeleteVertex JobKind = "delete vertex"
	JobHideVertex   JobKind = "hide vertex"
	JobUnhideVertex JobKind = "unhide vertex"
	JobClearEdges   JobKind = "clear edges"
	JobBackfill     JobKind = "backfill counter"
	JobPurge        JobKind = "delete dropped data"
	JobMoveReplica  JobKind = "move replica"
	JobSplitShard   JobKind = "split shard"
)

// FinishedJob records that a background job has finished on one shard.
type FinishedJob struct {
	Kind    JobKind
	Shard   uint32
	EndTime int64 // Unix microseconds
	// Description says what the job worked on. It is empty for a vertex job.
	Description string

	// These fields are set only for a vertex job.
	Vertex    Vertex
	StartTime int64 // Unix microseconds
	Edges     uint64
	Caller    string // see JobRequest
}

// ValidateJobRequest validates the argument of VertexJob.
func (md *Metadata) ValidateJobRequest(req JobRequest) error {
	if err := ValidateWriteID(&req.ID); err != nil {
		return err
	}

	s := md.Schema()
	c := req.Clear
	def, isEdgeType := s.EdgeTypeByID(c.Type)
	switch {
	case !s.HasVertexType(req.Vertex.Type):
		return Invalidf("vertex.type", "a vertex type declared in the schema",
			"unknown vertex type %d", req.Vertex.Type)
	case req.Op > VertexClear:
		return Invalidf("op", "get, delete, hide, unhide or clear", "unknown operation %d", req.Op)
	case req.Op != VertexClear:
	case !isEdgeType || c.Dir > In || len(def.Select(req.Vertex.Type, c.Dir, 0)) == 0:
		return Invalidf("type", "an edge type of the vertex",
			"the vertex has no list of type %d in direction %d", c.Type, c.Dir)
	case c.Before != 0 && c.Before < StartOf1971:
		return Invalidf("before", "microseconds since 1970, in 1971 or later, or 0 for now",
			"%d microseconds is before 1971; multiply milliseconds by 1000 and seconds by 1000000", c.Before)
	default:
		if err := md.CheckClock(); err != nil {
			return err
		}
		if err := validateTime("before", c.Before, md.NowMicros()); err != nil {
			return err
		}
	}
	return ValidateID("vertex.id", req.Vertex.ID)
}
