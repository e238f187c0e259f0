package graph

// Backfill tells how far a derived counter has come that was declared over edges which
// were there already. Until it is through, the counter lacks what is not counted yet.
type Backfill struct {
	Vertex VertexType
	Metric Metric
	Done   float64 // share of the shard's slots, below 1
}

// VertexState says what is being done to a vertex, or was.
type VertexState uint8

// The states.
const (
	VertexActive    VertexState = iota // nothing
	VertexDeleting                     // its edges are being deleted
	VertexHiding                       // its edges are being hidden
	VertexHidden                       // its edges are hidden
	VertexRestoring                    // its edges are coming back
)

func (s VertexState) String() string {
	return [...]string{"plain", "deleting", "hiding", "hidden", "restoring"}[min(s, VertexRestoring)]
}

// HidesEdges reports whether edges of a vertex in this state are not to be seen.
func (s VertexState) HidesEdges() bool { return s == VertexHiding || s == VertexHidden }

// VertexOp is what is asked for a vertex.
type VertexOp uint8

// The operations.
const (
	VertexGet VertexOp = iota // only tell the state
	VertexDelete
	VertexHide
	VertexRestore
)

// VertexJob tells the state of a vertex, and how far the job has come that changes it.
type VertexJob struct {
	Vertex    Vertex
	State     VertexState
	StartTime int64 // log time, µs
	// Total are the edges that the vertex had when the job began, Done those that the job
	// has passed. More may come while it runs.
	Total, Done uint64
}

// VertexNotLocal stands for the state of a vertex whose shard another node leads.
const VertexNotLocal VertexState = 0xff

// ShardJobs are the jobs at work in a shard, those of vertices and those that count
// derived counters.
type ShardJobs struct {
	Shard        uint32
	SlotFraction float64 // of all slots
	Vertices     []VertexJob
	Backfills    []Backfill
}
