package store

import (
	"maps"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

type stream struct {
	codec.Stream
	outDirty, inDirty bool
	renewed           bool
	open              codec.RowWriter
}

// stream returns the stream to peer. The map is replaced, not changed, so that
// readers may look into it at any time.
func (m *Machine) stream(peer uint32) *stream {
	old := *m.streams.Load()
	if s, ok := old[peer]; ok {
		return s
	}
	s := &stream{Stream: codec.Stream{Peer: peer}}
	all := maps.Clone(old)
	all[peer] = s
	m.streams.Store(&all)
	return s
}

// outStream returns the stream to peer, and notes that it is used.
func (m *Machine) outStream(peer uint32) *stream {
	s := m.stream(peer)
	if s.Last == 0 {
		s.outDirty = true
	}
	return s
}

func (s *stream) send(rec *codec.Record) {
	s.Last = rec.Pos
	s.open.Add(rec)
}

// applyDeliver applies the part of a delivery that lies past the cursor (RULES B1).
func (m *Machine) applyDeliver(body []byte) (codec.DeliverResult, error) {
	v, err := codec.DecodeDelivery(body)
	if err != nil {
		return codec.DeliverResult{}, err
	}
	s := m.stream(v.From)
	switch {
	case v.Epoch != m.restore.epoch:
		return codec.DeliverResult{Cursor: s.Cursor, Rejected: "another epoch"}, nil
	case !s.HasCursor && !m.follows(v.Predecessor):
		return codec.DeliverResult{Cursor: s.Cursor, Rejected: "records of its predecessor are missing"}, nil
	case v.After > s.Cursor:
		return codec.DeliverResult{Cursor: s.Cursor, Rejected: "records are missing before it"}, nil
	case v.SchemaVersion > m.schema.Version:
		return codec.DeliverResult{Cursor: s.Cursor, Rejected: "a newer schema"}, nil
	}
	if moved, err := m.foreign(v, s.Cursor); err != nil || moved {
		return codec.DeliverResult{Cursor: s.Cursor, Rejected: "a slot is not owned", Owners: m.owners}, err
	}
	if !s.HasCursor {
		s.HasCursor, s.inDirty = true, true
	}
	for _, row := range v.Rows {
		r := codec.ReadRow(row)
		for r.Next() {
			if r.Rec.Pos <= s.Cursor {
				continue
			}
			if err := m.receive(&r.Rec); err != nil {
				return codec.DeliverResult{}, err
			}
			s.Cursor, s.inDirty = r.Rec.Pos, true
		}
		if err := r.Err(); err != nil {
			return codec.DeliverResult{}, err
		}
	}
	if v.UpTo > s.Cursor {
		s.Cursor, s.inDirty = v.UpTo, true
	}
	return codec.DeliverResult{Cursor: s.Cursor}, nil
}

// follows reports whether everything of a predecessor is applied here.
func (m *Machine) follows(p codec.Predecessor) bool {
	if p.Base == 0 {
		return true
	}
	s, ok := (*m.streams.Load())[p.Shard]
	return ok && s.Cursor >= p.Base
}

// foreign reports whether the delivery holds a record past the cursor for a slot of
// another shard.
func (m *Machine) foreign(v *codec.Delivery, cursor uint64) (bool, error) {
	for _, row := range v.Rows {
		r := codec.ReadRow(row)
		for r.Next() {
			if r.Rec.Pos > cursor && !m.owns(graph.SlotOf(r.Rec.List.Vertex)) {
				return true, nil
			}
		}
		if err := r.Err(); err != nil {
			return false, err
		}
	}
	return false, nil
}

func (m *Machine) receive(rec *codec.Record) error {
	switch rec.Kind {
	case codec.RecAdd, codec.RecDelete, codec.RecUpdate, codec.RecHide, codec.RecShow, codec.RecDeleteHidden, codec.RecSync:
		return m.mirror(rec)
	case codec.RecRequestDelete, codec.RecRequestHide, codec.RecRequestShow:
		return m.grant(rec)
	case codec.RecDerived:
		return m.applyDerived(rec)
	}
	return kv.Corruptionf("record kind %d in a delivery", rec.Kind)
}

func (m *Machine) applyTrim(body []byte) error {
	t, err := codec.DecodeTrim(body)
	if err != nil {
		return err
	}
	s := m.stream(t.To)
	if t.Epoch != m.restore.epoch || t.Pos <= s.Trimmed || t.Pos > s.Last {
		return nil
	}
	s.Trimmed, s.outDirty = t.Pos, true
	m.trims = append(m.trims, t)
	return nil
}
