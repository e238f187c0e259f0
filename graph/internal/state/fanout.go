package state

import (
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// A vertex can have any number of owners. A command sends a change of the vertex's amount to at most
// workBudget.owners of them, and leaves a codec.FanOut for the rest. The leader continues it with CmdFanOut.
//
// A metric changes far more often than an edge count does. Its fan-out therefore waits and collects the changes, until
// the leader starts all waiting fan-outs once per interval. Only maxWaitingFanOuts can wait, and the changes of other
// vertices are sent at once. A busy vertex keeps its place from one interval to the next.
//
// Invariant: after every command, each owner has been sent the vertex's amount minus FanOut.Owed.

// maxWaitingFanOuts is small, because each view needs a copy of the fan-outs if they have changed.
const maxWaitingFanOuts = 256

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
	return codec.FanOutKey{Counter: codec.DerivedNameOf(s.def), Vertex: s.vertex, Period: s.period}
}

// fanOut starts to send delta to the owners of s.
func (dc *derivedCounters) fanOut(s summand, delta graph.Sum) error {
	if delta.IsZero() {
		return nil
	}

	// An incomplete counter awaits the end of its fan-outs, so those of a busy vertex must not wait.
	mayWait := s.def.SumMetric != 0 && !dc.meta.schema.IsIncomplete(s.def.Vertex, s.def.Metric)

	f, running := dc.fanOuts.list.Get(s.key())
	if !running && mayWait && len(dc.fanOuts.list) < maxWaitingFanOuts {
		// The command may have deleted the last owner since it changed the metric.
		owners, err := dc.lists.count(s.owners())
		if err != nil {
			return err
		}
		running = owners > 0
	}

	if running {
		next := dc.plus(f.Collected(), delta)
		f.Next, f.NextWraps = next.Value, next.Wraps
		dc.fanOuts.put(f)
		return nil
	}
	return dc.visitOwners(s, codec.NewFanOut(f.Key, delta))
}

// applyFanOut applies CmdFanOut.
func (dc *derivedCounters) applyFanOut(key codec.FanOutKey) error {
	if key == (codec.FanOutKey{}) {
		return dc.startWaitingFanOuts()
	}

	f, running := dc.fanOuts.list.Get(key)
	if !running || !dc.work.allows(0) {
		return nil
	}
	dc.work.charge(dc.work.owners * seekWork)
	return dc.continueFanOut(f)
}

// startWaitingFanOuts sends the changes that have been collected, as far as the work budget allows. The other fan-outs
// stop waiting, so the leader continues them one by one. Busy vertices before them could otherwise starve them.
func (dc *derivedCounters) startWaitingFanOuts() error {
	for i, f := range slices.Clone(dc.fanOuts.list) {
		if !f.IsWaiting() {
			continue
		}
		if !f.Collected().IsZero() && !dc.work.allows(i) {
			dc.fanOuts.put(codec.NewFanOut(f.Key, f.Collected()))
			continue
		}

		before := len(dc.order)
		if err := dc.continueFanOut(f); err != nil {
			return err
		}
		dc.work.charge((1 + len(dc.order) - before) * seekWork)

		_, remains := dc.fanOuts.list.Get(f.Key)
		if isBusy := f.Next > 1; isBusy && !remains {
			dc.fanOuts.put(codec.FanOut{Key: f.Key})
		}
	}
	return nil
}

// continueFanOut makes one step of f.
func (dc *derivedCounters) continueFanOut(f codec.FanOut) error {
	dc.fanOuts.remove(f.Key)
	if f.IsWaiting() {
		f = codec.NewFanOut(f.Key, f.Collected())
	}

	def := codec.FindDerivedCounter(dc.meta.schema, f.Key.Counter)
	if def == nil || f.Sending().IsZero() {
		return nil // The counter has been dropped, or nothing has changed.
	}

	s := summand{def, f.Key.Vertex, f.Key.Period}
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
		dc.add(s, it.Edge().Neighbor, f.Sending())
	}

	if !f.Collected().IsZero() {
		dc.fanOuts.put(codec.NewFanOut(f.Key, f.Collected()))
	}
	return owners.wrap(it.Err())
}

// ownerChanged adds the amounts of s to the counter of a new owner (delta 1), or subtracts them from that of a former
// one (delta -1).
func (dc *derivedCounters) ownerChanged(s summand, owner uint64, delta int64) error {
	if err := dc.correctForUnsent(s, owner, delta); err != nil {
		return err
	}
	if !dc.mayHaveAmounts(s.def) || !dc.backfills.Includes(s.def, s.vertex) {
		return nil
	}

	amounts, err := dc.amountsOf(s)
	dc.work.charge(max(len(amounts), 1) * (seekWork + labelWork*len(s.def.Weights)))
	for _, a := range amounts {
		dc.add(s.in(a.Period), owner, signed(delta, graph.Sum{Value: a.Value}))
	}
	return err
}

// correctForUnsent corrects the counter of a new or former owner for the changes that have not been sent yet. The
// former owner lacks them, and the new one will get them although its count includes them.
func (dc *derivedCounters) correctForUnsent(s summand, owner uint64, delta int64) error {
	dc.add(s, owner, signed(-delta, dc.unsent[s]))
	for _, p := range dc.periods[s] {
		dc.add(s.in(p), owner, signed(-delta, dc.unsent[s.in(p)]))
	}

	running := slices.Clone(dc.fanOuts.list.Of(s.key()))
	if len(running) == 0 {
		return nil
	}

	owners, err := dc.lists.count(s.owners())
	for _, f := range running {
		dc.add(s.in(f.Key.Period), owner, signed(-delta, f.Owed(owner)))

		// A fan-out must not outlive the last owner, because a bulk load adds owners without this correction.
		if err == nil && owners == 0 {
			dc.fanOuts.remove(f.Key)
		}
	}
	return dc.lists.tolerate(s.owners(), err)
}

// signed multiplies an amount by 1 or -1.
func signed(sign int64, amount graph.Sum) graph.Sum {
	if sign < 0 {
		return amount.Negated()
	}
	return amount
}
