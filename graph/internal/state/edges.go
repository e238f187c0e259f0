package state

import (
	"bytes"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// edgeWriter applies changes of forward and inverse edges. It has no state of its own.
type edgeWriter struct {
	meta     *metadata
	log      *changeLog
	streams  *streamSet
	lists    *listSet
	marks    *markSet
	ids      *dictionary
	counters *counterSet
	derived  *derivedCounters
	work     *workBudget
	recent   recentChanges // of the current command
	// replaying disables requests and tombstones, because the change archive already has their effects.
	replaying bool
}

// forwardEdge identifies an edge whose source is in this shard.
type forwardEdge struct {
	def      *graph.EdgeTypeDef
	src, dst uint64
}

func (f forwardEdge) list() graph.ListKey        { return f.def.ForwardList(f.src) }
func (f forwardEdge) inverseList() graph.ListKey { return f.def.InverseList(f.dst) }

func edgeOf(rec *codec.Record) edgelist.Edge {
	return edgelist.Edge{Neighbor: rec.Neighbor, Time: rec.Time, Props: rec.Props}
}

// resolve looks up an edge's type. It returns false if the type is unknown or this shard does not
// serve the source vertex.
func (ew *edgeWriter) resolve(t graph.EdgeType, src, dst uint64) (forwardEdge, bool) {
	def, ok := ew.meta.schema.EdgeTypeByID(t)
	f := forwardEdge{def, src, dst}
	return f, ok && ew.meta.serves(graph.SlotOf(f.list().Vertex))
}

// add adds a forward edge unless it exists. See codec.Record.Newest.
func (ew *edgeWriter) add(f forwardEdge, e edgelist.Edge, newest bool, cause graph.Cause) (graph.Outcome, error) {
	rec := codec.Record{Kind: codec.RecAdd, List: f.list(), Neighbor: f.dst, Time: e.Time, Props: e.Props}
	rec.Newest = newest
	rec.Cause = cause

	// Most adds end here. A read from the store would cost more than all the rest of the add; see blind.go.
	if ew.lists.canAddBlind(&rec) {
		ew.moveExpiry(f, 0, e.ExpireAt())
		rec.Position = ew.logRecord(&rec)
		ew.lists.addBlind(&rec, rec.Position)
		return graph.Changed, ew.sendInverse(f, rec)
	}

	l, err := ew.lists.open(rec.List)
	if err != nil {
		return 0, err
	}

	inserted, err := l.w.Insert(e)
	if err != nil {
		return graph.Unchanged, l.wrap(err)
	}
	if !inserted {
		return graph.Unchanged, nil
	}

	ew.moveExpiry(f, 0, e.ExpireAt())
	return graph.Changed, ew.logAndSend(f, l, rec)
}

func (ew *edgeWriter) update(f forwardEdge, e edgelist.Edge, cause graph.Cause) (graph.Outcome, error) {
	l, old, found, err := ew.lists.get(f.list(), f.dst)
	if err != nil {
		return graph.Missing, err
	}
	if !found {
		return graph.Missing, nil
	}
	if old.Time == e.Time && bytes.Equal(old.Props, e.Props) {
		return graph.Unchanged, nil
	}

	if _, _, err := l.w.Update(e); err != nil {
		return 0, l.wrap(err)
	}

	ew.moveExpiry(f, old.ExpireAt(), e.ExpireAt())
	rec := codec.Record{Kind: codec.RecUpdate, Time: e.Time, OldTime: old.Time, Props: e.Props, OldProps: old.Props}
	rec.Cause = cause
	return graph.Changed, ew.logAndSend(f, l, rec)
}

// deletion describes why an edge is deleted.
type deletion struct {
	// time is when the delete happened, for a type that resolves conflicts by time. A deleted edge's own time
	// counts if it is later.
	time  int64
	cause graph.Cause
}

// delete deletes a forward edge, whether it is visible or hidden.
func (ew *edgeWriter) delete(f forwardEdge, d deletion) (graph.Outcome, error) {
	old, found, err := ew.remove(f, d.cause)
	if err != nil {
		return 0, err
	}
	ew.moveExpiry(f, old.ExpireAt(), 0)

	// Even a missing edge needs a tombstone, because the add that the delete cancels may still arrive.
	if err := ew.rememberDelete(f.def, f.list(), f.dst, max(d.time, old.Time)); err != nil {
		return 0, err
	}

	if !found {
		return graph.Unchanged, nil
	}
	return graph.Changed, nil
}

// remove takes a forward edge out of the visible or the hidden list, and returns it.
func (ew *edgeWriter) remove(f forwardEdge, cause graph.Cause) (old edgelist.Edge, found bool, err error) {
	l, err := ew.lists.open(f.list())
	if err != nil {
		return old, false, err
	}

	old, found, err = l.w.Delete(f.dst)
	if err != nil {
		return old, false, l.wrap(err)
	}
	if !found {
		return ew.deleteHidden(f)
	}

	// The record keeps the labels, because derived counters may weigh the edge by them.
	rec := codec.Record{Kind: codec.RecDelete, Time: old.Time, Props: onlyLabels(old.Props), Cause: cause}
	return old, true, ew.logAndSend(f, l, rec)
}

func (ew *edgeWriter) logAndSend(f forwardEdge, l *openList, rec codec.Record) error {
	rec.Neighbor = f.dst
	rec.Position = ew.logChange(l, rec)
	return ew.sendInverse(f, rec)
}

// logChange logs a change to l and returns the change's position, which becomes the list's version.
func (ew *edgeWriter) logChange(l *openList, rec codec.Record) graph.Position {
	rec.List = l.key
	pos := ew.logRecord(&rec)
	l.w.SetVersion(uint64(pos))
	return pos
}

// logRecord logs a change, updates the shard's edge counts and returns the change's position
// in this shard.
func (ew *edgeWriter) logRecord(rec *codec.Record) graph.Position {
	ew.work.charge(1)
	ew.work.chargeAttributes(rec.Props)
	ew.work.chargeAttributes(rec.OldProps)
	ew.lists.totals.Add(rec.List, rec.Kind)
	return ew.log.append(graph.SlotOf(rec.List.Vertex), *rec)
}

// sendInverse passes a change of a forward edge to the shard of its inverse edge.
func (ew *edgeWriter) sendInverse(f forwardEdge, rec codec.Record) error {
	rec.List = f.inverseList()
	rec.Neighbor = f.src
	rec.Cause = 0 // Only the forward edge is reported.

	// Of the old attributes, the receiver needs only the labels, by which it corrects derived counters.
	if rec.Kind == codec.RecUpdate {
		rec.OldLabels = onlyLabels(rec.OldProps)
		rec.OldProps = nil
	}
	if rec.Kind == codec.RecDelete {
		rec.OldLabels = rec.Props
		rec.Props = nil
	}

	// Either way, the record is stored in the same batch as the forward edge, so a crash cannot separate them.
	shard, local := ew.meta.shardOf(rec.List.Vertex)
	if local {
		return ew.applyInverse(&rec)
	}
	ew.streams.send(shard, &rec)
	return nil
}

// applyInverse mirrors a change of a forward edge in the destination vertex's list. Records arrive exactly
// once and in order, so the list normally matches the edge's previous state. On a mismatch, applyInverse
// corrects the list, because returning an error would only stop every replica of the shard.
func (ew *edgeWriter) applyInverse(rec *codec.Record) error {
	switch rec.Kind {
	case codec.RecSync:
		return ew.lists.tolerate(rec.List, ew.syncInverse(rec))
	case codec.RecHide, codec.RecShow, codec.RecDeleteHidden:
		return ew.applyHiddenInverse(rec)
	case codec.RecStoreHidden:
		return ew.storeHiddenInverse(rec)
	}

	repaired, err := ew.changeInverse(rec)
	if err != nil {
		return err
	}
	if repaired {
		// The repair has enforced the mark itself. It made another change than rec describes, so syncList has
		// decided what that means for derived counters.
		return ew.resolveInverseConflict(rec)
	}

	// Derived counters follow the inverse edges, because the destination's shard also has the vertex's owners.
	if err := ew.derived.edgeChanged(rec); err != nil {
		return err
	}

	// The source's shard may have accepted the edge without knowing that its destination is hidden, deleted or
	// cleared. Only that shard may change the edge, so both remaining steps send it a request.
	if rec.Kind == codec.RecAdd {
		if err := ew.enforceMark(rec); err != nil {
			return err
		}
	}
	return ew.resolveInverseConflict(rec)
}

// applyHiddenInverse is applyInverse for an edge that was hidden, unhidden, or deleted while it was hidden.
func (ew *edgeWriter) applyHiddenInverse(rec *codec.Record) error {
	if err := ew.lists.tolerate(rec.List, ew.moveInverse(rec)); err != nil {
		return err
	}
	if rec.Kind == codec.RecDeleteHidden {
		return nil
	}

	// The state of the destination may have changed again while the record was on its way.
	return ew.enforceMark(rec)
}

// changeInverse adds, updates or deletes a visible inverse edge. It reports whether the list contradicted rec and
// was repaired instead.
func (ew *edgeWriter) changeInverse(rec *codec.Record) (repaired bool, err error) {
	// The forward edge was new, so the inverse edge is too, unless a recovery has lost one end of some edges.
	if !ew.meta.recoveries.NeedsRepair() && ew.lists.canAddBlind(rec) {
		ew.lists.addBlind(rec, ew.logRecord(rec))
		return false, nil
	}

	matched, err := ew.writeInverse(rec)
	if err != nil {
		return false, ew.skipInverse(rec, err)
	}
	if matched {
		return false, nil
	}

	// The list may be corrupt. A change that was skipped for that reason causes a mismatch later.
	if err := ew.repairMismatch(rec); err != nil {
		return false, ew.skipInverse(rec, err)
	}
	return true, nil
}

// skipInverse handles the failure to change an inverse list. It returns nil if the replica can go on without the list.
func (ew *edgeWriter) skipInverse(rec *codec.Record, failure error) error {
	if err := ew.lists.tolerate(rec.List, failure); err != nil {
		return err
	}

	// Log the change although the list is corrupt. Whether a replica notices the corruption
	// depends on its page cache, and all replicas must assign the same positions.
	ew.logRecord(rec)
	return nil
}

// writeInverse adds, updates or deletes an inverse edge. It changes nothing and returns false if
// the list is inconsistent with rec, for example if the edge to delete is missing.
func (ew *edgeWriter) writeInverse(rec *codec.Record) (matched bool, err error) {
	l, err := ew.lists.open(rec.List)
	if err != nil {
		return false, err
	}

	var old edgelist.Edge
	switch rec.Kind {
	case codec.RecAdd:
		if isNewInverse(rec, &ew.meta.recoveries) {
			matched, err = true, ew.lists.insertNew(l, edgeOf(rec))
		} else {
			matched, err = l.w.Insert(edgeOf(rec))
		}
	case codec.RecUpdate:
		old, matched, err = l.w.Update(edgeOf(rec))
	case codec.RecDelete:
		old, matched, err = l.w.Delete(rec.Neighbor)
	}
	if err != nil {
		return false, l.wrap(err)
	}
	if !matched {
		return false, nil
	}

	ew.work.chargeAttributes(old.Props)
	ew.useStoredEdge(rec, old)
	ew.logChange(l, *rec)
	return true, nil
}

// useStoredEdge gives rec the labels and the time of the inverse edge that it replaces, if a recovery may have lost a
// change of those. Derived counters and the cache have counted the inverse edge.
func (ew *edgeWriter) useStoredEdge(rec *codec.Record, old edgelist.Edge) {
	if !ew.meta.recoveries.NeedsRepair() {
		return
	}

	rec.OldLabels = onlyLabels(old.Props)
	switch rec.Kind {
	case codec.RecUpdate:
		rec.OldTime = old.Time
	case codec.RecDelete:
		rec.Time = old.Time
	}
}

// isNewInverse reports whether rec adds an edge that its inverse list cannot have yet. The lists of a symmetric
// type also hold forward edges, so they are treated as forward lists.
func isNewInverse(rec *codec.Record, r *codec.Recoveries) bool {
	return rec.Kind == codec.RecAdd && rec.List.Dir == graph.In && !r.NeedsRepair()
}
