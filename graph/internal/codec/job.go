package codec

import (
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wire"
)

// Mark holds the state and job progress of a vertex that is hidden, or whose edges are being
// deleted, hidden or unhidden. Its row is stored under the vertex's slot, so it moves with the
// vertex in a split.
//
//	version [1] | state [1] | scanned [1] | job | start time | total | done | last request
//	| cursor (edge type | direction | peer)
type Mark struct {
	State graph.VertexState
	// Job is the job's ID, which is the change log position at which the job started.
	Job         uint64
	StartTime   int64
	Total, Done uint64
	// LastRequest is 0, or a position that covers all requests and inverse edges that the job has
	// queued for other shards.
	LastRequest uint64
	Cursor      JobCursor
	Scanned     bool // the job has visited all lists
}

const markVersion = 1

// Encode returns the encoded row value.
func (m *Mark) Encode() []byte {
	b := wire.AppendBool([]byte{markVersion, byte(m.State)}, m.Scanned)
	b = appendUvarints(b, m.Job, uint64(m.StartTime), m.Total, m.Done, m.LastRequest)
	return appendUvarints(b, uint64(m.Cursor.Type), uint64(m.Cursor.Dir), m.Cursor.Next)
}

// DecodeMark decodes a row written by Mark.Encode.
func DecodeMark(row []byte) (Mark, error) {
	d := rowDecoder("vertex state", markVersion, row)
	m := Mark{State: graph.VertexState(d.Byte()), Scanned: d.Byte() != 0}
	m.Job, m.StartTime, m.Total, m.Done, m.LastRequest = d.Uvarint(), int64(d.Uvarint()), d.Uvarint(), d.Uvarint(), d.Uvarint()
	m.Cursor = JobCursor{graph.EdgeType(d.Uint16()), graph.Direction(d.Uint16()), d.Uvarint()}
	if (m.State == graph.VertexActive || m.State > graph.VertexRestoring || m.Cursor.Dir > graph.HiddenIn) && d.Err == nil {
		d.Failf("vertex state row has an invalid state %d or direction %d", m.State, m.Cursor.Dir)
	}
	return m, d.Finish()
}

// Describe returns the job status that clients see.
func (m *Mark) Describe(v graph.Vertex) graph.VertexJob {
	return graph.VertexJob{Vertex: v, State: m.State, StartTime: m.StartTime, Total: m.Total, Done: m.Done}
}

// Running reports whether a job is still deleting, hiding or unhiding the vertex's edges.
func (m *Mark) Running() bool { return m.State != graph.VertexHidden }

// HasNotReached reports whether the job has yet to process the edge to peer in list l.
func (m *Mark) HasNotReached(l graph.ListKey, peer uint64) bool {
	in := m.Cursor.Type == l.Type && m.Cursor.Dir == l.Dir
	return !m.Scanned && m.Cursor.HasNotPassed(l) && (!in || m.Cursor.Next <= peer)
}

// RunningJob pairs a vertex with the progress of its unfinished delete, hide or unhide job.
type RunningJob struct {
	Vertex graph.Vertex
	Mark
}

// JobCursor is the point in a vertex's edge lists at which a delete, hide or unhide job resumes.
type JobCursor struct {
	Type graph.EdgeType
	Dir  graph.Direction
	Next uint64 // lowest peer ID that has not been processed
}

// HasNotPassed reports whether the cursor is before or inside list l.
func (p JobCursor) HasNotPassed(l graph.ListKey) bool {
	if p.Type != l.Type {
		return p.Type < l.Type
	}
	return jobOrder(p.Dir) <= jobOrder(l.Dir)
}

// jobOrder returns the sort key for the order in which a vertex job visits the lists of one edge
// type. Lists of hidden edges come first.
func jobOrder(d graph.Direction) int { return (int(d) + 2) % 4 }

// MarkCommand is the command that starts a job to delete, hide or unhide a vertex.
type MarkCommand struct {
	Op     graph.VertexOp
	Vertex graph.Vertex
}

// Encode returns the command encoded for the Raft log.
func (c MarkCommand) Encode() []byte {
	return appendVertex([]byte{CmdMark, byte(c.Op)}, c.Vertex)
}

// DecodeMarkCommand decodes the body of a CmdMark.
func DecodeMarkCommand(b []byte) (MarkCommand, error) {
	d := wire.Decoder{Rest: b}
	c := MarkCommand{graph.VertexOp(d.Byte()), decodeVertex(&d)}
	if (c.Op == graph.VertexGet || c.Op > graph.VertexRestore) && d.Err == nil {
		d.Failf("command to start a vertex job has unknown operation %d", c.Op)
	}
	return c, d.Finish()
}

// JobStep is the command that continues deleting, hiding or unhiding a vertex's edges. From is the
// cursor to start at, and Edges is the maximum number of edges to process.
type JobStep struct {
	Vertex graph.Vertex
	Job    uint64
	From   JobCursor
	Edges  uint64
}

// Encode returns the command encoded for the Raft log.
func (c JobStep) Encode() []byte {
	b := appendVertex([]byte{CmdJobStep}, c.Vertex)
	return appendUvarints(b, c.Job, uint64(c.From.Type), uint64(c.From.Dir), c.From.Next, c.Edges)
}

// DecodeJobStep decodes the body of a CmdJobStep.
func DecodeJobStep(b []byte) (JobStep, error) {
	d := wire.Decoder{Rest: b}
	c := JobStep{Vertex: decodeVertex(&d), Job: d.Uvarint()}
	c.From = JobCursor{graph.EdgeType(d.Uint16()), graph.Direction(d.Uint16()), d.Uvarint()}
	c.Edges = d.Uvarint()
	return c, d.Finish()
}

// JobEnd is the command that completes a vertex job.
type JobEnd struct {
	Vertex graph.Vertex
	Job    uint64
}

// Encode returns the command encoded for the Raft log.
func (c JobEnd) Encode() []byte {
	return binary.AppendUvarint(appendVertex([]byte{CmdJobEnd}, c.Vertex), c.Job)
}

// DecodeJobEnd decodes the body of a CmdJobEnd.
func DecodeJobEnd(b []byte) (JobEnd, error) {
	d := wire.Decoder{Rest: b}
	c := JobEnd{decodeVertex(&d), d.Uvarint()}
	return c, d.Finish()
}
