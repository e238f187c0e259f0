package graph

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/wire"
)

// Mending. What a check finds wrong is put right by commands of the logs, while writes go
// on:
//
//   - The fact is right (P4). Its shard tells the other end what it is, by the stream that
//     every change of it takes, so the other end has all that came before, and learns of
//     what comes after. That may be told at any time and any number of times.
//   - What a sum lacks stays the same while writes go on, since they add and take away what
//     is right. So what was found lacking at one moment is added at a later one, once.
//
// A list of mirrors that is damaged where no other replica has it is emptied first. Then its
// edges are found to be missing, and told as any others. Until that has happened it shows fewer
// than there are; before, it showed none.
//
// A mirror that does not fit what the stream says of its fact is made to fit when that is
// applied, too: stopping the shard on every node would help nobody. It is counted, and told.

// told says what a fact is, in the bits of a RecSync.
const (
	SyncAbsent byte = iota
	SyncVisible
	SyncHidden
)

// EncodeRepairInverse asks the shard of facts to tell the other ends what they are.
func EncodeRepairInverse(edges []EdgeName) []byte {
	b := binary.AppendUvarint([]byte{CmdRepairInverse}, uint64(len(edges)))
	for i := range edges {
		e := &edges[i]
		b = binary.AppendUvarint(b, uint64(e.Type))
		b = binary.AppendUvarint(binary.AppendUvarint(b, e.Src), e.Dst)
	}
	return b
}

func DecodeRepairInverse(b []byte) ([]EdgeName, error) {
	d := wire.Decoder{Rest: b}
	n := d.Count()
	out := make([]EdgeName, 0, min(n, MaxBatch))
	for range n {
		out = append(out, EdgeName{Type: EdgeType(d.Uint16()), Src: d.Uvarint(), Dst: d.Uvarint()})
		if d.Err != nil {
			break
		}
	}
	return out, d.Finish()
}

func (m *Machine) applyTell(body []byte) (deliverResult, error) {
	edges, err := DecodeRepairInverse(body)
	if err != nil {
		return deliverResult{}, err
	}
	for _, e := range edges {
		def, ok := m.schema.EdgeTypeByID(e.Type)
		if !ok || !m.owns(SlotOf(def.ForwardList(e.Src).Vertex)) {
			continue
		}
		if err := m.tellAgain(fact{def, e.Src, e.Dst}); err != nil {
			return deliverResult{}, err
		}
	}
	return deliverResult{Cursor: m.pos, owners: m.owners}, nil
}

// tellAgain tells the other end of a fact what the fact is.
func (m *Machine) tellAgain(f fact) error {
	l, err := m.open(f.list())
	if err != nil {
		return err
	}
	rec := record{kind: RecSync, bits: SyncVisible}
	e, ok, err := l.w.Get(f.dst)
	if err != nil {
		return fmt.Errorf("list %v: %w", l.key, err)
	}
	if !ok {
		rec.bits = SyncAbsent
		if m.totals.of(f.def.ID).Edges[HiddenOut] > 0 {
			side, err := m.open(f.list().WithDir(HiddenOut))
			if err != nil {
				return err
			}
			if e, ok, err = side.w.Get(f.dst); err != nil {
				return fmt.Errorf("list %v: %w", side.key, err)
			}
			if ok {
				rec.bits, e.Props = SyncHidden, nil
			}
		}
	}
	m.pos++ // a number on the stream; no list changes here
	rec.pos, rec.time, rec.props = m.pos, e.Time, bytes.Clone(e.Props)
	return m.tell(f, rec)
}

// believe makes the lists at the other end of a fact say what was told of it. Sums are left
// as they are: they follow what is done, and mostly count the edge as it should be.
func (m *Machine) believe(rec *record) error {
	changed := false
	for _, at := range [...]struct {
		dir  Direction
		want bool
	}{{rec.list.Dir, rec.bits == SyncVisible}, {HiddenIn, rec.bits == SyncHidden}} {
		if at.dir == HiddenIn && !at.want && m.totals.of(rec.list.Type).Edges[HiddenIn] == 0 {
			continue // spares a read
		}
		ok, err := m.correct(rec, rec.list.WithDir(at.dir), at.want)
		if err != nil {
			return fmt.Errorf("list %v: %w", rec.list.WithDir(at.dir), err)
		}
		changed = changed || ok
	}
	if changed {
		// What caches know of the slot may be from when it was wrong.
		m.changes.add(&record{kind: RecRepaired, pos: m.next(SlotOf(rec.list.Vertex)), list: rec.list, peer: rec.peer, time: rec.time})
	}
	if rec.bits == SyncAbsent {
		return nil
	}
	return m.answer(rec)
}

// correct makes a list have the edge of a record, or not, and reports whether it had to.
func (m *Machine) correct(rec *record, key ListKey, want bool) (bool, error) {
	l, err := m.open(key)
	if err != nil {
		return false, err
	}
	old, has, err := l.w.Get(rec.peer)
	e := edgelist.Edge{Peer: rec.peer, Time: rec.time, Props: rec.props}
	switch {
	case err != nil:
		return false, err
	case has && !want:
		_, _, err = l.w.Delete(rec.peer)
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
func (m *Machine) fit(rec *record) error {
	m.misfit(rec, rec.list)
	told := *rec
	switch told.kind = RecSync; rec.kind {
	case recDelete, RecDeleteHidden:
		told.bits = SyncAbsent
	case recHide:
		told.bits = SyncHidden
	default:
		told.bits = SyncVisible
	}
	return m.believe(&told)
}

// misfit tells of a record that did not fit the list that it was for.
func (m *Machine) misfit(rec *record, key ListKey) {
	m.views.Mismatches.Add(1)
	if m.cfg.Misfit != nil {
		m.cfg.Misfit(fmt.Errorf("shard %d: list %v, peer %d: record %d of kind %d did not fit, and the list was made to",
			m.cfg.ID, key, rec.peer, rec.pos, rec.kind))
	}
}

// EncodeClearList empties a list of mirrors.
func EncodeClearList(l ListKey) []byte { return appendHeadKey([]byte{CmdClearList}, l) }

func DecodeClearList(b []byte) (ListKey, error) {
	l, page, ok := parseListKey(b)
	if !ok || len(page) > 0 || !l.IsInverse() {
		return l, kv.Corruptionf("%x is no list of mirrors that can be emptied", b)
	}
	return l, nil
}

// IsInverse reports whether nothing but mirrors of facts lies in the list.
func (l *ListKey) IsInverse() bool { return l.Dir == In || l.Dir == HiddenIn }

// applyEmpty empties a list, whatever is stored of it. Totals and sums are left as they are:
// they count the edges that come back.
func (m *Machine) applyEmpty(body []byte) (deliverResult, error) {
	l, err := DecodeClearList(body)
	if err != nil || !m.owns(SlotOf(l.Vertex)) {
		return deliverResult{Cursor: m.pos, owners: m.owners}, err
	}
	o := &openList{key: l, emptied: true}
	if o.wasTree, err = HasTreeRow(m.cfg.Store, m.cfg.ID, l); err != nil {
		return deliverResult{}, err
	}
	if o.w, err = m.scratch.OpenWriter(noPages{}, &m.cfg.Lists); err != nil {
		return deliverResult{}, err
	}
	if err := m.dropPages(l); err != nil {
		return deliverResult{}, err
	}
	o.w.SetVersion(m.pos + 1)
	m.lists[l] = o
	m.changes.add(&record{kind: RecRepaired, pos: m.next(SlotOf(l.Vertex)), list: l})
	return deliverResult{Cursor: m.pos, owners: m.owners}, nil
}

// dropPages has the cache drop all pages that are stored of a list.
func (m *Machine) dropPages(l ListKey) error {
	it, err := m.cfg.Store.NewIter(listSpan(l))
	if err != nil {
		return err
	}
	for ok := it.First(); ok; ok = it.Next() {
		id := edgelist.PageID{}
		if page := it.Key()[headSize:]; len(page) == pageSuffix {
			id = edgelist.PageID{Order: edgelist.Order(page[0]), Num: binary.BigEndian.Uint32(page[1:])}
		}
		m.stale = append(m.stale, makePageKey(&l, id))
	}
	return errors.Join(it.Error(), it.Close())
}

// noPages is a list of which nothing is stored.
type noPages struct{}

func (noPages) Page(edgelist.PageID) (*edgelist.Page, error) { return nil, nil }

// unlessSpared returns err, unless the entry may go on although it met a damaged list of
// mirrors. Where other replicas have the list, this one stops, and is made anew of them. Where
// none has, the next repair fills it from the facts, which know what is left out now.
func (m *Machine) unlessSpared(l ListKey, err error) error {
	if err == nil || !l.IsInverse() || !m.views.Tolerate(err) {
		return err
	}
	delete(m.lists, l) // half of a change may be in it
	delete(m.lists, l.WithDir(HiddenIn))
	m.misfit(&record{kind: RecSync, list: l}, l)
	return nil
}

// leaveOut is unlessSpared for a record whose edge is counted: so it will be once it is there.
func (m *Machine) leaveOut(rec *record, err error) error {
	if err := m.unlessSpared(rec.list, err); err != nil {
		return err
	}
	m.number(&openList{key: rec.list}, *rec) // as if it were in: whether damage is met depends on what was in memory
	switch rec.kind {
	case recAdd:
		err = m.derive(rec.list, rec.peer, 1)
	case recDelete:
		return m.derive(rec.list, rec.peer, -1)
	default:
		return nil
	}
	if err != nil {
		return err
	}
	return m.answer(rec)
}

// Adjustment adds to a derived counter what it lacks, or to the totals of an edge type. It is
// made once under one name.
type Adjustment struct {
	ID          string
	counter     CounterRef // the zero value: of totals
	delta       int64
	Type        EdgeType
	TotalDeltas [4]int64 // by direction
}

func (a *Adjustment) encode() []byte {
	b := wire.AppendBytes([]byte{CmdAdjust}, a.ID)
	b = binary.AppendVarint(appendCounter(b, &a.counter), a.delta)
	b = binary.AppendUvarint(b, uint64(a.Type))
	for _, n := range a.TotalDeltas {
		b = binary.AppendVarint(b, n)
	}
	return b
}

func DecodeAdjustment(b []byte) (*Adjustment, error) {
	d := wire.Decoder{Rest: b}
	a := &Adjustment{ID: string(d.Bytes()), counter: decodeCounterRef(&d), delta: d.Varint(), Type: EdgeType(d.Uint16())}
	for i := range a.TotalDeltas {
		a.TotalDeltas[i] = d.Varint()
	}
	if d.Err == nil && (a.counter.Key != "" || len(a.ID) > counter.MaxRequestID) {
		d.Failf("amend: a free-form counter, or a name of %d bytes", len(a.ID))
	}
	return a, d.Finish()
}

func (m *Machine) applyAmendment(body []byte) (deliverResult, error) {
	a, err := DecodeAdjustment(body)
	if err != nil {
		return deliverResult{}, err
	}
	if m.restore.shut() {
		return deliverResult{Cursor: m.pos, owners: m.owners}, nil // what it amends goes away
	}
	if a.counter != (CounterRef{}) {
		err = m.amendCounter(a)
	} else {
		err = m.amendTotals(a)
	}
	return deliverResult{Cursor: m.pos, owners: m.owners}, err
}

func (m *Machine) amendCounter(a *Adjustment) error {
	def, ok := m.schema.MetricByID(a.counter.Vertex.Type, a.counter.Metric)
	if !ok || !def.Derived || !m.owns(a.counter.Slot()) {
		return nil
	}
	if first, err := m.counters.Once(uint16(a.counter.Slot()), a.ID, m.clock()); err != nil || !first {
		return err
	}
	return m.applyDerived(&record{list: ListKey{Vertex: a.counter.Vertex}, metric: a.counter.Metric, value: a.delta})
}

func (m *Machine) amendTotals(a *Adjustment) error {
	t := *m.totals.of(a.Type)
	for i, n := range a.TotalDeltas {
		if int64(t.Edges[i])+n < 0 {
			return nil // it is of another time
		}
		t.Edges[i] += uint64(n)
	}
	if first, err := m.counters.Once(uint16(m.own.First), a.ID, m.clock()); err != nil || !first {
		return err
	}
	*m.totals.of(a.Type) = t
	return nil
}
