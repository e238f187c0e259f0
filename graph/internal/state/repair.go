package state

import (
	"bytes"
	"fmt"

	"github.com/cespare/xxhash/v2"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// Repairs are log commands, so they can run concurrently with writes:
//
//   - To repair an inverse edge, the shard of the forward edge sends that edge's current state on the
//     ordinary stream. The record is ordered with all other changes of the edge, so it is always safe.
//   - The same command adds the edge to the expiry queue, which changes nothing if it is already there.
//   - Writes do not change the error of a derived counter or an edge total. The difference that a check
//     has measured can therefore be added later, but only once.
//   - A corrupt inverse list is cleared. The next check finds its edges missing and repairs them.
//
// See recover.go for the commands that only the repair after a recovery uses.

func (m *Machine) repairResult(err error) (codec.DeliverResult, error) {
	return codec.DeliverResult{Cursor: m.log.pos, Owners: m.meta.owners}, err
}

// applyCheckpoint keeps a snapshot of the state after this entry, so that all replicas compute
// their checksums on the same state.
func (m *Machine) applyCheckpoint(id codec.Checkpoint) codec.DeliverResult {
	m.batch.checkpoint = uint64(id)
	return codec.DeliverResult{Cursor: m.log.pos}
}

// applyAdjust applies a repair command that corrects either a counter computed from edges or the
// shard's total edge counts for one edge type.
func (m *Machine) applyAdjust(a codec.Adjustment) error {
	if m.meta.closed() || m.meta.schema.EdgeTypeDropped(a.Type) || m.meta.bulk.Locks(a.Type) {
		return nil
	}

	// The corrections from the change logs would correct the same error again.
	if m.meta.recoveries.Stage == codec.RepairFromLogs {
		return nil
	}

	// Each recovery can cause the same error again, and the ID depends only on the error.
	if incident := m.meta.recoveries.Incident; incident != 0 {
		a.ID = fmt.Sprintf("fix:%x:%x", incident, xxhash.Sum64String(a.ID))
	}

	if c := a.Counter; c != (graph.CounterRef{}) {
		if !m.servesDerived(c) {
			return nil
		}

		first, err := m.counters.firstUse(c.Slot(), a.ID)
		if err != nil {
			return err
		}
		if !first {
			return nil
		}

		return m.counters.addDerived(c, graph.Sum{Value: a.Delta, Wraps: a.Wraps})
	}

	total := m.lists.totals.Of(a.Type)
	edges := total.Edges
	for dir, delta := range a.TotalDeltas {
		if int64(edges[dir])+delta < 0 {
			return nil // The adjustment is out of date.
		}
		edges[dir] += uint64(delta)
	}

	first, err := m.counters.firstUse(m.meta.own.First, a.ID)
	if first {
		total.Edges = edges
	}
	return err
}

// servesDerived reports whether c is a derived counter of this shard.
func (m *Machine) servesDerived(c graph.CounterRef) bool {
	def, ok := m.meta.schema.MetricByID(c.Vertex.Type, c.Metric)
	return ok && def.Derived && c.Key == "" && m.meta.serves(c.Slot())
}

// applyClearList empties a list of incoming edges so that a repair can rebuild it. It does not decrement
// edge totals or counters, because the repair adds the edges back without incrementing them.
func (ew *edgeWriter) applyClearList(key graph.ListKey) error {
	if !ew.meta.serves(graph.SlotOf(key.Vertex)) || ew.meta.schema.EdgeTypeDropped(key.Type) ||
		ew.meta.bulk.Locks(key.Type) {
		return nil
	}
	l, err := ew.lists.openEmpty(key)
	if err != nil {
		return err
	}
	l.w.SetVersion(uint64(ew.log.append(graph.SlotOf(key.Vertex), codec.Record{Kind: codec.RecRepaired, List: key})))

	// A job must not take the empty list for its result.
	ew.meta.requireRepair(codec.RepairByCheck, ew.log.pos)
	return nil
}

// applyErasure applies one item of a CmdErase.
func (ew *edgeWriter) applyErasure(e codec.Erasure) error {
	f, ok := ew.resolve(e.Edge.Type, e.Edge.Src, e.Edge.Dst)
	if !ok || ew.meta.bulk.Locks(f.def.ID) {
		return nil
	}

	d := edgeDraft{forwardEdge: f}
	if err := ew.find(&d); err != nil {
		return err
	}
	if !d.exists() || d.old.Time < e.Since || d.old.Time > e.Until {
		return nil
	}

	_, err := ew.delete(f, deletion{time: e.Until, cause: graph.CauseJob})
	return err
}

func (ew *edgeWriter) applyRepairInverse(edges []graph.EdgeName) error {
	for _, e := range edges {
		if f, ok := ew.resolve(e.Type, e.Src, e.Dst); ok && !ew.meta.bulk.Locks(f.def.ID) {
			if err := ew.requeue(f); err != nil {
				return err
			}
			if err := ew.sendSync(f); err != nil {
				return err
			}
		}
	}
	return nil
}

// requeue adds the entry that an edge needs in the expiry queue, if it needs one.
func (ew *edgeWriter) requeue(f forwardEdge) error {
	d := edgeDraft{forwardEdge: f}
	err := ew.find(&d)
	if x, ok := codec.ExpiryOf(f.def, f.list(), d.old); ok && err == nil {
		ew.moveExpiry(f, 0, x.Time)
	}
	return err
}

// sendSync sends an edge's current state (visible, hidden or absent) to the destination vertex's
// shard, so that the copy stored there can be repaired. It also logs that state. If the forward edge
// is the copy that was damaged, then caches, watchers and sinks disagree with it too.
func (ew *edgeWriter) sendSync(f forwardEdge) error {
	_, e, found, err := ew.lists.get(f.list(), f.dst)
	if err != nil {
		return err
	}

	rec := codec.Record{Kind: codec.RecSync, List: f.list(), Neighbor: f.dst, Bits: codec.SyncAbsent}
	if found {
		rec.Bits = codec.SyncVisible
		rec.Time, rec.Props = e.Time, bytes.Clone(e.Props)
	} else {
		_, h, hidden, err := ew.getHidden(f)
		if err != nil {
			return err
		}
		if hidden {
			rec.Bits = codec.SyncHidden
			rec.Time = h.Edge.Time
		}
	}

	rec.Position = ew.log.append(graph.SlotOf(rec.List.Vertex), rec)
	return ew.sendInverse(f, rec)
}

// repairMismatch handles an update that contradicts a list of incoming edges, such as the deletion of an
// edge that is not there. It forces the edge into the state that the update should have produced.
func (ew *edgeWriter) repairMismatch(rec *codec.Record) error {
	ew.lists.reportMismatch(rec.List, "change %d (kind %d) of the edge to neighbor %d did not match the inverse list",
		rec.Position, rec.Kind, rec.Neighbor)
	want := *rec
	want.Kind = codec.RecSync
	want.Bits = codec.SyncVisible
	switch rec.Kind {
	case codec.RecDelete, codec.RecDeleteHidden:
		want.Bits = codec.SyncAbsent
	case codec.RecHide, codec.RecStoreHidden:
		want.Bits = codec.SyncHidden
	}
	return ew.syncInverse(&want)
}

// syncInverse repairs one edge in a vertex's visible and hidden incoming lists to match rec, a
// RecSync record.
func (ew *edgeWriter) syncInverse(rec *codec.Record) error {
	if _, err := ew.lists.openExact(rec.List); err != nil { // This repairs a duplicate.
		return err
	}

	changed, err := ew.syncList(rec.List, edgeOf(rec), rec.Bits == codec.SyncVisible)
	if err != nil {
		return err
	}
	if hidden := rec.Bits == codec.SyncHidden; hidden || ew.lists.mayHave(rec.List.Type, graph.HiddenIn) {
		hiddenChanged, err := ew.syncList(rec.List.WithDir(graph.HiddenIn), edgeOf(rec), hidden)
		if err != nil {
			return err
		}
		changed = changed || hiddenChanged
	}
	if changed {
		// Log the repair, so that caches drop the data that they read while the list was wrong.
		ew.log.append(graph.SlotOf(rec.List.Vertex),
			codec.Record{Kind: codec.RecRepaired, List: rec.List, Neighbor: rec.Neighbor, Time: rec.Time})
	}
	if rec.Bits == codec.SyncAbsent {
		return nil
	}

	// The write that added the edge has lost the string ID of its destination, so the rest of it counts as lost too.
	lost, err := ew.hasLostStringID(rec.List.Vertex)
	if err != nil {
		return err
	}
	if lost {
		return ew.request(deleteRequest(codec.DeleteAtTime, rec.Time), rec.List, rec.Neighbor)
	}
	return ew.enforceMark(rec)
}

// hasLostStringID reports whether a recovery has lost the string ID of a vertex that has edges. An ID is stored before
// any edge of its vertex is proposed, so it cannot still be on its way.
func (ew *edgeWriter) hasLostStringID(v graph.Vertex) (bool, error) {
	if !ew.meta.recoveries.MayHaveLostStringIDs() || !ew.meta.schema.StringIDs(v.Type) {
		return false, nil
	}

	text, err := ew.ids.stringID(v)
	return text == "", err
}

// syncList makes a list contain e if want is true, and removes e otherwise.
func (ew *edgeWriter) syncList(key graph.ListKey, e edgelist.Edge, want bool) (changed bool, err error) {
	l, old, found, err := ew.lists.get(key, e.Neighbor)
	change := codec.Record{
		List:      key,
		Neighbor:  e.Neighbor,
		Time:      e.Time,
		OldTime:   old.Time,
		Props:     e.Props,
		OldLabels: onlyLabels(old.Props),
	}
	switch {
	case err != nil:
		return false, err
	case found && !want:
		change.Kind = codec.RecDelete
		change.Time = old.Time
		_, _, err = l.w.Delete(e.Neighbor)
	case !found && want:
		change.Kind = codec.RecAdd
		_, err = l.w.Insert(e)
	case found && (old.Time != e.Time || !bytes.Equal(old.Props, e.Props)):
		change.Kind = codec.RecUpdate
		_, _, err = l.w.Update(e)
	default:
		return false, nil
	}
	if err != nil {
		return false, l.wrap(err)
	}

	ew.work.chargeAttributes(old.Props)
	ew.work.chargeAttributes(e.Props)
	l.w.SetVersion(uint64(ew.log.pos + 1)) // syncInverse logs the change at this position.

	// A recovery loses a change together with its effect on totals and counters. Damage affects only the list.
	if !ew.meta.recoveries.RepairsFromLogs() {
		return true, nil
	}
	ew.lists.totals.Add(key, change.Kind)
	return true, ew.derived.edgeChanged(&change)
}
