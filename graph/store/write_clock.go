package store

import (
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/clock"
)

// checkEdgeExpiries calls checkExpiry for each mutation whose expiry time is known before it is applied.
func (w *Writer) checkEdgeExpiries(schema *graph.Schema, mutations []graph.Mutation) error {
	for i := range mutations {
		m := &mutations[i]
		if m.Op == graph.OpDelete || m.Keep.Has(graph.FieldExpiry) {
			continue
		}

		def, _ := schema.EdgeTypeByID(m.Type)
		expireAt := edgelist.Edge{Props: m.Props}.ExpireAt()
		if expireAt == 0 && m.Time != 0 && def.TTL != 0 {
			expireAt = m.Time + def.TTL.Microseconds()
		}
		if expireAt == 0 {
			continue
		}

		if err := w.checkExpiry(graph.SlotOf(def.ForwardList(m.Src).Vertex), expireAt); err != nil {
			return err
		}
	}

	return nil
}

// checkCounterExpiries calls checkExpiry for each edit that has an expiry time.
func (w *Writer) checkCounterExpiries(edits []graph.CounterEdit) error {
	for i := range edits {
		e := &edits[i]
		if e.ExpireAt == 0 {
			continue
		}
		if err := w.checkExpiry(e.Counter.Slot(), e.ExpireAt); err != nil {
			return err
		}
	}
	return nil
}

// checkExpiry rejects a future expiry time that the log of the slot's shard has already passed. The shard
// would acknowledge the write and then drop it.
func (w *Writer) checkExpiry(slot graph.Slot, expireAt int64) error {
	r := w.replicas.Get(w.meta.ShardOf(slot))
	if r == nil {
		return nil
	}
	lead := r.LogAhead()
	if lead == 0 {
		return nil
	}
	remaining := expireAt - w.meta.NowMicros()
	if remaining <= 0 || remaining > lead.Microseconds() {
		return nil
	}
	return graph.Invalidf("expire_at", "a time that the shard's log has not reached",
		"the log of shard %d is %s the cluster time; correct the nodes' clocks and run `liana cluster reset-clock`",
		r.ID, clock.Describe(lead))
}

// checkEdgeTimes calls checkFutureTime for each mutation whose time is too far ahead.
func (w *Writer) checkEdgeTimes(schema *graph.Schema, mutations []graph.Mutation) error {
	now := w.meta.NowMicros()
	for i := range mutations {
		m := &mutations[i]
		if !graph.IsTooFarAhead(m.Time, now) {
			continue
		}

		def, _ := schema.EdgeTypeByID(m.Type)
		if err := w.checkFutureTime(graph.SlotOf(def.ForwardList(m.Src).Vertex), m.Time); err != nil {
			return err
		}
	}
	return nil
}

// checkCounterTimes is like checkEdgeTimes for edits.
func (w *Writer) checkCounterTimes(edits []graph.CounterEdit) error {
	now := w.meta.NowMicros()
	for i := range edits {
		e := &edits[i]
		if !graph.IsTooFarAhead(e.Time, now) {
			continue
		}

		if err := w.checkFutureTime(e.Counter.Slot(), e.Time); err != nil {
			return err
		}
	}
	return nil
}

// checkFutureTime rejects a time that is too far ahead if the slot's shard would accept it. That is so between the
// moments at which this node and the shard reach graph.FutureTimesLevel.
func (w *Writer) checkFutureTime(slot graph.Slot, t int64) error {
	r := w.replicas.Get(w.meta.ShardOf(slot))
	if r == nil {
		return nil // The write will not be proposed here.
	}
	if v := r.Views.Peek(); v != nil && v.FeatureLevel >= graph.FutureTimesLevel {
		return nil
	}
	return graph.TimeRangeError("time", t)
}
