package state

import (
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// The result of a type that resolves conflicts by time must not depend on whether an add arrives before, during or
// after a hide. Such a type therefore stores an add that other types reject because a vertex is hidden. Both copies
// go straight to the lists of hidden edges, so no count, cache or watcher learns of the edge before the unhide.

// hiddenAddsLevel is the feature level from which the rules in this file apply.
const hiddenAddsLevel = 2

// storesHiddenAdds reports whether an edge of the given type may be added while it has a hidden vertex.
func (ew *edgeWriter) storesHiddenAdds(def *graph.EdgeTypeDef) bool {
	return def.ConflictWindow > 0 && ew.meta.featureLevel >= hiddenAddsLevel
}

// storeHidden adds or replaces the hidden forward edge of d, which must not be visible. dst is the state of the
// destination according to the router. If that is out of date, the destination's shard has the edge unhidden.
func (ew *edgeWriter) storeHidden(d *edgeDraft, dst graph.VertexState) (effect codec.MutationEffect, _ error) {
	f := d.forwardEdge
	hidden, err := ew.lists.open(f.list().WithDir(graph.HiddenOut))
	if err != nil {
		return effect, err
	}

	// A replaced edge keeps its bits, because a running unhide has yet to reach it and will clear them.
	_, h, _, err := ew.getHidden(f)
	if err != nil {
		return effect, err
	}
	if ew.marks.state(f.list().Vertex).HidesEdges() {
		h.By |= codec.HiddenBySource
	}
	if dst.HidesEdges() || ew.marks.state(f.inverseList().Vertex).HidesEdges() {
		h.By |= codec.HiddenByDestination
	}

	ew.moveExpiry(f, h.Edge.ExpireAt(), d.edge.ExpireAt())
	h.Edge = d.edge
	stored := h.Encode()

	rec := codec.Record{Kind: codec.RecStoreHidden, Time: d.edge.Time, Bits: byte(h.By), Newest: d.newest}
	if rec.Position, err = ew.putHidden(hidden, stored); err != nil {
		return effect, err
	}
	ew.logHidden(f, stored)

	return codec.MutationEffect{Outcome: graph.Changed, Created: !d.hidden}, ew.sendInverse(f, rec)
}

// storeHiddenInverse is applyInverse for a RecStoreHidden.
func (ew *edgeWriter) storeHiddenInverse(rec *codec.Record) error {
	if err := ew.lists.tolerate(rec.List, ew.writeHiddenInverse(rec)); err != nil {
		return err
	}

	// As for a visible edge, the source's shard may not know that the destination was unhidden, deleted or cleared.
	if err := ew.enforceMark(rec); err != nil {
		return err
	}
	return ew.resolveInverseConflict(rec)
}

// writeHiddenInverse adds or replaces a hidden inverse edge.
func (ew *edgeWriter) writeHiddenInverse(rec *codec.Record) error {
	_, _, isVisible, err := ew.lists.get(rec.List, rec.Neighbor)
	if err != nil {
		return err
	}
	if isVisible {
		return ew.repairMismatch(rec)
	}

	hidden, err := ew.lists.open(rec.List.WithDir(graph.HiddenIn))
	if err != nil {
		return err
	}

	// The direction tells a repair that this is the inverse edge, even if the type is symmetric.
	logged := *rec
	logged.List.Dir = graph.In
	if logged.Position, err = ew.putHidden(hidden, edgeOf(rec)); err != nil {
		return err
	}
	ew.log.add(&logged)
	return nil
}

// putHidden adds or replaces an entry in a list of hidden edges. It returns the position of the change.
func (ew *edgeWriter) putHidden(l *openList, e edgelist.Edge) (graph.Position, error) {
	ew.work.charge(1)
	inserted, err := l.w.Insert(e)
	if err != nil {
		return 0, l.wrap(err)
	}
	if inserted {
		return ew.countHiddenChange(l, codec.RecAdd), nil
	}

	if _, _, err := l.w.Update(e); err != nil {
		return 0, l.wrap(err)
	}
	return ew.countHiddenChange(l, codec.RecUpdate), nil
}
