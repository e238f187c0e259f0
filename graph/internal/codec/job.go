package codec

import (
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// Mark holds the state and job progress of a vertex that is hidden, or whose edges are being
// deleted, hidden, unhidden or cleared. Its row is stored under the vertex's slot, so it moves with the
// vertex in a split.
type Mark struct {
	State   graph.VertexState
	Scanned bool // the job has visited all lists
	// Job is the job's ID, which is the change log position at which the job started.
	Job         uint64
	StartTime   int64
	Total, Done uint64
	// LastRequest is 0, or a position that covers all requests and inverse edges that the job has
	// queued for other shards.
	LastRequest graph.Position
	Cursor      JobCursor
	Clear       graph.Clear // set while a clear job runs; State is then active or hidden
	Caller      string      // see graph.JobRequest
}

const markVersion = 1

// Encode returns the encoded row value.
func (m *Mark) Encode() []byte { return encode(markVersion, m) }

// DecodeMark decodes a row written by Mark.Encode.
func DecodeMark(row []byte) (Mark, error) {
	m, err := decodeRow[Mark](markVersion, row)
	if err != nil {
		return m, err
	}
	needsNoMark := m.State == graph.VertexActive && !m.Clearing()
	if needsNoMark || m.State > graph.VertexUnhiding || m.Cursor.Dir > graph.HiddenIn {
		return m, kv.Corruptionf("vertex state row has an invalid state %d or direction %d", m.State, m.Cursor.Dir)
	}
	return m, nil
}

// Describe returns the job status that clients see.
func (m *Mark) Describe(v graph.Vertex) graph.VertexJob {
	return graph.VertexJob{
		Vertex:    v,
		State:     m.State,
		Clearing:  m.Clearing(),
		StartTime: m.StartTime,
		Total:     m.Total,
		Done:      m.Done,
		Caller:    m.Caller,
	}
}

// DescribeClear is like Describe, but reveals only whether the vertex's edges of type def are being cleared.
// A deletion replaces a clear, so it counts as one. Its progress includes other types and is omitted.
func (m *Mark) DescribeClear(v graph.Vertex, def *graph.EdgeTypeDef) graph.VertexJob {
	if m.Clearing() && def.HasVariant(m.Clear.Type) {
		return graph.VertexJob{
			Vertex:    v,
			Clearing:  true,
			StartTime: m.StartTime,
			Total:     m.Total,
			Done:      m.Done,
			Caller:    m.Caller,
		}
	}
	return graph.VertexJob{Vertex: v, Clearing: m.State == graph.VertexDeleting}
}

// Running reports whether the vertex has an unfinished job.
func (m *Mark) Running() bool {
	changingState := m.State != graph.VertexActive && m.State != graph.VertexHidden
	return changingState || m.Clearing()
}

// Clearing reports whether the vertex has an unfinished clear job.
func (m *Mark) Clearing() bool { return m.Clear.Type != 0 }

// Clears reports whether the job clears the vertex's edges that have the given type, direction and time.
func (m *Mark) Clears(def *graph.EdgeTypeDef, dir graph.Direction, time int64) bool {
	return m.Clearing() && def.HasVariant(m.Clear.Type) && m.Clear.Dir == dir &&
		m.Clear.Since <= time && time < m.Clear.Until
}

// StateAsDestination returns the graph.Mutation.DstState for the edges that lead to the vertex.
func (m *Mark) StateAsDestination(schema *graph.Schema) graph.VertexState {
	if m.State == graph.VertexActive && m.Clear.CoversIncoming(schema) {
		return graph.VertexClearing
	}
	return m.State
}

// ListsToScan returns the edge lists that the job must scan, in order. For
// each edge type, the lists of hidden edges come first. Hiding an edge moves it to one of those
// lists, so scanning them later would visit the edge twice.
func (m *Mark) ListsToScan(schema *graph.Schema, v graph.Vertex) (lists []graph.ListKey) {
	for _, def := range schema.EdgeTypes() {
		add := func(dir graph.Direction, include bool) {
			if include {
				lists = append(lists, graph.ListKey{Vertex: v, Type: def.ID, Dir: dir})
			}
		}

		isSrc := def.From == v.Type
		isDst := def.To == v.Type
		if m.Clearing() {
			if !def.HasVariant(m.Clear.Type) {
				continue
			}
			isSrc = isSrc && m.Clear.Dir == graph.Out
			isDst = isDst && (m.Clear.Dir == graph.In || def.Symmetric)
		}

		add(graph.HiddenOut, isSrc)
		add(graph.HiddenIn, isDst)
		if m.State != graph.VertexUnhiding {
			add(graph.Out, isSrc)
			add(graph.In, isDst && !def.Symmetric)
		}
	}

	return lists
}

// Query selects the edges of l that follow the job's cursor. A clear job scans in order of time, so that it does not
// visit the edges that remain.
func (m *Mark) Query(l graph.ListKey) (q edgelist.Query) {
	if m.Clearing() {
		q.Order = edgelist.ByTime
		q.Since = m.Clear.Since
		q.Until = m.Clear.Until
	}
	if c := m.Cursor; c.Type == l.Type && c.Dir == l.Dir && c.Next > 0 {
		q.From = &edgelist.Key{Time: c.Time, ID: c.Next - 1}
	}
	return q
}

// RunningJob pairs a vertex with the progress of its unfinished job.
type RunningJob struct {
	Vertex graph.Vertex
	Mark
}

// JobCursor is the point in a vertex's edge lists at which its job resumes.
type JobCursor struct {
	Type graph.EdgeType
	Dir  graph.Direction
	Next uint64 // lowest neighbor ID that has not been processed
	Time int64  // time of the last processed edge; only a clear job scans in order of time
}

// HasNotPassed reports whether the cursor is before or inside list l.
func (c JobCursor) HasNotPassed(l graph.ListKey) bool {
	if c.Type != l.Type {
		return c.Type < l.Type
	}
	return jobOrder(c.Dir) <= jobOrder(l.Dir)
}

// jobOrder returns the sort key for the order in which a vertex job visits the lists of one edge
// type. Lists of hidden edges come first.
func jobOrder(d graph.Direction) int { return (int(d) + 2) % 4 }

// MarkCommand starts a job to delete, hide, unhide or clear a vertex.
type MarkCommand graph.JobRequest

// MarkCommands is the body of a CmdMark.
type MarkCommands []MarkCommand

// EncodeMarks returns the command that starts jobs.
func EncodeMarks(cmds ...MarkCommand) []byte { return encode(CmdMark, cmds) }

func (cmds MarkCommands) validate() error {
	for _, c := range cmds {
		if err := c.validate(); err != nil {
			return err
		}
	}
	return nil
}

func (c MarkCommand) validate() error {
	if c.Op == graph.VertexGet || c.Op > graph.VertexClear {
		return kv.Corruptionf("command to start a vertex job has unknown operation %d", c.Op)
	}
	if err := graph.ValidateWriteID(&c.ID); err != nil {
		return kv.Corruptionf("command to start a vertex job has an invalid ID: %v", err)
	}
	return nil
}

// Args encodes the fields that must be identical in a retry. A retry may use another API key.
func (c MarkCommand) Args() []byte {
	return encode(CmdMark, MarkCommand{Op: c.Op, Vertex: c.Vertex, Clear: c.Clear})
}

// markEffect is the saved result of a MarkCommand that has an ID.
type markEffect struct {
	Job       graph.VertexJob
	Rejection uint8 // index in savedMarkRejections
}

const markEffectVersion = 1

// savedMarkRejections returns the values of MarkResult.Rejected that are final. Their indexes are stored.
func savedMarkRejections() []error {
	return []error{nil, graph.ErrDeleting, graph.ErrVertexBusy}
}

// EncodeMarkResult encodes a result for the retries of its command. It returns false if the rejection is
// temporary, so that a retry must be able to succeed.
func EncodeMarkResult(r MarkResult) (saved []byte, final bool) {
	i := slices.Index(savedMarkRejections(), r.Rejected)
	if i < 0 || r.NotOwned {
		return nil, false
	}
	return encode(markEffectVersion, markEffect{Job: r.Job, Rejection: uint8(i)}), true
}

// DecodeMarkResult is the inverse of EncodeMarkResult. The vertex is not saved, so that no trace of a
// deleted one remains.
func DecodeMarkResult(v graph.Vertex, saved []byte) (MarkResult, error) {
	effect, err := decodeRow[markEffect](markEffectVersion, saved)
	if err != nil {
		return MarkResult{}, err
	}

	rejections := savedMarkRejections()
	if int(effect.Rejection) >= len(rejections) {
		return MarkResult{}, kv.Corruptionf("saved result of a vertex job has unknown rejection %d", effect.Rejection)
	}

	effect.Job.Vertex = v
	return MarkResult{Job: effect.Job, Rejected: rejections[effect.Rejection]}, nil
}

// MaxStepEdges limits the edges that one step of a job processes.
const MaxStepEdges = 512

// JobStep continues a vertex's job. From is the cursor to start at, and Edges is the maximum number of edges to
// process.
type JobStep struct {
	Vertex graph.Vertex
	Job    uint64
	From   JobCursor
	Edges  uint64
	// Incoming holds the next Edges edges of the vertex's inverse lists, or all that remain. A replica keeps running
	// if it cannot read such a list, so it must not need the list to agree with the others.
	Incoming []JobEdge
}

// JobEdge is an edge in a list of a job's vertex.
type JobEdge struct {
	Type     graph.EdgeType
	Dir      graph.Direction
	Neighbor uint64
	Time     int64
}

// EncodeJobSteps returns the command that continues jobs.
func EncodeJobSteps(steps ...JobStep) []byte { return encode(CmdJobStep, steps) }

// JobEnd completes a vertex job.
type JobEnd struct {
	Vertex graph.Vertex
	Job    uint64
}

// EncodeJobEnds returns the command that completes jobs.
func EncodeJobEnds(ends ...JobEnd) []byte { return encode(CmdJobEnd, ends) }
