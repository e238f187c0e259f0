package state

import (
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
	deleted, err := ew.counters.state.Get(codec.TombstoneRef(w.list(), w.dst), now)
	if err != nil || deleted.Value >= w.edge.Time {
		return graph.Unchanged, err
	}
	w.op = graph.OpUpsert
	return 0, nil
}

// rememberDelete leaves a tombstone if the edge's type needs one.
func (ew *edgeWriter) rememberDelete(f forwardEdge, time int64) error {
	if f.def.ConflictWindow == 0 {
		return nil
	}
	ref, now := codec.TombstoneRef(f.list(), f.dst), ew.meta.clock.Now
	old, err := ew.counters.state.Get(ref, now)
	if err == nil && old.Value < time {
		expireAt := max(time, now) + f.def.ConflictWindow.Microseconds() + 1
		_, err = ew.counters.state.Edit(counter.Edit{Ref: ref, Kind: counter.Put, Value: time, ExpireAt: expireAt}, now)
	}
	return err
}
