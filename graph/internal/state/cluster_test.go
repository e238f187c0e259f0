package state_test

import (
	"context"
	"maps"
	"slices"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/statemachine"
)

// testCluster are machines of one store with the deliveries between them in the hands of
// the test.
type testCluster struct {
	t           *testing.T
	store       kv.Store
	machines    map[uint32]*state.Machine
	acked       map[[2]uint32]uint64 // what a sender knows of its receiver
	index       uint64
	model       graphtest.Model
	smallPages  bool  // lists are trees from a few edges on
	clockOffset int64 // of log time
	// onApply, where set, hears of each entry.
	onApply func(id uint32, e statemachine.Entry, res []any)
}

func newTestCluster(t *testing.T, numShards int) *testCluster {
	s := &testCluster{t: t, store: kv.NewMem(graph.Merger()), machines: map[uint32]*state.Machine{}, acked: map[[2]uint32]uint64{}, model: graphtest.Model{}}
	for i := range numShards {
		s.machines[uint32(i)] = graphtest.OpenInitialized(t, s.store, uint32(i), uint32(numShards))
	}
	t.Cleanup(func() {
		for _, m := range s.machines {
			m.Close()
		}
	})
	return s
}

// apply applies an entry and cuts, as a shard does, where the machine wants it or cut
// is set.
func (s *testCluster) apply(m *state.Machine, commit bool, cmds ...[]byte) []any {
	s.t.Helper()
	s.index++
	now := int64(s.index) + s.clockOffset
	e := statemachine.Entry{Index: s.index, Term: 1, Now: now, Elapsed: now, Commands: cmds}
	res, err := m.Apply(e)
	graphtest.Must(s.t, err)
	if s.onApply != nil {
		s.onApply(m.Config().ID, e, res)
	}
	effects := m.AfterEntry()
	if commit || effects.Write {
		graphtest.Commit(s.t, m)
	}
	if effects.Split {
		s.open(effects.Child)
	}
	return res
}

func (s *testCluster) open(id uint32) {
	s.t.Helper()
	m, err := state.Open(state.Config{ID: id, Store: s.store, Lists: edgelist.DefaultOptions(), OnMismatch: func(err error) { s.t.Error(err) }}, pagecache.New(1<<20))
	graphtest.Must(s.t, err)
	s.machines[id] = m
	s.configurePages(m)
}

// configurePages has a machine keep lists as trees from a few edges on, where all do.
func (s *testCluster) configurePages(m *state.Machine) {
	if s.smallPages {
		m.Config().Lists.SplitEntries, m.Config().Lists.MaxChildren, m.Config().Lists.MaxDeltas = 6, 4, 3
	}
}

// restart opens a machine as its last cut left it; a new leader knows of its receivers
// what was trimmed.
func (s *testCluster) restart(id uint32) {
	s.t.Helper()
	graphtest.Commit(s.t, s.machines[id])
	s.machines[id].Close()
	s.open(id)
	for k := range s.acked {
		if k[0] == id {
			s.acked[k] = s.machines[id].Stream(k[1]).Trimmed
		}
	}
}

// mutate applies a mutation where its fact is, and compares with the model.
func (s *testCluster) mutate(mu graph.Mutation, commit bool) {
	s.t.Helper()
	def, _ := graph.DefaultSchema().EdgeTypeByID(mu.Type)
	if def.Symmetric && mu.Src > mu.Dst {
		mu.Src, mu.Dst = mu.Dst, mu.Src
	}
	slot := graph.SlotOf(def.ForwardList(mu.Src).Vertex)
	want := s.model.Apply(mu)
	owners := 0
	for _, id := range slices.Sorted(maps.Keys(s.machines)) {
		m := s.machines[id]
		got := s.apply(m, commit, graphtest.MutateCommand(mu))[0].(*codec.MutateResult).Outcomes[0]
		switch {
		case m.Owns(slot):
			owners++
			if got != want {
				s.t.Fatalf("%+v: %v, want %v", mu, got, want)
			}
		case got != graph.Failed:
			s.t.Fatalf("shard %d applied a command for slot %d, which it does not own", id, slot)
		}
	}
	if owners != 1 {
		s.t.Fatalf("slot %d has %d owners", slot, owners)
	}
}

// nextDelivery is the delivery that a sender would send next, of at most n rows; nil: none.
func (s *testCluster) nextDelivery(from, to uint32, n int) *codec.Delivery {
	s.t.Helper()
	m := s.machines[from]
	st := m.Stream(to)
	if st.Last == 0 {
		return nil
	}
	v, err := m.Views().Acquire()
	graphtest.Must(s.t, err)
	defer v.Release()
	acked := s.acked[[2]uint32{from, to}]
	rows, last, err := v.OutboxRows(to, acked, st.Last, outbox.MaxDeliveryBytes)
	graphtest.Must(s.t, err)
	d := &codec.Delivery{From: from, Epoch: m.Epoch(), After: acked, SchemaVersion: m.Applied().Schema.Version, Rows: rows}
	if len(rows) > n {
		d.Rows = rows[:n]
	}
	if len(rows) == 0 {
		if acked >= st.Reach {
			return nil
		}
		d.UpTo = st.Reach
	}
	_ = last
	if acked < st.Predecessor.Base {
		d.Predecessor = st.Predecessor
	}
	return d
}

// deliver hands a delivery over. The answer's owners come to the sender where heed is set.
func (s *testCluster) deliver(to uint32, d *codec.Delivery, updateSender bool) codec.DeliverResult {
	s.t.Helper()
	cmd := d.Encode()
	res := s.apply(s.machines[to], true, cmd)[0].(codec.DeliverResult)
	k := [2]uint32{d.From, to}
	s.acked[k] = max(s.acked[k], res.Cursor)
	if updateSender && res.Owners != nil {
		s.apply(s.machines[d.From], true, codec.EncodeSetOwners(res.Owners))
	}
	return res
}

// owners are the newest claims of all.
func (s *testCluster) owners() graph.Owners {
	o := s.machines[0].Applied().Owners
	for _, m := range s.machines {
		o = o.Merge(m.Applied().Owners)
	}
	return o
}

func (s *testCluster) ids() []uint32 { return slices.Sorted(maps.Keys(s.machines)) }

// drain delivers until nothing is left, and tells everybody who owns what. Shards with an
// older schema get the newest: they refuse what comes from the others.
func (s *testCluster) drain() {
	s.t.Helper()
	newest := s.machines[0].Applied().Schema
	for _, m := range s.machines {
		if m.Applied().Schema.Version > newest.Version {
			newest = m.Applied().Schema
		}
	}
	for _, id := range s.ids() {
		if s.machines[id].Applied().Schema.Version < newest.Version {
			s.apply(s.machines[id], true, codec.EncodeInit(77, newest, 1))
		}
	}
	for _, id := range s.ids() {
		graphtest.Commit(s.t, s.machines[id])
	}
	for round := 0; ; round++ {
		moved := false
		for _, id := range s.ids() { // as the map does in the end
			s.apply(s.machines[id], true, codec.EncodeSetOwners(s.owners()))
		}
		for _, from := range s.ids() {
			for _, to := range s.ids() {
				if d := s.nextDelivery(from, to, 100); d != nil && from != to {
					before := s.acked[[2]uint32{from, to}]
					res := s.deliver(to, d, true)
					moved = moved || res.Cursor > before || res.Owners != nil
				}
			}
		}
		if !moved {
			break
		}
		if round > 1000 {
			s.t.Fatal("deliveries do not end")
		}
	}
	for _, from := range s.ids() {
		for _, to := range s.ids() {
			if d := s.nextDelivery(from, to, 100); d != nil && from != to {
				s.t.Fatalf("shard %d cannot deliver to %d: %+v: %+v", from, to, d, s.deliver(to, d, false))
			}
		}
	}
}

// verify compares all edges with the model, and proves the store.
func (s *testCluster) verify() {
	s.t.Helper()
	for _, id := range s.ids() {
		s.restart(id)
	}
	r, err := check.Offline(context.Background(), s.store, nil)
	graphtest.Must(s.t, err)
	if r.Faults > 0 || r.Skipped > 0 {
		s.t.Fatalf("check: %+v", r)
	}
	for k, e := range s.model {
		def, _ := graph.DefaultSchema().EdgeTypeByID(k.Type)
		for _, end := range []struct {
			l    graph.ListKey
			peer uint64
		}{{def.ForwardList(k.Src), k.Dst}, {def.InverseList(k.Dst), k.Src}} {
			list, err := s.view(end.l).List(end.l)
			graphtest.Must(s.t, err)
			if got, ok, err := list.Get(end.peer); err != nil || !ok || got.Time != e.Time {
				s.t.Errorf("edge %+v at %v: %+v, %v, %v", k, end.l, got, ok, err)
			}
		}
	}
	edges := uint64(2 * len(s.model))
	if r.Edges != edges {
		s.t.Errorf("%d ends of edges, the model has %d", r.Edges, edges)
	}
}

// view is the view of the shard that owns a list. It is not released: the test is short.
func (s *testCluster) view(l graph.ListKey) *view.View {
	s.t.Helper()
	for _, m := range s.machines {
		if m.Owns(graph.SlotOf(l.Vertex)) {
			return m.Views().Peek()
		}
	}
	s.t.Fatalf("nobody owns %v", l)
	return nil
}
