package store

import (
	"bytes"
	"fmt"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

func (m *Machine) applyMutate(body []byte) (*codec.MutateResult, error) {
	d := wire.Decoder{Rest: body}
	n := d.Count()
	res := &codec.MutateResult{Outcomes: make([]graph.Outcome, 0, n), InverseShards: make([]uint32, n)}
	for i := 0; i < n && d.Err == nil; i++ {
		mu := codec.DecodeMutation(&d)
		if d.Err != nil {
			break
		}
		out, err := m.mutate(&mu, res)
		if err != nil {
			return nil, err
		}
		res.Outcomes = append(res.Outcomes, out)
	}
	return res, d.Finish()
}

// mutate changes the fact and sends its inverse on its way.
func (m *Machine) mutate(mu *graph.Mutation, res *codec.MutateResult) (graph.Outcome, error) {
	def, ok := m.schema.EdgeTypeByID(mu.Type)
	if !ok {
		return graph.Failed, nil
	}
	if !m.owns(graph.SlotOf(def.ForwardList(mu.Src).Vertex)) {
		return graph.Failed, nil
	}
	if mu.Time == 0 {
		mu.Time = m.entry.Now
	}
	to := m.owners.OfSlot(graph.SlotOf(def.InverseList(mu.Dst).Vertex)).Shard
	res.InverseShards[len(res.Outcomes)] = to
	out, err := m.changeFact(fact{def, mu.Src, mu.Dst}, mu)
	if to != m.cfg.ID && err == nil {
		if s, ok := (*m.streams.Load())[to]; ok {
			res.AddWait(to, s.Last)
		}
	}
	return out, err
}

// changeFact changes a fact, and tells its other end.
func (m *Machine) changeFact(f fact, mu *graph.Mutation) (graph.Outcome, error) {
	if mu.Op == graph.OpAdd {
		if out, err := m.foreclosed(f); out != 0 || err != nil {
			return out, err
		}
	}
	l, err := m.open(f.list())
	if err != nil {
		return 0, err
	}
	out, rec, err := m.change(l, mu)
	if err != nil {
		return 0, fmt.Errorf("list %v: %w", l.key, err)
	}
	if out == graph.Unchanged && mu.Op == graph.OpDelete {
		ok, err := m.deleteHidden(f)
		return changedIf(ok), err
	}
	if out == graph.Changed {
		rec.Pos = m.record(l, rec)
		err = m.tell(f, rec)
	}
	return out, err
}

// change applies mu to the list of its source.
func (m *Machine) change(l *openList, mu *graph.Mutation) (graph.Outcome, codec.Record, error) {
	rec := codec.Record{Peer: mu.Dst, Time: mu.Time, Props: mu.Props}
	e := edgelist.Edge{Peer: mu.Dst, Time: mu.Time, Props: mu.Props}
	switch mu.Op {
	case graph.OpAdd:
		rec.Kind = codec.RecAdd
		ok, err := l.w.Insert(e)
		return changedIf(ok), rec, err
	case graph.OpDelete:
		rec.Kind = codec.RecDelete
		old, ok, err := l.w.Delete(mu.Dst)
		rec.Time, rec.Props = old.Time, nil
		return changedIf(ok), rec, err
	default:
		rec.Kind = codec.RecUpdate
		old, ok, err := l.w.Get(mu.Dst)
		if err != nil || !ok {
			return graph.Missing, rec, err
		}
		if old.Time == e.Time && bytes.Equal(old.Props, e.Props) {
			return graph.Unchanged, rec, nil
		}
		rec.OldTime = old.Time
		_, ok, err = l.w.Update(e)
		return changedIf(ok), rec, err
	}
}

func changedIf(ok bool) graph.Outcome {
	if ok {
		return graph.Changed
	}
	return graph.Unchanged
}

// record numbers a change of l and notes it in the change log.
func (m *Machine) record(l *openList, rec codec.Record) uint64 {
	if rec.Kind != codec.RecAdd || l.key.Dir != graph.In {
		rec.PrevVersion = l.w.Version() // not of what another replica may add unread
	}
	pos := m.number(l, rec)
	l.w.SetVersion(pos)
	return pos
}

// number gives a change of l its position, and puts it into the change log.
func (m *Machine) number(l *openList, rec codec.Record) uint64 {
	rec.List = l.key
	rec.Pos = m.next(graph.SlotOf(l.key.Vertex))
	l.version = rec.Pos
	m.totals.Add(l.key, rec.Kind)
	m.changes.Add(&rec)
	return rec.Pos
}

// mirror applies to an inverse list what rec says of its fact. Deliveries come
// once and in order, so the list always is as the record expects; where it is
// not, the stored bytes are not those that were written, and it is mended.
func (m *Machine) mirror(rec *codec.Record) error {
	switch {
	case rec.Kind == codec.RecSync:
		return m.unlessSpared(rec.List, m.believe(rec))
	case rec.Kind >= codec.RecHide:
		if err := m.unlessSpared(rec.List, m.mirrorHidden(rec)); err != nil || rec.Kind == codec.RecDeleteHidden {
			return err
		}
		return m.answer(rec)
	case m.mayAddBlind(rec):
		m.addBlind(rec)
		if err := m.derive(rec.List, rec.Peer, 1); err != nil {
			return err
		}
		return m.answer(rec)
	}
	l, err := m.open(rec.List)
	if err != nil {
		return m.leaveOut(rec, err)
	}
	e := edgelist.Edge{Peer: rec.Peer, Time: rec.Time, Props: rec.Props}
	var ok bool
	grown := int64(0)
	switch rec.Kind {
	case codec.RecAdd:
		ok, err = l.w.Insert(e)
		grown = 1
	case codec.RecUpdate:
		_, ok, err = l.w.Update(e)
	case codec.RecDelete:
		_, ok, err = l.w.Delete(rec.Peer)
		grown = -1
	default:
		return kv.Corruptionf("record kind %d for an inverse list", rec.Kind)
	}
	if err != nil {
		return m.leaveOut(rec, fmt.Errorf("list %v: %w", rec.List, err))
	}
	switch {
	case !ok && rec.Kind == codec.RecAdd && rec.List.Dir == graph.In && len(rec.Props) == 0:
		// Other replicas may have added it unread, where nobody can tell: the state must
		// become the same. A check puts the sums right.
		m.misfit(rec, rec.List)
		if _, _, err := l.w.Update(e); err != nil {
			return fmt.Errorf("list %v: %w", rec.List, err)
		}
	case !ok:
		return m.fit(rec)
	}
	m.record(l, *rec)
	if grown != 0 && rec.List.Dir == graph.In {
		err = m.derive(l.key, rec.Peer, grown)
	}
	if rec.Kind != codec.RecAdd || err != nil {
		return err
	}
	return m.answer(rec)
}

// derivedSums gathers what an entry adds to derived counters, in the order in
// which they are first met.
type derivedSums struct {
	order []graph.CounterRef
	sums  map[graph.CounterRef]int64
}

func (d *derivedSums) add(c graph.CounterRef, delta int64) {
	if _, ok := d.sums[c]; !ok {
		d.order = append(d.order, c)
	}
	d.sums[c] += delta
}

// derive follows the growth of the IN list l, by an edge from peer, into the
// counters that are derived from it. Lists are read as the operations before
// this one in the entry left them (RULES C4).
func (m *Machine) derive(l graph.ListKey, peer uint64, grown int64) error {
	for _, d := range m.schema.DerivedBySum(l.Type) {
		if m.totals.Of(d.Over).Edges[graph.In] == 0 || !m.backfills.Includes(d, l.Vertex) {
			continue // nothing here has an owner: spares a read of each list's
		}
		if err := m.addToOwners(d, l.Vertex, grown); err != nil {
			if err = m.unlessSpared(graph.ListKey{Vertex: l.Vertex, Type: d.Over, Dir: graph.In}, err); err != nil {
				return err
			}
		}
	}
	for _, d := range m.schema.DerivedByOver(l.Type) {
		if m.totals.Of(d.Sum).Edges[graph.In] == 0 || !m.backfills.Includes(d, l.Vertex) {
			continue
		}
		counted, err := m.open(graph.ListKey{Vertex: l.Vertex, Type: d.Sum, Dir: graph.In})
		if err != nil {
			if err = m.unlessSpared(graph.ListKey{Vertex: l.Vertex, Type: d.Sum, Dir: graph.In}, err); err != nil {
				return err
			}
			continue
		}
		if n := int64(counted.w.Count()); n > 0 {
			m.derived.add(graph.CounterRef{Vertex: graph.Vertex{Type: d.Vertex, ID: peer}, Metric: d.Metric}, grown*n)
		}
	}
	return nil
}

// flushDerived sends what the entry added to derived counters.
func (m *Machine) flushDerived() error {
	for _, c := range m.derived.order {
		delta := m.derived.sums[c]
		if delta == 0 {
			continue
		}
		rec := codec.Record{Kind: codec.RecDerived, List: graph.ListKey{Vertex: c.Vertex}, Metric: c.Metric, Value: delta}
		to := m.owners.OfSlot(graph.SlotOf(c.Vertex)).Shard
		if to == m.cfg.ID {
			if err := m.applyDerived(&rec); err != nil {
				return err
			}
			continue
		}
		m.pos++ // the record's number on its stream; no list of this shard changed
		rec.Pos = m.pos
		m.outStream(to).send(&rec)
	}
	m.derived.order = m.derived.order[:0]
	clear(m.derived.sums)
	return nil
}
