package store

import (
	"fmt"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// fact is an edge as the shard of its source sees it.
type fact struct {
	def      *graph.EdgeTypeDef
	src, dst uint64
}

func (f *fact) list() graph.ListKey { return f.def.ForwardList(f.src) }

// delete takes a fact away, hidden or not, and reports whether it was there.
func (m *Machine) deleteFact(f fact) (bool, error) {
	l, err := m.open(f.list())
	if err != nil {
		return false, err
	}
	old, ok, err := l.w.Delete(f.dst)
	if err != nil {
		return false, fmt.Errorf("list %v: %w", l.key, err)
	}
	if !ok {
		return m.deleteHidden(f)
	}
	rec := codec.Record{Kind: codec.RecDelete, Peer: f.dst, Time: old.Time}
	rec.Pos = m.record(l, rec)
	return true, m.tell(f, rec)
}

// deleteHidden is deleteFact for one that is not to be seen.
func (m *Machine) deleteHidden(f fact) (bool, error) {
	if m.totals.Of(f.def.ID).Edges[graph.HiddenOut] == 0 {
		return false, nil // spares a read
	}
	l, err := m.open(f.list().WithDir(graph.HiddenOut))
	if err != nil {
		return false, err
	}
	old, ok, err := l.w.Delete(f.dst)
	if err != nil || !ok {
		return false, err
	}
	m.aside(l, codec.RecDelete)
	return true, m.tell(f, codec.Record{Kind: codec.RecDeleteHidden, Pos: m.pos, Time: old.Time})
}

// isHidden reports whether a fact is there and not to be seen.
func (m *Machine) isHidden(f fact) (bool, error) {
	if m.totals.Of(f.def.ID).Edges[graph.HiddenOut] == 0 {
		return false, nil
	}
	l, err := m.open(f.list().WithDir(graph.HiddenOut))
	if err != nil {
		return false, err
	}
	_, ok, err := l.w.Get(f.dst)
	return ok, err
}

// setBits changes the bits of a fact. What its source's mark says holds in any case.
func (m *Machine) setBits(f fact, set, clear byte) error {
	switch state := m.marks.state(f.list().Vertex); {
	case state == graph.VertexDeleting:
		// The job has passed the hidden facts already, and would not come to this one.
		_, err := m.deleteFact(f)
		return err
	case state.HidesEdges():
		set, clear = set|codec.HiddenBySource, clear&^codec.HiddenBySource
	}
	seen, err := m.open(f.list())
	if err != nil {
		return err
	}
	e, ok, err := seen.w.Get(f.dst)
	if err != nil {
		return fmt.Errorf("list %v: %w", seen.key, err)
	}
	if ok {
		if bits := set &^ clear; bits != 0 {
			return m.hide(f, seen, e, bits)
		}
		return nil
	}
	if m.totals.Of(f.def.ID).Edges[graph.HiddenOut] == 0 {
		return nil
	}
	side, err := m.open(seen.key.WithDir(graph.HiddenOut))
	if err != nil {
		return err
	}
	e, ok, err = side.w.Get(f.dst)
	if err != nil || !ok {
		return err
	}
	if len(e.Props) == 0 {
		return kv.Corruptionf("list %v: hidden edge to %d has no bits", side.key, f.dst)
	}
	switch bits := (e.Props[0] | set) &^ clear; bits {
	case e.Props[0]:
		return nil
	case 0:
		return m.show(f, seen, side, e)
	default:
		e.Props = slices.Clone(e.Props)
		e.Props[0] = bits
		if _, _, err = side.w.Update(e); err != nil {
			return err
		}
		m.aside(side, codec.RecUpdate)
		if set&codec.HiddenByDestination == 0 || m.owners.OfSlot(graph.SlotOf(f.def.InverseList(f.dst).Vertex)).Shard == m.cfg.ID {
			return nil
		}
		// The destination has asked before it heard that the edge is hidden for its source. It
		// may have been restored since, and has to know that there is something to ask back.
		return m.tell(f, codec.Record{Kind: codec.RecSync, Bits: codec.SyncHidden, Pos: m.pos, Time: e.Time})
	}
}

// hide takes a fact out of sight.
func (m *Machine) hide(f fact, seen *openList, e edgelist.Edge, bits byte) error {
	side, err := m.open(seen.key.WithDir(graph.HiddenOut))
	if err != nil {
		return err
	}
	props := append([]byte{bits}, e.Props...)
	if _, _, err := seen.w.Delete(f.dst); err != nil {
		return fmt.Errorf("list %v: %w", seen.key, err)
	}
	if err := m.insertNew(side, edgelist.Edge{Peer: f.dst, Time: e.Time, Props: props}); err != nil {
		return err
	}
	pos := m.record(seen, codec.Record{Kind: codec.RecDelete, Peer: f.dst, Time: e.Time})
	side.w.SetVersion(pos)
	m.totals.Add(side.key, codec.RecAdd)
	return m.tell(f, codec.Record{Kind: codec.RecHide, Pos: pos, Time: e.Time, Bits: bits})
}

// show brings a hidden fact back as it was.
func (m *Machine) show(f fact, seen, side *openList, e edgelist.Edge) error {
	back := edgelist.Edge{Peer: f.dst, Time: e.Time, Props: slices.Clone(e.Props[1:])}
	if _, _, err := side.w.Delete(f.dst); err != nil {
		return err
	}
	if err := m.insertNew(seen, back); err != nil {
		return err
	}
	rec := codec.Record{Kind: codec.RecAdd, Peer: f.dst, Time: back.Time, Props: back.Props}
	rec.Pos = m.record(seen, rec)
	side.w.SetVersion(rec.Pos)
	m.totals.Add(side.key, codec.RecDelete)
	rec.Kind = codec.RecShow
	return m.tell(f, rec)
}

// insertNew inserts an edge of which the rest of the state says that it is not there.
func (m *Machine) insertNew(l *openList, e edgelist.Edge) error {
	ok, err := l.w.Insert(e)
	if err == nil && !ok {
		err = kv.Corruptionf("edge to %d is there already", e.Peer)
	}
	if err != nil {
		return fmt.Errorf("list %v: %w", l.key, err)
	}
	return nil
}

// aside numbers a change that only a list of hidden edges has. The change log does not
// tell it.
func (m *Machine) aside(l *openList, kind codec.RecordKind) {
	l.w.SetVersion(m.next(graph.SlotOf(l.key.Vertex)))
	m.totals.Add(l.key, kind)
}

// tell sends the other end of a fact what became of it.
func (m *Machine) tell(f fact, rec codec.Record) error {
	rec.List, rec.Peer = f.def.InverseList(f.dst), f.src
	to := m.owners.OfSlot(graph.SlotOf(rec.List.Vertex)).Shard
	if to == m.cfg.ID {
		return m.mirror(&rec)
	}
	m.outStream(to).send(&rec)
	return nil
}

// mirrorHidden follows at the other end what became of a fact that is or was hidden.
func (m *Machine) mirrorHidden(rec *codec.Record) error {
	seen, err := m.open(rec.List)
	if err != nil {
		return err
	}
	side, err := m.open(rec.List.WithDir(graph.HiddenIn))
	if err != nil {
		return err
	}
	from, to := side, seen
	if rec.Kind == codec.RecHide {
		from, to = seen, side
	}
	if ok, err := fits(from, to, rec); err != nil {
		return err
	} else if !ok {
		return m.fit(rec)
	}
	e := edgelist.Edge{Peer: rec.Peer, Time: rec.Time, Props: rec.Props}
	switch rec.Kind {
	case codec.RecDeleteHidden:
		if err := m.deleteOld(side, rec); err != nil {
			return err
		}
		m.aside(side, codec.RecDelete)
		return nil
	case codec.RecHide:
		if err := m.deleteOld(seen, rec); err != nil {
			return err
		}
		if err := m.insertNew(side, edgelist.Edge{Peer: e.Peer, Time: e.Time}); err != nil {
			return err
		}
		side.w.SetVersion(m.record(seen, codec.Record{Kind: codec.RecDelete, Peer: rec.Peer, Time: rec.Time}))
		m.totals.Add(side.key, codec.RecAdd)
	default:
		if err := m.deleteOld(side, rec); err != nil {
			return err
		}
		if err := m.insertNew(seen, e); err != nil {
			return err
		}
		side.w.SetVersion(m.record(seen, codec.Record{Kind: codec.RecAdd, Peer: rec.Peer, Time: rec.Time, Props: rec.Props}))
		m.totals.Add(side.key, codec.RecDelete)
	}
	if rec.List.Dir != graph.In {
		return nil
	}
	grown := int64(1)
	if rec.Kind == codec.RecHide {
		grown = -1
	}
	return m.derive(rec.List, rec.Peer, grown)
}

// fits reports whether a mirror lies where the stream says that it does.
func fits(from, to *openList, rec *codec.Record) (bool, error) {
	was, err := from.w.Has(rec.Peer)
	if err != nil {
		return false, fmt.Errorf("list %v: %w", from.key, err)
	}
	is, err := to.w.Has(rec.Peer)
	if err != nil {
		return false, fmt.Errorf("list %v: %w", to.key, err)
	}
	return was && !is, nil
}

// deleteOld deletes an edge of which the stream says that it is there.
func (m *Machine) deleteOld(l *openList, rec *codec.Record) error {
	_, ok, err := l.w.Delete(rec.Peer)
	if err == nil && !ok {
		err = kv.Corruptionf("record %d of kind %d does not fit: peer %d", rec.Pos, rec.Kind, rec.Peer)
	}
	if err != nil {
		return fmt.Errorf("list %v: %w", l.key, err)
	}
	return nil
}

// answer asks for what the mark of a vertex wants of an edge that has just come to it, or
// was hidden: whatever a job has passed already, the edge shares its lot (RULES 28, 30).
func (m *Machine) answer(rec *codec.Record) error {
	v := rec.List.Vertex
	switch state := m.marks.state(v); {
	case state == graph.VertexDeleting:
		return m.ask(codec.RecRequestDelete, rec.List, rec.Peer)
	case state.HidesEdges() && (rec.Kind != codec.RecHide || rec.Bits&codec.HiddenByDestination == 0):
		return m.ask(codec.RecRequestHide, rec.List, rec.Peer)
	case !state.HidesEdges() && (rec.Kind == codec.RecHide && rec.Bits&codec.HiddenByDestination != 0 || rec.Kind == codec.RecSync && rec.Bits == codec.SyncHidden):
		// It was asked for by a vertex that has been restored since; or it may have been.
		return m.ask(codec.RecRequestShow, rec.List, rec.Peer)
	}
	return nil
}

// ask asks the shard of a fact, whose mirror list l has, to change it.
func (m *Machine) ask(kind codec.RecordKind, l graph.ListKey, src uint64) error {
	def, _ := m.schema.EdgeTypeByID(l.Type)
	m.pos++ // a number on the stream; no list changes here
	rec := codec.Record{Kind: kind, Pos: m.pos, List: def.ForwardList(src), Peer: l.Vertex.ID}
	if mk, ok := m.marks.of[l.Vertex]; ok {
		mk.LastRequest = rec.Pos
		m.marks.set(l.Vertex, mk)
	}
	to := m.owners.OfSlot(graph.SlotOf(rec.List.Vertex)).Shard
	if to == m.cfg.ID {
		return m.grant(&rec)
	}
	m.outStream(to).send(&rec)
	return nil
}

// grant does what an ask asks for.
func (m *Machine) grant(rec *codec.Record) error {
	def, ok := m.schema.EdgeTypeByID(rec.List.Type)
	if !ok {
		return kv.Corruptionf("record %d: edge type %d", rec.Pos, rec.List.Type)
	}
	f := fact{def, rec.List.Vertex.ID, rec.Peer}
	switch rec.Kind {
	case codec.RecRequestDelete:
		_, err := m.deleteFact(f)
		return err
	case codec.RecRequestHide:
		return m.setBits(f, codec.HiddenByDestination, 0)
	default:
		return m.setBits(f, 0, codec.HiddenByDestination)
	}
}

// foreclosed says what becomes of an add before the list of its source is looked at; 0:
// that decides. An edge that is hidden is there. None is added to or from a vertex that
// is being deleted, or is hidden.
func (m *Machine) foreclosed(f fact) (graph.Outcome, error) {
	src, dst := graph.VertexActive, graph.VertexActive
	if len(m.marks.of) > 0 {
		src, dst = m.marks.state(f.list().Vertex), m.marks.state(f.def.InverseList(f.dst).Vertex)
	}
	if src == graph.VertexDeleting || dst == graph.VertexDeleting {
		return graph.RejectedDeleting, nil
	}
	if is, err := m.isHidden(f); is || err != nil {
		return graph.Unchanged, err
	}
	if !src.HidesEdges() && !dst.HidesEdges() {
		return 0, nil
	}
	l, err := m.open(f.list())
	if err != nil {
		return 0, err
	}
	if ok, err := l.w.Has(f.dst); ok || err != nil {
		return graph.Unchanged, err // the job has not come to it
	}
	return graph.RejectedHidden, nil
}
