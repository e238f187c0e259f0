package state

import (
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// A vertex can have any number of owners. A command sends a change of the vertex's edge count to at most
// workBudget.owners of them, and leaves a codec.FanOut for the rest. The leader continues it with CmdFanOut.
//
// Invariant: after every command, each owner has been sent the vertex's edge count minus FanOut.Owed.

// fanOutSet holds the unfinished fan-outs of a shard. Each has a row in the slot of its vertex, so a batch writes
// only those that have changed, and a split moves none.
type fanOutSet struct {
	list    codec.FanOuts
	private bool // no view refers to list
	dirty   map[codec.FanOutKey]bool
}

// load reads the fan-outs of the shard's slots. There must be no unwritten changes.
func (s *fanOutSet) load(r kv.Reader, own *graph.ShardDescriptor) error {
	list, err := codec.ReadFanOuts(r, own)
	*s = fanOutSet{list: list}
	return err
}

// share returns the fan-outs for a view.
func (s *fanOutSet) share() codec.FanOuts {
	s.private = false
	return s.list
}

func (s *fanOutSet) beginChange(key codec.FanOutKey) {
	if !s.private {
		s.list = slices.Clone(s.list)
	}
	s.private = true
	if s.dirty == nil {
		s.dirty = map[codec.FanOutKey]bool{}
	}
	s.dirty[key] = true
}

func (s *fanOutSet) put(f codec.FanOut) {
	s.beginChange(f.Key)
	if i, found := s.list.Search(f.Key); found {
		s.list[i] = f
	} else {
		s.list = slices.Insert(s.list, i, f)
	}
}

func (s *fanOutSet) remove(key codec.FanOutKey) {
	if i, found := s.list.Search(key); found {
		s.beginChange(key)
		s.list = slices.Delete(s.list, i, i+1)
	}
}

func (s *fanOutSet) write(b kv.Batch) (err error) {
	for key := range s.dirty { // any order: the keys are distinct
		if f, found := s.list.Get(key); found {
			err = b.Set(key.RowKey(), f.Encode())
		} else {
			err = b.Delete(key.RowKey())
		}
		if err != nil {
			return err
		}
	}
	clear(s.dirty)
	return nil
}

func (s summand) key() codec.FanOutKey {
	return codec.FanOutKey{Counter: codec.DerivedNameOf(s.def), Vertex: s.vertex}
}

// fanOut starts to send delta to the owners of s.
func (dc *derivedCounters) fanOut(s summand, delta int64) error {
	if delta == 0 {
		return nil
	}
	f, running := dc.fanOuts.list.Get(s.key())
	if running {
		f.Next += delta
		dc.fanOuts.put(f)
		return nil
	}
	f.Current = delta
	return dc.visitOwners(s, f)
}

// applyFanOut applies CmdFanOut.
func (dc *derivedCounters) applyFanOut(key codec.FanOutKey) error {
	f, running := dc.fanOuts.list.Get(key)
	if !running || !dc.work.allows(0) {
		return nil
	}
	dc.fanOuts.remove(key)
	def := codec.FindDerivedCounter(dc.meta.schema, key.Counter)
	if def == nil {
		return nil // The counter has been dropped.
	}
	dc.work.charge(dc.work.owners * seekWork)
	s := summand{def, key.Vertex}
	return dc.lists.tolerate(s.owners(), dc.visitOwners(s, f))
}

// visitOwners sends f.Current to the next owners, and stores what remains of f.
func (dc *derivedCounters) visitOwners(s summand, f codec.FanOut) error {
	owners, err := dc.lists.open(s.owners())
	if err != nil {
		return err
	}

	q := edgelist.Query{Order: edgelist.ByID}
	if f.Cursor > 0 {
		q.From = &edgelist.Key{ID: f.Cursor - 1}
	}

	it := owners.w.Iter(q)
	for visited := 0; it.Next(); visited++ {
		if visited == dc.work.owners {
			f.Cursor = it.Edge().Neighbor
			dc.fanOuts.put(f)
			return nil
		}
		dc.add(s.def, it.Edge().Neighbor, f.Current)
	}

	if f.Next != 0 {
		dc.fanOuts.put(codec.FanOut{Key: f.Key, Current: f.Next})
	}
	return owners.wrap(it.Err())
}

// ownerChanged corrects the counter of a new (delta 1) or former (delta -1) owner for the changes that have not
// been sent yet. The former owner lacks them, and the new one will get them although its count includes them.
func (dc *derivedCounters) ownerChanged(s summand, owner uint64, delta int64) error {
	f, running := dc.fanOuts.list.Get(s.key())
	if owed := dc.unsent[s] + f.Owed(owner); owed != 0 {
		dc.add(s.def, owner, -delta*owed)
	}
	if !running {
		return nil
	}
	// A fan-out must not outlive the last owner, because a bulk load adds owners without this correction.
	owners, err := dc.lists.count(s.owners())
	if err == nil && owners == 0 {
		dc.fanOuts.remove(f.Key)
	}
	return dc.lists.tolerate(s.owners(), err)
}
