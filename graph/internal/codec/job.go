package codec

import (
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wire"
)

// MarkCommand asks for an operation on a vertex.
type MarkCommand struct {
	Op     graph.VertexOp
	Vertex graph.Vertex
}

func appendVertex(b []byte, v graph.Vertex) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(b, uint64(v.Type)), v.ID)
}

func decodeVertex(d *wire.Decoder) graph.Vertex {
	return graph.Vertex{Type: graph.VertexType(d.Uint16()), ID: d.Uvarint()}
}

func (c MarkCommand) Encode() []byte {
	return appendVertex([]byte{CmdMark, byte(c.Op)}, c.Vertex)
}

func DecodeMarkCommand(b []byte) (MarkCommand, error) {
	d := wire.Decoder{Rest: b}
	c := MarkCommand{graph.VertexOp(d.Byte()), decodeVertex(&d)}
	if (c.Op == graph.VertexGet || c.Op > graph.VertexRestore) && d.Err == nil {
		d.Failf("mark: unknown operation %d", c.Op)
	}
	return c, d.Finish()
}

// jobOrder is the place of a list among those of its edge type, in the order of jobLists.
func jobOrder(d graph.Direction) int { return (int(d) + 2) % 4 }

// HasNotPassed reports whether a job at p has yet to come to list l, or is in it.
func (p JobCursor) HasNotPassed(l graph.ListKey) bool {
	if p.Type != l.Type {
		return p.Type < l.Type
	}
	return jobOrder(p.Dir) <= jobOrder(l.Dir)
}

// HasNotReached reports whether the job has yet to come to the edge of list l to peer.
func (m *Mark) HasNotReached(l graph.ListKey, peer uint64) bool {
	in := m.Cursor.Type == l.Type && m.Cursor.Dir == l.Dir
	return !m.Scanned && m.Cursor.HasNotPassed(l) && (!in || m.Cursor.Peer < peer)
}

// JobStep has a job pass edges, from a place on.
type JobStep struct {
	Vertex graph.Vertex
	Job    uint64
	From   JobCursor
	Edges  uint64
}

func (c JobStep) Encode() []byte {
	b := appendVertex([]byte{CmdJobStep}, c.Vertex)
	for _, n := range []uint64{c.Job, uint64(c.From.Type), uint64(c.From.Dir), c.From.Peer, c.Edges} {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func DecodeJobStep(b []byte) (JobStep, error) {
	d := wire.Decoder{Rest: b}
	c := JobStep{Vertex: decodeVertex(&d), Job: d.Uvarint()}
	c.From = JobCursor{graph.EdgeType(d.Uint16()), graph.Direction(d.Uint16()), d.Uvarint()}
	c.Edges = d.Uvarint()
	return c, d.Finish()
}

// JobEnd ends a job that has passed everything.
type JobEnd struct {
	Vertex graph.Vertex
	Job    uint64
}

func (c JobEnd) Encode() []byte {
	return binary.AppendUvarint(appendVertex([]byte{CmdJobEnd}, c.Vertex), c.Job)
}

func DecodeJobEnd(b []byte) (JobEnd, error) {
	d := wire.Decoder{Rest: b}
	c := JobEnd{decodeVertex(&d), d.Uvarint()}
	return c, d.Finish()
}

// RunningJob is a job as a view shows it.
type RunningJob struct {
	Vertex graph.Vertex
	Mark
}

// Mark is what a shard notes of a vertex that is not plain. It lies under the vertex's
// slot:
//
//	row: version [1] state [1] through [1] | job, began, total, done, asked (uvarint)
//	     | edge type, direction, peer (uvarint): where the job has come to
type Mark struct {
	State graph.VertexState
	// Job is the position at which it began, and names it.
	Job         uint64
	StartTime   int64
	Total, Done uint64
	// LastRequest is the position of the last ask that the job has sent; 0: none.
	LastRequest uint64
	Cursor      JobCursor
	Scanned     bool // all lists were passed
}

// JobCursor is the last edge that a job has passed.
type JobCursor struct {
	Type graph.EdgeType
	Dir  graph.Direction
	Peer uint64
}

const markVersion = 1

func (m *Mark) Encode() []byte {
	b := []byte{markVersion, byte(m.State), BoolByte(m.Scanned)}
	for _, n := range []uint64{m.Job, uint64(m.StartTime), m.Total, m.Done, m.LastRequest, uint64(m.Cursor.Type), uint64(m.Cursor.Dir), m.Cursor.Peer} {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func BoolByte(ok bool) byte {
	if ok {
		return 1
	}
	return 0
}

func DecodeMark(row []byte) (Mark, error) {
	d := wire.Decoder{Rest: row}
	if v := d.Byte(); v != markVersion && d.Err == nil {
		d.Failf("mark: version %d", v)
	}
	m := Mark{State: graph.VertexState(d.Byte()), Scanned: d.Byte() != 0}
	m.Job, m.StartTime, m.Total, m.Done, m.LastRequest = d.Uvarint(), int64(d.Uvarint()), d.Uvarint(), d.Uvarint(), d.Uvarint()
	m.Cursor = JobCursor{graph.EdgeType(d.Uint16()), graph.Direction(d.Uint16()), d.Uvarint()}
	if (m.State == graph.VertexActive || m.State > graph.VertexRestoring || m.Cursor.Dir > graph.HiddenIn) && d.Err == nil {
		d.Failf("mark: state %d, direction %d", m.State, m.Cursor.Dir)
	}
	return m, d.Finish()
}

func (m *Mark) Describe(v graph.Vertex) graph.VertexJob {
	return graph.VertexJob{Vertex: v, State: m.State, StartTime: m.StartTime, Total: m.Total, Done: m.Done}
}

// Running reports whether a job is at work.
func (m *Mark) Running() bool { return m.State != graph.VertexHidden }
