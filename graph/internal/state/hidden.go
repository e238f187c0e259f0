package state

import (
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// When an edge is hidden, both of its copies (forward and inverse) move to separate lists of hidden
// edges, so reads and counts need no filter. The change log reports hiding as a delete and unhiding
// as an add. A hidden forward edge is a codec.HiddenEdge, which records which of its two vertices
// caused it to be hidden. A hidden inverse edge has no properties.

// getHidden looks up a hidden forward edge.
func (ew *edgeWriter) getHidden(f forwardEdge) (l *openList, h codec.HiddenEdge, found bool, err error) {
	if !ew.lists.mayHave(f.def.ID, graph.HiddenOut) {
		return nil, h, false, nil
	}
	l, stored, found, err := ew.lists.get(f.list().WithDir(graph.HiddenOut), f.dst)
	return l, codec.DecodeHiddenEdge(stored), found, err
}

// checkHidden returns 0 if op may add the edge. If the edge is hidden, or one of its vertices is
// hidden or being deleted, it returns the outcome to report instead.
func (ew *edgeWriter) checkHidden(f forwardEdge, op graph.Op, dst graph.VertexState) (graph.Outcome, error) {
	states := []graph.VertexState{ew.marks.state(f.list().Vertex), ew.marks.state(f.inverseList().Vertex), dst}
	if slices.Contains(states, graph.VertexDeleting) {
		return graph.RejectedDeleting, nil
	}

	if _, _, found, err := ew.getHidden(f); found || err != nil {
		if op == graph.OpAdd && !dst.HidesEdges() {
			return graph.Unchanged, err
		}
		return graph.RejectedHidden, err
	}

	if !slices.ContainsFunc(states, graph.VertexState.HidesEdges) {
		return 0, nil
	}

	_, _, found, err := ew.lists.get(f.list(), f.dst)
	if err != nil {
		return graph.Unchanged, err
	}
	if found {
		return graph.Unchanged, nil // The job that hides the vertex has not reached this edge yet.
	}

	return graph.RejectedHidden, nil
}

// deleteHidden deletes a hidden forward edge and returns it.
func (ew *edgeWriter) deleteHidden(f forwardEdge) (old edgelist.Edge, found bool, err error) {
	hidden, h, found, err := ew.getHidden(f)
	if err != nil {
		return old, false, err
	}
	if !found {
		return old, false, nil
	}

	old = h.Edge
	if _, _, err := hidden.w.Delete(f.dst); err != nil {
		return old, false, hidden.wrap(err)
	}

	rec := codec.Record{Kind: codec.RecDeleteHidden, Time: old.Time}
	rec.Position = ew.countHiddenChange(hidden, codec.RecDelete)
	ew.log.appendInternal(codec.Record{Kind: rec.Kind, List: f.list(), Neighbor: f.dst, Time: old.Time})
	return old, true, ew.sendInverse(f, rec)
}

// setHiddenProps replaces the properties of a hidden forward edge, which must exist.
func (ew *edgeWriter) setHiddenProps(f forwardEdge, props []byte) error {
	hidden, h, _, err := ew.getHidden(f)
	if err != nil {
		return err
	}
	oldExpiry := h.Edge.ExpireAt()
	h.Edge.Props = props
	ew.moveExpiry(f, oldExpiry, h.Edge.ExpireAt())
	_, err = ew.updateHidden(f, hidden, h)
	return err
}

// updateHidden replaces a hidden forward edge in its list l. It returns the position of the change.
func (ew *edgeWriter) updateHidden(f forwardEdge, l *openList, h codec.HiddenEdge) (graph.Position, error) {
	stored := h.Encode()
	if _, _, err := l.w.Update(stored); err != nil {
		return 0, l.wrap(err)
	}
	pos := ew.countHiddenChange(l, codec.RecUpdate)
	ew.logHidden(f, stored)
	return pos, nil
}

// logHidden logs the entry that has been stored for a hidden forward edge.
func (ew *edgeWriter) logHidden(f forwardEdge, stored edgelist.Edge) {
	ew.work.charge(1 + len(stored.Props)/bytesPerUnit)
	h := codec.DecodeHiddenEdge(stored)
	ew.log.appendInternal(codec.Record{
		Kind:     codec.RecHide,
		List:     f.list(),
		Neighbor: f.dst,
		Time:     h.Edge.Time,
		Bits:     byte(h.By),
		Props:    h.Edge.Props,
	})
}

// countHiddenChange updates the list version and the edge totals after a hidden list has changed.
// It returns the change's position but adds no record to the change log.
func (ew *edgeWriter) countHiddenChange(l *openList, kind codec.RecordKind) graph.Position {
	pos := ew.log.next(graph.SlotOf(l.key.Vertex), graph.HotKey{Vertex: l.key.Vertex})
	l.w.SetVersion(uint64(pos))
	ew.lists.totals.Add(l.key, kind)
	return pos
}

// setHiddenBits sets and clears the HiddenBy bits of a forward edge. Regardless of the arguments,
// the edge is hidden if its source is hidden, and deleted if its source is being deleted.
func (ew *edgeWriter) setHiddenBits(f forwardEdge, set, unset codec.HiddenBy) error {
	switch state := ew.marks.state(f.list().Vertex); {
	case state == graph.VertexDeleting:
		// Delete the edge now instead of hiding it. The job that deletes the vertex scans hidden edges
		// first, so it could miss an edge that is hidden after that scan.
		_, err := ew.delete(f, deletion{time: ew.marks.byVertex[f.list().Vertex].StartTime, cause: graph.CauseJob})
		return err
	case state.HidesEdges():
		set |= codec.HiddenBySource
		unset &^= codec.HiddenBySource
	}

	_, e, visible, err := ew.lists.get(f.list(), f.dst)
	if err != nil {
		return err
	}
	if !visible {
		return ew.updateHiddenBits(f, set, unset)
	}

	bits := set &^ unset
	if bits == 0 {
		return nil
	}
	return ew.hide(f, e, bits)
}

// hide hides the visible forward edge e with the given HiddenBy bits.
func (ew *edgeWriter) hide(f forwardEdge, e edgelist.Edge, bits codec.HiddenBy) (err error) {
	rec := codec.Record{Kind: codec.RecHide, Time: e.Time, Bits: byte(bits), OldLabels: onlyLabels(e.Props)}
	stored := codec.HiddenEdge{Edge: e, By: bits}.Encode()
	if rec.Position, err = ew.move(f.list(), graph.HiddenOut, rec.Kind, stored); err != nil {
		return err
	}
	ew.logHidden(f, stored)
	return ew.sendInverse(f, rec)
}

// updateHiddenBits is setHiddenBits for an edge that is not visible.
func (ew *edgeWriter) updateHiddenBits(f forwardEdge, set, unset codec.HiddenBy) error {
	hidden, h, found, err := ew.getHidden(f)
	if err != nil {
		return err
	}
	if !found {
		return nil
	}

	if h.By == 0 {
		ew.lists.reportMismatch(hidden.key, "the edge to neighbor %d is hidden by neither of its vertices", f.dst)
	}

	bits := (h.By | set) &^ unset
	if bits == h.By && bits != 0 {
		return nil
	}

	if bits == 0 {
		rec := codec.Record{Kind: codec.RecShow, Neighbor: f.dst, Time: h.Edge.Time, Props: slices.Clone(h.Edge.Props)}
		if rec.Position, err = ew.move(f.list(), graph.HiddenOut, rec.Kind, edgeOf(&rec)); err != nil {
			return err
		}
		return ew.sendInverse(f, rec)
	}

	h.By = bits
	pos, err := ew.updateHidden(f, hidden, h)
	if err != nil {
		return err
	}

	if _, local := ew.meta.shardOf(f.inverseList().Vertex); local || bits&codec.HiddenByDestination == 0 {
		return nil
	}
	// The destination vertex may have been unhidden while the request to hide this edge was in flight. A
	// recovery may also have lost its hiding, which no check notices while both copies of the edge are hidden. Send
	// a RecSync, so that the destination's shard rechecks the vertex and has the edge unhidden if necessary.
	rec := codec.Record{Kind: codec.RecSync, Bits: codec.SyncHidden, Position: pos, Time: h.Edge.Time}
	return ew.sendInverse(f, rec)
}

// move moves edge e from the list of visible edges to the list of hidden edges (RecHide) or back
// (RecShow). e must be encoded for the list that receives it. move returns the position of the change.
func (ew *edgeWriter) move(
	key graph.ListKey, hiddenDir graph.Direction, kind codec.RecordKind, e edgelist.Edge,
) (graph.Position, error) {
	visible, err := ew.lists.open(key)
	if err != nil {
		return 0, err
	}
	hidden, err := ew.lists.open(key.WithDir(hiddenDir))
	if err != nil {
		return 0, err
	}

	from := visible
	to := hidden
	hiddenChange := codec.RecAdd
	change := codec.Record{Kind: codec.RecDelete, Neighbor: e.Neighbor, Time: e.Time}
	if hiddenDir == graph.HiddenOut {
		change.Cause = graph.CauseJob
	}
	if kind == codec.RecShow {
		from = hidden
		to = visible
		hiddenChange = codec.RecDelete
		change.Kind = codec.RecAdd
		change.Props = e.Props
	}

	old, _, err := from.w.Delete(e.Neighbor)
	if err != nil {
		return 0, from.wrap(err)
	}
	if kind == codec.RecHide {
		change.Props = onlyLabels(old.Props)
	}

	inserted, err := to.w.Insert(e)
	if err == nil && !inserted { // The edge was both visible and hidden.
		ew.lists.reportDuplicate(to.key, e.Neighbor)
		_, _, err = to.w.Update(e)
	}
	if err != nil {
		return 0, to.wrap(err)
	}

	pos := ew.logChange(visible, change)
	hidden.w.SetVersion(uint64(pos))
	ew.lists.totals.Add(hidden.key, hiddenChange)
	return pos, nil
}

// moveInverse hides or unhides an inverse edge, or deletes a hidden one.
func (ew *edgeWriter) moveInverse(rec *codec.Record) error {
	_, old, isVisible, err := ew.lists.get(rec.List, rec.Neighbor)
	if err != nil {
		return err
	}
	ew.work.chargeAttributes(old.Props)

	hidden, _, isHidden, err := ew.lists.get(rec.List.WithDir(graph.HiddenIn), rec.Neighbor)
	if err != nil {
		return err
	}

	if wantVisible := rec.Kind == codec.RecHide; isVisible != wantVisible || isHidden == wantVisible {
		return ew.repairMismatch(rec)
	}

	if rec.Kind == codec.RecDeleteHidden {
		if _, _, err := hidden.w.Delete(rec.Neighbor); err != nil {
			return hidden.wrap(err)
		}
		logged := codec.Record{Kind: rec.Kind, List: rec.List.WithDir(graph.In), Neighbor: rec.Neighbor, Time: rec.Time}
		logged.Position = ew.countHiddenChange(hidden, codec.RecDelete)
		ew.log.add(&logged)
		return nil
	}

	ew.useStoredEdge(rec, old)
	if _, err := ew.move(rec.List, graph.HiddenIn, rec.Kind, edgeOf(rec)); err != nil {
		return err
	}

	counted := *rec
	if rec.Kind == codec.RecHide {
		counted.Time = old.Time // A recovery may have lost a change of the time.
	}
	return ew.derived.edgeChanged(&counted)
}
