package state

import (
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/counter"
)

// An edge of a type with a graph.EdgeOptions.ConflictWindow is a last-writer-wins register. Its state is
// the greatest of its writes in one total order, so neither the order of arrival nor a repetition matters.
// Writes are ordered by time. At equal times, a delete is greater than an add.
//
// A delete leaves a tombstone, which is an expiring counter that holds the delete's time. The tombstone
// outlives the window, so every write that could lose against it is rejected as too old by then.
//
// A clear or a vertex deletion also leaves a tombstone for each whole list, which covers the edges that
// have not arrived yet. The source's shard cannot read the tombstone of an inverse list. It accepts an
// older add, and the destination's shard then requests that it delete the edge.

// listTombstoneMargin extends the life of a list's tombstone. It covers the delivery of an add that another
// shard accepted at the end of the window, and the difference between their clocks.
const listTombstoneMargin = time.Hour

// resolveConflict returns 0 if w wins and must be applied, and otherwise its outcome.
func (ew *edgeWriter) resolveConflict(w *write, allowOld bool) (graph.Outcome, error) {
	now, exists := ew.meta.clock.Now, w.visible || w.hidden
	switch {
	case !allowOld && w.edge.Time < now-w.def.ConflictWindow.Microseconds():
		return graph.RejectedTooOld, nil
	case w.op == graph.OpDelete && exists && w.old.Time > w.edge.Time:
		return graph.Unchanged, nil
	case w.op == graph.OpDelete:
		return 0, nil
	case exists && graph.CompareAdds(w.edge, w.old) <= 0:
		return graph.Unchanged, nil
	}
	for _, neighbor := range [...]uint64{w.dst, codec.AllNeighbors} {
		deleted, err := ew.counters.state.Get(codec.TombstoneRef(w.list(), neighbor), now)
		if err != nil || deleted.Value >= w.edge.Time {
			return graph.Unchanged, err
		}
	}
	w.op = graph.OpUpsert
	return 0, nil
}

// resolveInverseConflict requests the deletion of a new inverse edge if it loses against the tombstone of its list.
func (ew *edgeWriter) resolveInverseConflict(rec *codec.Record) error {
	if def, ok := ew.meta.schema.EdgeTypeByID(rec.List.Type); !ok || def.ConflictWindow == 0 {
		return nil
	}
	deleted, err := ew.counters.state.Get(codec.TombstoneRef(rec.List, codec.AllNeighbors), ew.meta.clock.Now)
	if err != nil || deleted.Value < rec.Time {
		return err
	}
	return ew.request(deleteRequest(codec.DeleteUpToTime, deleted.Value), rec.List, rec.Neighbor)
}

// rememberDelete leaves a tombstone for the edge to neighbor in l, or for codec.AllNeighbors, if the
// edge type needs one.
func (ew *edgeWriter) rememberDelete(def *graph.EdgeTypeDef, l graph.ListKey, neighbor uint64, at int64) error {
	period := def.ConflictWindow
	if period == 0 || ew.replaying {
		return nil
	}
	if neighbor == codec.AllNeighbors {
		period += listTombstoneMargin
	}
	ref, now := codec.TombstoneRef(l, neighbor), ew.meta.clock.Now
	old, err := ew.counters.state.Get(ref, now)
	if err == nil && old.Value < at {
		expireAt := max(at, now) + period.Microseconds() + 1
		_, err = ew.counters.state.Edit(counter.Edit{Ref: ref, Kind: counter.Put, Value: at, ExpireAt: expireAt}, now)
		ew.log.appendState(ref.Row, codec.EncodeCounterState(codec.CounterState{Value: at, ExpireAt: expireAt}))
	}
	return err
}
