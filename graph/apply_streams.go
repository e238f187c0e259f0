package graph

import (
	"maps"

	"github.com/lianadb/liana/kv"
)

// stream is both directions between this shard and a peer. Records on it are
// numbered by the sender's change counter; a delivery says after which number it
// begins, so gaps are told from losses.
//
// All streams of a shard share one epoch, restore.epoch.
//
// Invariant: trimmed <= acknowledged by the peer <= last.
type Stream struct {
	Peer uint32

	// The outgoing direction.
	Trimmed     uint64 // rows up to this position are deleted
	Last        uint64 // position of the last record, or Reach if that is higher
	Reach       uint64 // the peer's cursor must reach this position even if no record has it
	Predecessor predecessor

	// The incoming direction.
	HasCursor bool   // the cursor was set by a delivery or inherited in a split
	Cursor    uint64 // all records up to this position are applied
}

type stream struct {
	Stream
	outDirty, inDirty bool
	renewed           bool
	open              rowWriter
}

// predecessor is the stream that a child's stream goes on from: of shard, up to base.
// The zero value is none.
type predecessor struct {
	shard uint32
	base  uint64
}

// stream returns the stream to peer. The map is replaced, not changed, so that
// readers may look into it at any time.
func (m *Machine) stream(peer uint32) *stream {
	old := *m.streams.Load()
	if s, ok := old[peer]; ok {
		return s
	}
	s := &stream{Stream: Stream{Peer: peer}}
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

func (s *stream) send(rec *record) {
	s.Last = rec.pos
	s.open.add(rec)
}

// deliverResult answers a deliver command. Refused says why nothing was applied
// ("" where it was, or had been before); the cursor says where to go on.
type deliverResult struct {
	Cursor   uint64
	Rejected string
	owners   Owners // of slots, where the sender does not know them
}

// applyDeliver applies the part of a delivery that lies past the cursor (RULES B1).
func (m *Machine) applyDeliver(kind byte, body []byte) (deliverResult, error) {
	v, err := decodeDelivery(kind, body)
	if err != nil {
		return deliverResult{}, err
	}
	s := m.stream(v.from)
	switch {
	case v.epoch != m.restore.epoch:
		return deliverResult{Cursor: s.Cursor, Rejected: "another epoch"}, nil
	case !s.HasCursor && !m.follows(v.Predecessor):
		return deliverResult{Cursor: s.Cursor, Rejected: "records of its predecessor are missing"}, nil
	case v.after > s.Cursor:
		return deliverResult{Cursor: s.Cursor, Rejected: "records are missing before it"}, nil
	case v.SchemaVersion > m.schema.Version:
		return deliverResult{Cursor: s.Cursor, Rejected: "a newer schema"}, nil
	}
	if moved, err := m.foreign(v, s.Cursor); err != nil || moved {
		return deliverResult{Cursor: s.Cursor, Rejected: "a slot is not owned", owners: m.owners}, err
	}
	if !s.HasCursor {
		s.HasCursor, s.inDirty = true, true
	}
	for _, row := range v.rows {
		r := readRow(row)
		for r.next() {
			if r.rec.pos <= s.Cursor {
				continue
			}
			if err := m.receive(&r.rec); err != nil {
				return deliverResult{}, err
			}
			s.Cursor, s.inDirty = r.rec.pos, true
		}
		if err := r.err(); err != nil {
			return deliverResult{}, err
		}
	}
	if v.upTo > s.Cursor {
		s.Cursor, s.inDirty = v.upTo, true
	}
	return deliverResult{Cursor: s.Cursor}, nil
}

// follows reports whether everything of a predecessor is applied here.
func (m *Machine) follows(p predecessor) bool {
	if p.base == 0 {
		return true
	}
	s, ok := (*m.streams.Load())[p.shard]
	return ok && s.Cursor >= p.base
}

// foreign reports whether the delivery holds a record past the cursor for a slot of
// another shard.
func (m *Machine) foreign(v *delivery, cursor uint64) (bool, error) {
	for _, row := range v.rows {
		r := readRow(row)
		for r.next() {
			if r.rec.pos > cursor && !m.owns(SlotOf(r.rec.list.Vertex)) {
				return true, nil
			}
		}
		if err := r.err(); err != nil {
			return false, err
		}
	}
	return false, nil
}

func (m *Machine) receive(rec *record) error {
	switch rec.kind {
	case recAdd, recDelete, recUpdate, recHide, recShow, RecDeleteHidden, RecSync:
		return m.mirror(rec)
	case RecRequestDelete, RecRequestHide, RecRequestShow:
		return m.grant(rec)
	case recDerived:
		return m.applyDerived(rec)
	}
	return kv.Corruptionf("record kind %d in a delivery", rec.kind)
}

func (m *Machine) applyTrim(body []byte) error {
	t, err := decodeTrim(body)
	if err != nil {
		return err
	}
	s := m.stream(t.to)
	if t.epoch != m.restore.epoch || t.pos <= s.Trimmed || t.pos > s.Last {
		return nil
	}
	s.Trimmed, s.outDirty = t.pos, true
	m.trims = append(m.trims, t)
	return nil
}
