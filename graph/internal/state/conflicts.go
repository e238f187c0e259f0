package state

import (
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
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

// maxTimeLead exceeds the sum of the five minutes by which a client's time may be in the future, and of the
// difference between the clocks of two shards.
const maxTimeLead = 10 * time.Minute

// resolveConflict returns 0 if d wins and must be applied, and otherwise its outcome.
func (ew *edgeWriter) resolveConflict(d *edgeDraft, allowOld bool) (graph.Outcome, error) {
	now := ew.meta.clock.Now
	exists := d.exists() && !ew.meta.isFromWrongClock(d.old.Time)
	switch {
	case !allowOld && d.edge.Time < now-d.def.ConflictWindow.Microseconds():
		return graph.RejectedTooOld, nil
	case d.op == graph.OpDelete && exists && d.old.Time > d.edge.Time:
		return graph.Unchanged, nil
	case d.op == graph.OpDelete:
		return 0, nil
	case exists && graph.CompareAdds(d.edge, d.old) <= 0:
		return graph.Unchanged, nil
	}

	deleted, err := ew.lastDelete(d.forwardEdge)
	if err != nil {
		return 0, err
	}
	if deleted >= d.edge.Time {
		return graph.Unchanged, nil
	}

	cleared, err := ew.isInClearedPeriod(d.list(), d.edge.Time)
	if err != nil {
		return 0, err
	}
	if cleared && !d.newest {
		_, err := ew.delete(d.forwardEdge, deletion{time: d.edge.Time, cause: graph.CauseJob})
		return graph.Unchanged, err
	}

	d.op = graph.OpUpsert
	return 0, nil
}

// lastDelete returns the latest time in the tombstones of an edge and of its source's list, or 0.
func (ew *edgeWriter) lastDelete(f forwardEdge) (int64, error) {
	edge, err := ew.tombstone(f.list(), f.dst)
	if err != nil {
		return 0, err
	}
	list, err := ew.tombstone(f.list(), codec.AllNeighbors)
	return max(edge, list), err
}

// tombstone returns the time of the last delete of the edge to neighbor in l, or 0.
func (ew *edgeWriter) tombstone(l graph.ListKey, neighbor uint64) (int64, error) {
	deleted, err := ew.counters.state.Get(codec.TombstoneRef(l, neighbor), ew.meta.clock.Now)
	if ew.meta.isFromWrongClock(deleted.Value) {
		return 0, err
	}
	return deleted.Value, err
}

// isFromWrongClock reports whether a stored time is later than any that a write can have now. That happens
// after the log time was set back, and in a backup that was taken with a wrong clock. Such a time wins no
// conflict, or its edge could not be changed until then.
func (md *metadata) isFromWrongClock(t int64) bool {
	return t > md.clock.Now+maxTimeLead.Microseconds()
}

// rejectsAsFuture reports whether the shard must reject a write because of its time t.
func (md *metadata) rejectsAsFuture(t int64) bool {
	return md.featureLevel >= graph.FutureTimesLevel && graph.IsTooFarAhead(t, md.clock.Now)
}

// assignTime gives a time to a write that has none. Such a write happens after all that were applied before
// it, so it wins against them even if their clients' clocks were ahead.
func (ew *edgeWriter) assignTime(d *edgeDraft) error {
	d.edge.Time = ew.log.clock.next(ew.meta.clock.Now)
	d.newest = true
	if d.def.ConflictWindow == 0 {
		return nil
	}
	if !ew.meta.isFromWrongClock(d.old.Time) {
		d.edge.Time = max(d.edge.Time, d.old.Time+1)
	}
	if d.op == graph.OpDelete {
		return nil
	}
	deleted, err := ew.lastDelete(d.forwardEdge)
	d.edge.Time = max(d.edge.Time, deleted+1)
	return err
}

// resolveInverseConflict requests the deletion of an added or updated inverse edge if it loses against a tombstone
// of its list.
func (ew *edgeWriter) resolveInverseConflict(rec *codec.Record) error {
	mayBeNew := rec.Kind == codec.RecAdd || rec.Kind == codec.RecStoreHidden
	if !mayBeNew && rec.Kind != codec.RecUpdate {
		return nil
	}
	if rec.Newest {
		return nil // If the add preceded the job, the job waits for its delivery and deletes it.
	}
	if def, ok := ew.meta.schema.EdgeTypeByID(rec.List.Type); !ok || def.ConflictWindow == 0 {
		return nil
	}

	if mayBeNew {
		deleted, err := ew.tombstone(rec.List, codec.AllNeighbors)
		if err != nil {
			return err
		}
		if deleted >= rec.Time {
			return ew.request(deleteRequest(codec.DeleteUpToTime, deleted), rec.List, rec.Neighbor)
		}
	}

	cleared, err := ew.isInClearedPeriod(rec.List, rec.Time)
	if err != nil {
		return err
	}
	if !cleared {
		return nil
	}
	return ew.request(deleteRequest(codec.DeleteAtTime, rec.Time), rec.List, rec.Neighbor)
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

	ref := codec.TombstoneRef(l, neighbor)
	now := ew.meta.clock.Now
	if ew.meta.isFromWrongClock(at) {
		at = now
	}

	old, err := ew.tombstone(l, neighbor)
	if err != nil {
		return err
	}
	if old >= at {
		return nil
	}

	expireAt := max(at, now) + period.Microseconds() + 1
	return ew.counters.putState(ref, at, expireAt)
}
