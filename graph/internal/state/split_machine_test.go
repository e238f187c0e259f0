package state_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand"
	"os"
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

// shards are machines of one store with the deliveries between them in the hands of
// the test.
type shards struct {
	t        *testing.T
	store    kv.Store
	machines map[uint32]*state.Machine
	acked    map[[2]uint32]uint64 // what a sender knows of its receiver
	index    uint64
	model    graphtest.Model
	small    bool  // lists are trees from a few edges on
	ahead    int64 // of log time
	// applied, where set, hears of each entry.
	applied func(id uint32, e statemachine.Entry, res []any)
}

func newShards(t *testing.T, founding int) *shards {
	s := &shards{t: t, store: kv.NewMem(graph.Merger()), machines: map[uint32]*state.Machine{}, acked: map[[2]uint32]uint64{}, model: graphtest.Model{}}
	for i := range founding {
		s.machines[uint32(i)] = graphtest.OpenInitialized(t, s.store, uint32(i), uint32(founding))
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
func (s *shards) apply(m *state.Machine, cut bool, cmds ...[]byte) []any {
	s.t.Helper()
	s.index++
	now := int64(s.index) + s.ahead
	e := statemachine.Entry{Index: s.index, Term: 1, Now: now, Elapsed: now, Commands: cmds}
	res, err := m.Apply(e)
	graphtest.Must(s.t, err)
	if s.applied != nil {
		s.applied(m.Config().ID, e, res)
	}
	due := m.AfterEntry()
	if cut || due.Write {
		graphtest.Commit(s.t, m)
	}
	if due.Split {
		s.open(due.Child)
	}
	return res
}

func (s *shards) open(id uint32) {
	s.t.Helper()
	m, err := state.Open(state.Config{ID: id, Store: s.store, Lists: edgelist.DefaultOptions(), OnMismatch: func(err error) { s.t.Error(err) }}, pagecache.New(1<<20))
	graphtest.Must(s.t, err)
	s.machines[id] = m
	s.shrink(m)
}

// shrink has a machine keep lists as trees from a few edges on, where all do.
func (s *shards) shrink(m *state.Machine) {
	if s.small {
		m.Config().Lists.SplitEntries, m.Config().Lists.MaxChildren, m.Config().Lists.MaxDeltas = 6, 4, 3
	}
}

// restart opens a machine as its last cut left it; a new leader knows of its receivers
// what was trimmed.
func (s *shards) restart(id uint32) {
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
func (s *shards) mutate(mu graph.Mutation, cut bool) {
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
		got := s.apply(m, cut, graphtest.MutateCommand(mu))[0].(*codec.MutateResult).Outcomes[0]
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

// next is the delivery that a sender would send next, of at most n rows; nil: none.
func (s *shards) next(from, to uint32, n int) *codec.Delivery {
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
func (s *shards) deliver(to uint32, d *codec.Delivery, heed bool) codec.DeliverResult {
	s.t.Helper()
	cmd := d.Encode()
	res := s.apply(s.machines[to], true, cmd)[0].(codec.DeliverResult)
	k := [2]uint32{d.From, to}
	s.acked[k] = max(s.acked[k], res.Cursor)
	if heed && res.Owners != nil {
		s.apply(s.machines[d.From], true, codec.EncodeSetOwners(res.Owners))
	}
	return res
}

// owners are the newest claims of all.
func (s *shards) owners() graph.Owners {
	o := s.machines[0].Applied().Owners
	for _, m := range s.machines {
		o = o.Merge(m.Applied().Owners)
	}
	return o
}

func (s *shards) ids() []uint32 { return slices.Sorted(maps.Keys(s.machines)) }

// settle delivers until nothing is left, and tells everybody who owns what. Shards with an
// older schema get the newest: they refuse what comes from the others.
func (s *shards) settle() {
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
				if d := s.next(from, to, 100); d != nil && from != to {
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
			if d := s.next(from, to, 100); d != nil && from != to {
				s.t.Fatalf("shard %d cannot deliver to %d: %+v: %+v", from, to, d, s.deliver(to, d, false))
			}
		}
	}
}

// check compares all edges with the model, and proves the store.
func (s *shards) check() {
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
func (s *shards) view(l graph.ListKey) *view.View {
	s.t.Helper()
	for _, m := range s.machines {
		if m.Owns(graph.SlotOf(l.Vertex)) {
			return m.Views().Peek()
		}
	}
	s.t.Fatalf("nobody owns %v", l)
	return nil
}

// Shards are split at random moments, with deliveries delayed, repeated and out of order
// between streams, claims that arrive late or never, trims and restarts: at the end both
// ends of all edges agree, and totals and derived counters are right.
func TestMachinesSplitAtRandomAgreeWithTheModel(t *testing.T) {
	seeds := int64(50)
	if os.Getenv("LIANA_LONG") != "" {
		seeds = 2000
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { splitAtRandom(t, seed) })
	}
}

func splitAtRandom(t *testing.T, seed int64) {
	rng := rand.New(rand.NewSource(seed))
	s := newShards(t, 1+rng.Intn(3))
	type sent struct {
		to uint32
		d  *codec.Delivery
	}
	var old []sent
	pick := func() uint32 { ids := s.ids(); return ids[rng.Intn(len(ids))] }
	next := uint32(len(s.machines))
	types := []graph.EdgeType{1, 2, 3, 4}
	for range 300 {
		switch n := rng.Intn(20); {
		case n < 9:
			s.mutate(graphtest.RandomMutation(rng, types), rng.Intn(2) == 0)
		case n < 14:
			from, to := pick(), pick()
			if d := s.next(from, to, 1+rng.Intn(3)); d != nil && from != to {
				s.deliver(to, d, rng.Intn(2) == 0)
				old = append(old, sent{to, d})
			}
		case n == 14 && len(old) > 0:
			o := old[rng.Intn(len(old))]
			s.deliver(o.to, o.d, false)
		case n == 15:
			from, to := pick(), pick()
			s.apply(s.machines[from], true, codec.Trim{To: to, Pos: s.acked[[2]uint32{from, to}]}.Encode())
		case n == 16:
			s.apply(s.machines[pick()], true, codec.EncodeSetOwners(s.machines[pick()].Applied().Owners))
		case n == 17 && rng.Intn(3) == 0:
			s.restart(pick())
		case n == 18 && len(s.machines) < 8:
			m := s.machines[pick()]
			if m.Applied().Descriptor.First == m.Applied().Descriptor.Last {
				continue
			}
			at := m.Applied().Descriptor.First + 1 + graph.Slot(rng.Intn(int(m.Applied().Descriptor.Last-m.Applied().Descriptor.First)))
			if rng.Intn(2) == 0 { // near a vertex that is used
				at = max(m.Applied().Descriptor.First+1, min(m.Applied().Descriptor.Last, graph.SlotOf(graph.Vertex{Type: 1, ID: uint64(1 + rng.Intn(30))})))
			}
			s.apply(m, false, codec.Split{Child: next, At: at}.Encode())
			next++
		}
	}
	s.settle()
	s.check()
}
