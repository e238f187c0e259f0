package view

import (
	"bytes"
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// NextAnnouncement plans the next step of the first of v.Announcements. The step scans at most maxScanned vertices,
// and stops early once maxValues of them have a value.
//
// The snapshot has every value from the time when the counter became complete. It may lack later changes, but those
// have records of their own.
func (v *View) NextAnnouncement(maxValues, maxScanned int) (s codec.AnnouncementStep, err error) {
	cursor := v.Announcements[0]
	s.DerivedName = cursor.DerivedName
	s.From = cursor.UpTo
	s.To = codec.AfterSlot(v.Descriptor.Last)

	it, err := v.Snapshot.NewIter(codec.DataSpan(v.Descriptor))
	if err != nil {
		return s, err
	}
	defer it.Close()

	for at := s.From.ClampTo(v.Descriptor); ; maxScanned-- {
		if maxScanned == 0 || len(s.IDs) == maxValues {
			s.To = at
			return s, nil
		}

		vertex, ok := seekVertexAfter(it, at, s.Vertex)
		if !ok {
			return s, it.Error()
		}
		at = codec.PrefixOf(vertex)

		ref := codec.CounterRowRef(&graph.CounterRef{Vertex: vertex, Metric: s.Metric})
		hasValue, err := seekCounter(it, ref)
		if err != nil {
			return s, err
		}
		if hasValue {
			s.IDs = append(s.IDs, vertex.ID)
		}
	}
}

// seekVertexAfter moves it to the first row of a vertex of type t that follows p.
func seekVertexAfter(it kv.Iterator, p codec.VertexPrefix, t graph.VertexType) (graph.Vertex, bool) {
	for ok := it.SeekGE(codec.UpperBound(p)); ok; {
		slot := graph.Slot(binary.BigEndian.Uint16(it.Key()))
		switch span := codec.VertexTypeSpan(slot, t); {
		case span.Contains(it.Key()):
			return codec.VertexOfKey(it.Key())
		case bytes.Compare(it.Key(), span.Lower) < 0:
			ok = it.SeekGE(span.Lower)
		default:
			ok = it.SeekGE(codec.VertexTypeSpan(slot+1, t).Lower)
		}
	}
	return graph.Vertex{}, false
}

// seekCounter moves it to the row of a counter that does not expire, and reports whether the counter exists.
func seekCounter(it kv.Iterator, ref counter.Ref) (bool, error) {
	if !it.SeekGE(ref.Row) || !bytes.Equal(it.Key(), ref.Row) {
		return false, it.Error()
	}

	value, err := it.Value()
	if err != nil {
		return false, err
	}
	row, err := counter.ParseRow(value)
	return row.Get(ref.Field, 0).Exists, err
}
