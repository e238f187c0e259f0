package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
)

func (m *Machine) applyTell(body []byte) (codec.DeliverResult, error) {
	edges, err := codec.DecodeRepairInverse(body)
	if err != nil {
		return codec.DeliverResult{}, err
	}
	for _, e := range edges {
		def, ok := m.schema.EdgeTypeByID(e.Type)
		if !ok || !m.owns(graph.SlotOf(def.ForwardList(e.Src).Vertex)) {
			continue
		}
		if err := m.tellAgain(fact{def, e.Src, e.Dst}); err != nil {
			return codec.DeliverResult{}, err
		}
	}
	return codec.DeliverResult{Cursor: m.pos, Owners: m.owners}, nil
}

// tellAgain tells the other end of a fact what the fact is.
func (m *Machine) tellAgain(f fact) error {
	l, err := m.open(f.list())
	if err != nil {
		return err
	}
	rec := codec.Record{Kind: codec.RecSync, Bits: codec.SyncVisible}
	e, ok, err := l.w.Get(f.dst)
	if err != nil {
		return fmt.Errorf("list %v: %w", l.key, err)
	}
	if !ok {
		rec.Bits = codec.SyncAbsent
		if m.totals.Of(f.def.ID).Edges[graph.HiddenOut] > 0 {
			side, err := m.open(f.list().WithDir(graph.HiddenOut))
			if err != nil {
				return err
			}
			if e, ok, err = side.w.Get(f.dst); err != nil {
				return fmt.Errorf("list %v: %w", side.key, err)
			}
			if ok {
				rec.Bits, e.Props = codec.SyncHidden, nil
			}
		}
	}
	m.pos++ // a number on the stream; no list changes here
	rec.Pos, rec.Time, rec.Props = m.pos, e.Time, bytes.Clone(e.Props)
	return m.tell(f, rec)
}

// believe makes the lists at the other end of a fact say what was told of it. Sums are left
// as they are: they follow what is done, and mostly count the edge as it should be.
func (m *Machine) believe(rec *codec.Record) error {
	changed := false
	for _, at := range [...]struct {
		dir  graph.Direction
		want bool
	}{{rec.List.Dir, rec.Bits == codec.SyncVisible}, {graph.HiddenIn, rec.Bits == codec.SyncHidden}} {
		if at.dir == graph.HiddenIn && !at.want && m.totals.Of(rec.List.Type).Edges[graph.HiddenIn] == 0 {
			continue // spares a read
		}
		ok, err := m.correct(rec, rec.List.WithDir(at.dir), at.want)
		if err != nil {
			return fmt.Errorf("list %v: %w", rec.List.WithDir(at.dir), err)
		}
		changed = changed || ok
	}
	if changed {
		// What caches know of the slot may be from when it was wrong.
		m.changes.Add(&codec.Record{Kind: codec.RecRepaired, Pos: m.next(graph.SlotOf(rec.List.Vertex)), List: rec.List, Peer: rec.Peer, Time: rec.Time})
	}
	if rec.Bits == codec.SyncAbsent {
		return nil
	}
	return m.answer(rec)
}

// correct makes a list have the edge of a record, or not, and reports whether it had to.
func (m *Machine) correct(rec *codec.Record, key graph.ListKey, want bool) (bool, error) {
	l, err := m.open(key)
	if err != nil {
		return false, err
	}
	old, has, err := l.w.Get(rec.Peer)
	e := edgelist.Edge{Peer: rec.Peer, Time: rec.Time, Props: rec.Props}
	switch {
	case err != nil:
		return false, err
	case has && !want:
		_, _, err = l.w.Delete(rec.Peer)
	case !has && want:
		_, err = l.w.Insert(e)
	case has && want && (old.Time != e.Time || !bytes.Equal(old.Props, e.Props)):
		_, _, err = l.w.Update(e)
	default:
		return false, nil
	}
	l.w.SetVersion(m.pos + 1) // as believe numbers the change
	return true, err
}

// fit makes a list say what a record does that did not fit it.
func (m *Machine) fit(rec *codec.Record) error {
	m.misfit(rec, rec.List)
	told := *rec
	switch told.Kind = codec.RecSync; rec.Kind {
	case codec.RecDelete, codec.RecDeleteHidden:
		told.Bits = codec.SyncAbsent
	case codec.RecHide:
		told.Bits = codec.SyncHidden
	default:
		told.Bits = codec.SyncVisible
	}
	return m.believe(&told)
}

// misfit tells of a record that did not fit the list that it was for.
func (m *Machine) misfit(rec *codec.Record, key graph.ListKey) {
	m.views.Mismatches.Add(1)
	if m.cfg.Misfit != nil {
		m.cfg.Misfit(fmt.Errorf("shard %d: list %v, peer %d: record %d of kind %d did not fit, and the list was made to",
			m.cfg.ID, key, rec.Peer, rec.Pos, rec.Kind))
	}
}

// applyEmpty empties a list, whatever is stored of it. Totals and sums are left as they are:
// they count the edges that come back.
func (m *Machine) applyEmpty(body []byte) (codec.DeliverResult, error) {
	l, err := codec.DecodeClearList(body)
	if err != nil || !m.owns(graph.SlotOf(l.Vertex)) {
		return codec.DeliverResult{Cursor: m.pos, Owners: m.owners}, err
	}
	o := &openList{key: l, emptied: true}
	if o.wasTree, err = codec.HasTreeRow(m.cfg.Store, m.cfg.ID, l); err != nil {
		return codec.DeliverResult{}, err
	}
	if o.w, err = m.scratch.OpenWriter(noPages{}, &m.cfg.Lists); err != nil {
		return codec.DeliverResult{}, err
	}
	if err := m.dropPages(l); err != nil {
		return codec.DeliverResult{}, err
	}
	o.w.SetVersion(m.pos + 1)
	m.lists[l] = o
	m.changes.Add(&codec.Record{Kind: codec.RecRepaired, Pos: m.next(graph.SlotOf(l.Vertex)), List: l})
	return codec.DeliverResult{Cursor: m.pos, Owners: m.owners}, nil
}

// dropPages has the cache drop all pages that are stored of a list.
func (m *Machine) dropPages(l graph.ListKey) error {
	it, err := m.cfg.Store.NewIter(codec.ListSpan(l))
	if err != nil {
		return err
	}
	for ok := it.First(); ok; ok = it.Next() {
		id := edgelist.PageID{}
		if page := it.Key()[codec.HeadSize:]; len(page) == codec.PageSuffix {
			id = edgelist.PageID{Order: edgelist.Order(page[0]), Num: binary.BigEndian.Uint32(page[1:])}
		}
		m.stale = append(m.stale, pagecache.MakeKey(&l, id))
	}
	return errors.Join(it.Error(), it.Close())
}

// noPages is a list of which nothing is stored.
type noPages struct{}

func (noPages) Page(edgelist.PageID) (*edgelist.Page, error) { return nil, nil }

// unlessSpared returns err, unless the entry may go on although it met a damaged list of
// mirrors. Where other replicas have the list, this one stops, and is made anew of them. Where
// none has, the next repair fills it from the facts, which know what is left out now.
func (m *Machine) unlessSpared(l graph.ListKey, err error) error {
	if err == nil || !l.IsInverse() || !m.views.Tolerate(err) {
		return err
	}
	delete(m.lists, l) // half of a change may be in it
	delete(m.lists, l.WithDir(graph.HiddenIn))
	m.misfit(&codec.Record{Kind: codec.RecSync, List: l}, l)
	return nil
}

// leaveOut is unlessSpared for a record whose edge is counted: so it will be once it is there.
func (m *Machine) leaveOut(rec *codec.Record, err error) error {
	if err := m.unlessSpared(rec.List, err); err != nil {
		return err
	}
	m.number(&openList{key: rec.List}, *rec) // as if it were in: whether damage is met depends on what was in memory
	switch rec.Kind {
	case codec.RecAdd:
		err = m.derive(rec.List, rec.Peer, 1)
	case codec.RecDelete:
		return m.derive(rec.List, rec.Peer, -1)
	default:
		return nil
	}
	if err != nil {
		return err
	}
	return m.answer(rec)
}

func (m *Machine) applyAmendment(body []byte) (codec.DeliverResult, error) {
	a, err := codec.DecodeAdjustment(body)
	if err != nil {
		return codec.DeliverResult{}, err
	}
	if m.restore.shut() {
		return codec.DeliverResult{Cursor: m.pos, Owners: m.owners}, nil // what it amends goes away
	}
	if a.Counter != (graph.CounterRef{}) {
		err = m.amendCounter(a)
	} else {
		err = m.amendTotals(a)
	}
	return codec.DeliverResult{Cursor: m.pos, Owners: m.owners}, err
}

func (m *Machine) amendCounter(a *codec.Adjustment) error {
	def, ok := m.schema.MetricByID(a.Counter.Vertex.Type, a.Counter.Metric)
	if !ok || !def.Derived || !m.owns(a.Counter.Slot()) {
		return nil
	}
	if first, err := m.counters.Once(uint16(a.Counter.Slot()), a.ID, m.clock()); err != nil || !first {
		return err
	}
	return m.applyDerived(&codec.Record{List: graph.ListKey{Vertex: a.Counter.Vertex}, Metric: a.Counter.Metric, Value: a.Delta})
}

func (m *Machine) amendTotals(a *codec.Adjustment) error {
	t := *m.totals.Of(a.Type)
	for i, n := range a.TotalDeltas {
		if int64(t.Edges[i])+n < 0 {
			return nil // it is of another time
		}
		t.Edges[i] += uint64(n)
	}
	if first, err := m.counters.Once(uint16(m.own.First), a.ID, m.clock()); err != nil || !first {
		return err
	}
	*m.totals.Of(a.Type) = t
	return nil
}
