package view

import (
	"bytes"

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

	types := []graph.VertexType{s.Vertex}
	at := s.From.ClampTo(v.Descriptor)
	for ok := it.SeekGE(codec.UpperBound(at)); ok; ok = codec.MoveForward(it, codec.UpperBound(at)) {
		if maxScanned == 0 || len(s.IDs) == maxValues {
			s.To = at
			return s, nil
		}
		maxScanned--

		vertex, found := codec.MoveToVertex(it, types)
		if !found {
			break
		}
		at = codec.PrefixOf(vertex)

		ref := codec.CounterRowRef(&graph.CounterRef{Vertex: vertex, Metric: s.Metric})
		if !codec.MoveForward(it, ref.Row) {
			break
		}
		hasValue, err := isAtCounter(it, ref)
		if err != nil {
			return s, err
		}
		if hasValue {
			s.IDs = append(s.IDs, vertex.ID)
		}
	}
	return s, it.Error()
}

// isAtCounter reports whether the current row has the given counter, which must be one that does not expire.
func isAtCounter(it kv.Iterator, ref counter.Ref) (bool, error) {
	if !bytes.Equal(it.Key(), ref.Row) {
		return false, nil
	}

	value, err := it.Value()
	if err != nil {
		return false, err
	}
	row, err := counter.ParseRow(value)
	return row.Get(ref.Field, 0).Exists, err
}
