package store

import (
	"encoding/binary"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// marks are those of a shard's vertices, with what is to be cut of them.
type marks struct {
	of    map[graph.Vertex]codec.Mark
	dirty map[graph.Vertex]struct{}
	jobs  map[graph.Vertex]struct{} // of of, those with a job at work: few, where hidden ones may be many
}

func newMarks() marks {
	return marks{of: map[graph.Vertex]codec.Mark{}, dirty: map[graph.Vertex]struct{}{}, jobs: map[graph.Vertex]struct{}{}}
}

func (m *marks) state(v graph.Vertex) graph.VertexState {
	if len(m.of) == 0 {
		return graph.VertexActive
	}
	return m.of[v].State
}

// set gives a vertex its mark; one that is plain takes it away.
func (m *marks) set(v graph.Vertex, mk codec.Mark) {
	delete(m.jobs, v)
	m.dirty[v] = struct{}{}
	if mk.State == graph.VertexActive {
		delete(m.of, v)
		return
	}
	if m.of[v] = mk; mk.Running() {
		m.jobs[v] = struct{}{}
	}
}

// cut writes what was changed. The order does not matter to a batch of single rows.
func (m *marks) cut(b kv.Batch) error {
	for v := range m.dirty {
		mk, ok := m.of[v]
		var err error
		if ok {
			err = b.Set(codec.MarkKey(nil, v), mk.Encode())
		} else {
			err = b.Delete(codec.MarkKey(nil, v))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// loadMarks reads the marks of a range of slots.
func loadMarks(r kv.Reader, own *graph.ShardDescriptor) (m marks, err error) {
	m = newMarks()
	it, err := r.NewIter(codec.DataSpan(own))
	if err != nil {
		return m, err
	}
	defer it.Close()
	for slot := own.First; slot <= own.Last; slot++ {
		key := binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(nil, uint16(slot)), codec.TypeMark)
		for ok := it.SeekGE(key); ok; ok = it.Next() {
			v, is := codec.ParseMarkKey(it.Key())
			if !is || graph.SlotOf(v) != slot {
				break
			}
			row, err := it.Value()
			if err != nil {
				return m, err
			}
			mk, err := codec.DecodeMark(row)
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
func (m *marks) drop(own *graph.ShardDescriptor) {
	for v := range m.of {
		if !own.Owns(graph.SlotOf(v)) {
			delete(m.of, v)
			delete(m.jobs, v)
		}
	}
}
