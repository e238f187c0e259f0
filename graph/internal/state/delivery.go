package state

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// applyDeliver applies the deliveries in a CmdDeliver and returns one result for each.
func (m *Machine) applyDeliver(body []byte) ([]codec.DeliverResult, error) {
	const typicalDeliveryBytes = 32
	results := make([]codec.DeliverResult, 0, min(len(body)/typicalDeliveryBytes, len(m.meta.owners)))
	err := codec.ForEachDelivery(body, func(d *codec.Delivery) error {
		res, err := m.applyDelivery(d)
		results = append(results, res)
		return err
	})
	if len(results) > 0 && m.wasSplit() {
		// A cursor covers only the slots that this shard still owns, so a sender needs the slot owners
		// even if its delivery is accepted. To keep the response small, only the first result has them.
		results[0].Owners = m.meta.owners
	}
	return results, err
}

// applyDelivery applies a batch of records from another shard, skipping those that are already
// applied. It rejects the batch if earlier records are missing, and the rest of it if the work budget is
// used up. The result always carries the last applied position, from which the sender resumes.
func (m *Machine) applyDelivery(d *codec.Delivery) (codec.DeliverResult, error) {
	if err := m.raiseLevel(d.FeatureLevel); err != nil {
		return codec.DeliverResult{}, err
	}

	s := m.streams.get(d.From)
	res, err := m.validateDelivery(d, s)
	if err != nil {
		return res, err
	}
	if res.Rejected != "" {
		return res, nil
	}

	applied := 0
	for _, row := range d.Rows {
		for r := codec.ReadRow(row); r.Next(); {
			// A sender repeats records whose result it has not seen. The cursor makes each take effect once.
			if r.Rec.Position <= s.Cursor {
				continue
			}
			if !m.work.allows(applied) {
				return codec.DeliverResult{Cursor: s.Cursor, Rejected: "the log entry has reached its work limit"}, nil
			}

			applied++
			m.work.charge(1)
			m.noticeUncertainRecord(d, r.Rec.Position)
			m.noticeRecovery(d, s, r.Rec.Position)
			if err := m.applyRecord(d.From, &r.Rec); err != nil {
				return codec.DeliverResult{}, err
			}
			m.streams.setCursor(s, r.Rec.Position)
		}
	}

	if !s.HasCursor || d.UpTo > s.Cursor {
		m.noticeRecovery(d, s, d.UpTo)
		m.streams.setCursor(s, d.UpTo)
	}
	return codec.DeliverResult{Cursor: s.Cursor}, nil
}

// validateDelivery decides whether a delivery is accepted. It returns an error if a row is malformed.
func (m *Machine) validateDelivery(d *codec.Delivery, s *stream) (codec.DeliverResult, error) {
	res := codec.DeliverResult{Cursor: s.Cursor}
	switch {
	case s.Cursor < d.Predecessor.Base && m.streams.get(d.Predecessor.Shard).Cursor < d.Predecessor.Base:
		// The stream has a lower cursor, rather than none, if the split was lost and has been repeated.
		res.Rejected = "earlier records from the shard that the sender was split from have not arrived yet"
	case d.After > s.Cursor:
		res.Rejected = "earlier records have not arrived yet"
	case d.SchemaVersion > m.meta.schema.Version:
		res.Rejected = "the receiver does not have the sender's schema yet"
	}

	for i := 0; i < len(d.Rows) && res.Rejected == ""; i++ {
		r := codec.ReadRow(d.Rows[i])
		for r.Next() {
			if r.Rec.Position > s.Cursor && !m.meta.serves(graph.SlotOf(r.Rec.List.Vertex)) {
				res.Rejected = "a delivered record belongs to a slot that the receiving shard does not serve"
				res.Owners = m.meta.owners
			}
		}
		if err := r.Err(); err != nil {
			return res, err
		}
	}

	return res, nil
}

func (m *Machine) applyRecord(from uint32, rec *codec.Record) error {
	if m.meta.schema.EdgeTypeDropped(rec.List.Type) {
		return nil // The sender wrote the record before it learned of the drop.
	}
	switch rec.Kind {
	case codec.RecAdd, codec.RecDelete, codec.RecUpdate, codec.RecHide, codec.RecShow, codec.RecDeleteHidden,
		codec.RecStoreHidden, codec.RecSync:
		return m.edges.applyInverse(rec)
	case codec.RecRequestDelete, codec.RecRequestHide, codec.RecRequestShow:
		return m.edges.applyRequest(rec)
	case codec.RecDerived:
		m.work.charge(seekWork)
		logged := *rec
		logged.Source = codec.StreamPosition{Shard: from, Position: rec.Position}
		m.log.appendInternal(logged)
		return m.counters.addDerived(rec.Counter(), rec.DerivedDelta())
	}
	return kv.Corruptionf("unexpected record kind %d in a delivery", rec.Kind)
}

// applyStreamEnd returns the position of the last outbox record addressed to the shard that
// owns the requested slot. The query goes through the Raft log, so the result covers all previously
// acknowledged writes.
func (m *Machine) applyStreamEnd(slot graph.Slot) codec.DeliverResult {
	owners := m.meta.owners
	return codec.DeliverResult{Cursor: m.streams.get(owners.OfSlot(slot).Shard).Last, Owners: owners}
}

// applyBarrier answers the query that codec.Barrier describes.
func (m *Machine) applyBarrier(pos graph.Position) (codec.DeliverResult, error) {
	res := codec.DeliverResult{Cursor: m.log.pos, Owners: m.meta.owners}
	stored, err := m.streams.hasSharedUpTo(pos)
	if stored || !m.streams.trimmedUpTo(pos) {
		res.Rejected = "the outbox still has records"
	} else if m.purge.running != nil { // Vertex jobs leave the edges of dropped types to the purge.
		res.Rejected = "the shard still has rows of dropped types"
	}
	return res, err
}
