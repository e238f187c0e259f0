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
