package graph

import (
	"encoding/binary"
	"fmt"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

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
	Vertex Vertex
	State  VertexState
	Began  int64 // log time, µs
	// Total are the edges that the vertex had when the job began, Done those that the job
	// has passed. More may come while it runs.
	Total, Done uint64
}

// mark is what a shard notes of a vertex that is not plain. It lies under the vertex's
// slot:
//
//	row: version [1] state [1] through [1] | job, began, total, done, asked (uvarint)
//	     | edge type, direction, peer (uvarint): where the job has come to
type mark struct {
	state VertexState
	// job is the position at which it began, and names it.
	job         uint64
	began       int64
	total, done uint64
	// LastRequest is the position of the last ask that the job has sent; 0: none.
	LastRequest uint64
	Cursor      JobCursor
	Scanned     bool // all lists were passed
}

// JobCursor is the last edge that a job has passed.
type JobCursor struct {
	Type EdgeType
	dir  Direction
	peer uint64
}

const markVersion = 1

func markKey(b []byte, v Vertex) []byte {
	b = binary.BigEndian.AppendUint16(b, uint16(SlotOf(v)))
	b = binary.BigEndian.AppendUint16(b, typeMark)
	b = binary.BigEndian.AppendUint16(b, uint16(v.Type))
	return binary.BigEndian.AppendUint64(b, v.ID)
}

// parseMarkKey reads a key, and reports whether it is that of a mark.
func parseMarkKey(k []byte) (Vertex, bool) {
	if len(k) != 14 || binary.BigEndian.Uint16(k[2:]) != typeMark {
		return Vertex{}, false
	}
	return Vertex{VertexType(binary.BigEndian.Uint16(k[4:])), binary.BigEndian.Uint64(k[6:])}, true
}

func (m *mark) encode() []byte {
	b := []byte{markVersion, byte(m.state), BoolByte(m.Scanned)}
	for _, n := range []uint64{m.job, uint64(m.began), m.total, m.done, m.LastRequest, uint64(m.Cursor.Type), uint64(m.Cursor.dir), m.Cursor.peer} {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func BoolByte(is bool) byte {
	if is {
		return 1
	}
	return 0
}

func decodeMark(row []byte) (mark, error) {
	d := wire.Decoder{Rest: row}
	if v := d.Byte(); v != markVersion && d.Err == nil {
		d.Failf("mark: version %d", v)
	}
	m := mark{state: VertexState(d.Byte()), Scanned: d.Byte() != 0}
	m.job, m.began, m.total, m.done, m.LastRequest = d.Uvarint(), int64(d.Uvarint()), d.Uvarint(), d.Uvarint(), d.Uvarint()
	m.Cursor = JobCursor{EdgeType(d.Uint16()), Direction(d.Uint16()), d.Uvarint()}
	if (m.state == VertexActive || m.state > VertexRestoring || m.Cursor.dir > HiddenIn) && d.Err == nil {
		d.Failf("mark: state %d, direction %d", m.state, m.Cursor.dir)
	}
	return m, d.Finish()
}

func (m *mark) describe(v Vertex) VertexJob {
	return VertexJob{Vertex: v, State: m.state, Began: m.began, Total: m.total, Done: m.done}
}

// running reports whether a job is at work.
func (m *mark) running() bool { return m.state != VertexHidden }

// marks are those of a shard's vertices, with what is to be cut of them.
type marks struct {
	of    map[Vertex]mark
	dirty map[Vertex]struct{}
	jobs  map[Vertex]struct{} // of of, those with a job at work: few, where hidden ones may be many
}

func newMarks() marks {
	return marks{of: map[Vertex]mark{}, dirty: map[Vertex]struct{}{}, jobs: map[Vertex]struct{}{}}
}

func (m *marks) state(v Vertex) VertexState {
	if len(m.of) == 0 {
		return VertexActive
	}
	return m.of[v].state
}

// set gives a vertex its mark; one that is plain takes it away.
func (m *marks) set(v Vertex, mk mark) {
	delete(m.jobs, v)
	m.dirty[v] = struct{}{}
	if mk.state == VertexActive {
		delete(m.of, v)
		return
	}
	if m.of[v] = mk; mk.running() {
		m.jobs[v] = struct{}{}
	}
}

// cut writes what was changed. The order does not matter to a batch of single rows.
func (m *marks) cut(b kv.Batch) error {
	for v := range m.dirty {
		mk, ok := m.of[v]
		var err error
		if ok {
			err = b.Set(markKey(nil, v), mk.encode())
		} else {
			err = b.Delete(markKey(nil, v))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// loadMarks reads the marks of a range of slots.
func loadMarks(r kv.Reader, own *ShardDescriptor) (m marks, err error) {
	m = newMarks()
	it, err := r.NewIter(dataSpan(own))
	if err != nil {
		return m, err
	}
	defer it.Close()
	for slot := own.First; slot <= own.Last; slot++ {
		key := binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(nil, uint16(slot)), typeMark)
		for ok := it.SeekGE(key); ok; ok = it.Next() {
			v, is := parseMarkKey(it.Key())
			if !is || SlotOf(v) != slot {
				break
			}
			row, err := it.Value()
			if err != nil {
				return m, err
			}
			mk, err := decodeMark(row)
			if err != nil {
				return m, fmt.Errorf("mark of vertex %v: %w", v, err)
			}
			m.set(v, mk)
		}
	}
	clear(m.dirty)
	return m, it.Error()
}

// drop forgets the marks of slots that are another shard's now.
func (m *marks) drop(own *ShardDescriptor) {
	for v := range m.of {
		if !own.owns(SlotOf(v)) {
			delete(m.of, v)
			delete(m.jobs, v)
		}
	}
}
