package graph

import (
	"cmp"
	"time"
)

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

// These states are never stored, and clients do not see them. They tell the shard of an edge's source about a clear of
// the destination's incoming edges; see Mutation.DstState.
const (
	VertexClearing      VertexState = 0xfd // the job may cover the stored edge
	VertexClearingWrite VertexState = 0xfe // the job also covers the time of the write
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
	// VertexGetDeletion returns a job with only a StartTime, which is that of the vertex's last deletion, or 0. It
	// needs DeletionRecordLevel.
	VertexGetDeletion
)

// DeletionRecordLevel is the feature level from which shards remember when each vertex was last deleted.
const DeletionRecordLevel = 2

// IsRead reports whether op changes nothing.
func (op VertexOp) IsRead() bool { return op == VertexGet || op == VertexGetDeletion }

// Clear selects the edges of a vertex that a VertexClear job deletes, including hidden ones.
type Clear struct {
	Type EdgeType // any variant of the edge type; the job clears all of them
	Dir  Direction
	// Until selects the edges with an earlier time, in Unix microseconds. In a request, 0 selects the
	// edges that exist now.
	Until int64
	// Since excludes the edges with an earlier time. It is 0 if there is no lower bound.
	Since int64
}

// CoversIncoming reports whether c selects edges that lead to its vertex, which other shards accept.
func (c *Clear) CoversIncoming(s *Schema) bool {
	def, ok := s.EdgeTypeByID(c.Type)
	return ok && (c.Dir == In || def.Symmetric)
}

// JobRequest is an operation on a vertex.
type JobRequest struct {
	Op     VertexOp
	Vertex Vertex
	// Clear is for VertexClear. With VertexGet, a Type limits the result to a clear of that type, and an Until further
	// limits it to one whose period overlaps the given one.
	Clear Clear
	// Caller names the API key that starts the job. The job counts toward that key's share of the shard's jobs.
	Caller string
	// ID, if set, makes every attempt return the result of the first one. Repeating an operation without it is
	// unsafe, because a delayed attempt would also affect what was written after the call had returned.
	ID WriteID
}

// JobResult is the result of a JobRequest. Job is valid if Err is nil.
type JobResult struct {
	Job VertexJob
	Err error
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

// Running reports whether the vertex has an unfinished job.
func (j *VertexJob) Running() bool {
	changingState := j.State != VertexActive && j.State != VertexHidden
	return changingState || j.Clearing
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
	SlotFraction float64     // fraction of all slots that the shard owns
	Vertices     []VertexJob // at most MaxBatch
	Backfills    []Backfill
	Loading      []EdgeType // the types of a bulk load in progress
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
	Cleared   Clear  // set only for JobClearEdges
}

// ValidateJobRequests validates the argument of VertexJobs. All requests must have the same operation.
func (md *Metadata) ValidateJobRequests(reqs []JobRequest) error {
	if err := ValidateBatchSize("vertices", len(reqs)); err != nil {
		return err
	}

	for i := range reqs {
		if reqs[i].Op != reqs[0].Op {
			return Invalidf("op", "one operation for all vertices", "got %d and %d", reqs[0].Op, reqs[i].Op)
		}
		if err := md.validateJobRequest(&reqs[i]); err != nil {
			return err
		}
	}
	return nil
}

func (md *Metadata) validateJobRequest(req *JobRequest) error {
	if err := ValidateWriteID(&req.ID); err != nil {
		return err
	}

	switch {
	case !md.Schema().HasVertexType(req.Vertex.Type):
		return Invalidf("vertex.type", "a vertex type declared in the schema",
			"unknown vertex type %d", req.Vertex.Type)
	case req.Op > VertexGetDeletion:
		return Invalidf("op", "get, delete, hide, unhide or clear", "unknown operation %d", req.Op)
	case req.Op == VertexClear:
		if err := md.validateClear(req.Vertex.Type, req.Clear); err != nil {
			return err
		}
	}
	return ValidateID("vertex.id", req.Vertex.ID)
}

func (md *Metadata) validateClear(t VertexType, c Clear) error {
	const wrongUnit = "%d microseconds is before 1971; multiply milliseconds by 1000 and seconds by 1000000"
	def, isEdgeType := md.Schema().EdgeTypeByID(c.Type)
	switch {
	case !isEdgeType || c.Dir > In || len(def.Select(t, c.Dir, 0)) == 0:
		return Invalidf("type", "an edge type of the vertex",
			"the vertex has no list of type %d in direction %d", c.Type, c.Dir)
	case c.Until != 0 && c.Until < StartOf1971:
		return Invalidf("until", "microseconds since 1970, in 1971 or later, or 0 for now", wrongUnit, c.Until)
	case c.Since != 0 && c.Since < StartOf1971:
		return Invalidf("since", "microseconds since 1970, in 1971 or later, or 0 for no bound", wrongUnit, c.Since)
	}

	if err := md.CheckClock(); err != nil {
		return err
	}
	now := md.NowMicros()
	if end := cmp.Or(c.Until, now); c.Since >= end {
		return Invalidf("since", "a time before the end of the period, which is now by default",
			"the period from %d to %d is empty", c.Since, end)
	}
	return validateTime("until", c.Until, now)
}
