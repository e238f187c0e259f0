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
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
)

// testCluster is a set of state machines that share one store. The test controls all deliveries
// between them.
type testCluster struct {
	t           *testing.T
	store       kv.Store
	machines    map[uint32]*state.Machine
	acked       map[[2]uint32]graph.Position // acknowledged position by {sender, receiver}
	index       uint64
	model       graphtest.Model
	smallPages  bool   // whether lists become trees after a few edges
	clockOffset int64  // microseconds added to the log time
	workLimit   int    // replaces the soft limit of the work budget, unless it is 0
	maxLevel    uint32 // for state.Config.MaxFeatureLevel
	stepOwners  int    // if not 0, replaces the number of owners that a command visits
	// withoutWrites holds the times of the entries that had no write of a client.
	withoutWrites map[int64]bool
	// onMismatch is state.Config.OnMismatch for the machines that are opened later.
	onMismatch func(error)
	// onApply, if non-nil, is called after each entry is applied.
	onApply func(id uint32, e kv.LogEntry, res []any)
}

func newTestCluster(t *testing.T, numShards int) *testCluster {
	return newTestClusterWithSchema(t, numShards, graph.DefaultSchema())
}

func newTestClusterWithSchema(t *testing.T, numShards int, schema *graph.Schema) *testCluster {
	s := &testCluster{
		t: t, store: kvtest.NewMem(graph.Merger()), machines: map[uint32]*state.Machine{},
		acked: map[[2]uint32]graph.Position{}, model: graphtest.Model{}, withoutWrites: map[int64]bool{},
		onMismatch: func(err error) { t.Error(err) },
	}
	for i := range numShards {
		s.machines[uint32(i)] = graphtest.OpenWithSchema(t, s.store, uint32(i), uint32(numShards), schema)
	}
	t.Cleanup(func() {
		for _, m := range s.machines {
			m.Close()
		}
	})
	return s
}

// apply applies cmds as one entry. It writes the batch if commit is true or the machine requires
// it. After a split, it opens the child shard.
func (s *testCluster) apply(m *state.Machine, commit bool, cmds ...[]byte) []any {
	s.t.Helper()
	s.index++
	now := int64(s.index) + s.clockOffset
	e := kv.LogEntry{Index: s.index, Term: 1, Now: now, Elapsed: now, Commands: cmds}
	s.withoutWrites[now] = !slices.ContainsFunc(cmds, isClientWrite)
	m.SetWorkLimit(s.workLimit)
	m.SetStepOwners(s.stepOwners)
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
	m, err := state.Open(state.Config{
		ID: id, Store: s.store, Lists: edgelist.DefaultOptions(), OnMismatch: s.onMismatch,
		MaxFeatureLevel: s.maxLevel,
	}, pagecache.New(1<<20))
	graphtest.Must(s.t, err)
	s.machines[id] = m
	s.configurePages(m)
}

// configurePages lowers m's page size limits if smallPages is set.
func (s *testCluster) configurePages(m *state.Machine) {
	if s.smallPages {
		m.Config().Lists.SplitEntries, m.Config().Lists.MaxChildren, m.Config().Lists.MaxDeltas = 6, 4, 3
	}
}

// restart commits and reopens a machine. Like a new leader, the machine then resends each stream
// from its trimmed position.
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

// mutate applies a mutation to every shard. The owner of the forward edge must return the same
// outcome as the model, and all other shards must reject it.
func (s *testCluster) mutate(mu graph.Mutation, commit bool) {
	s.t.Helper()
	def := graphtest.EdgeDef(mu.Type)
	if def.Symmetric && mu.Src > mu.Dst {
		mu.Src, mu.Dst = mu.Dst, mu.Src
	}
	slot := graph.SlotOf(def.ForwardList(mu.Src).Vertex)
	want := s.model.Apply(mu)
	owners := 0
	for _, id := range slices.Sorted(maps.Keys(s.machines)) {
		m := s.machines[id]
		got := s.apply(m, commit, graphtest.MutateCommand(mu))[0].([]codec.MutationEffect)[0].Outcome
		switch {
		case m.Owns(slot):
			owners++
			if got != want {
				s.t.Fatalf("%+v: outcome = %v, want %v", mu, got, want)
			}
		case got != graph.Failed:
			s.t.Fatalf("shard %d applied a command for slot %d, which it does not own", id, slot)
		}
	}
	if owners != 1 {
		s.t.Fatalf("slot %d has %d owners, want 1", slot, owners)
	}
}

// nextDelivery returns the next delivery of a stream, with at most n rows. It returns nil if there
// is nothing to send.
func (s *testCluster) nextDelivery(from, to uint32, n int) *codec.Delivery {
	s.t.Helper()
	m := s.machines[from]
	st := m.Stream(to)
	if st.Last == 0 {
		return nil
	}
	acked := s.acked[[2]uint32{from, to}]
	rows := graphtest.OutboxAfter(s.t, m, to, acked)
	d := &codec.Delivery{
		From: from, After: acked, SchemaVersion: m.Applied().Schema.Version, Rows: rows,
		FeatureLevel: m.Applied().FeatureLevel, Gaps: uint64(m.Applied().Position / codec.RecoveryGap),
	}
	if len(rows) > n {
		d.Rows = rows[:n]
	}
	if len(rows) == 0 {
		if acked >= st.Reach {
			return nil
		}
		d.UpTo = st.Reach
	}
	if acked < st.Predecessor.Base {
		d.Predecessor = st.Predecessor
	}
	return d
}

// deliver applies d to a shard and records the acknowledgment. If updateSender is true, the sender
// adopts any slot owners in the response.
func (s *testCluster) deliver(to uint32, d *codec.Delivery, updateSender bool) codec.DeliverResult {
	s.t.Helper()
	cmd := d.Encode()
	res := s.apply(s.machines[to], true, cmd)[0].([]codec.DeliverResult)[0]
	k := [2]uint32{d.From, to}
	s.acked[k] = max(s.acked[k], res.Cursor)
	if updateSender && res.Owners != nil {
		s.apply(s.machines[d.From], true, codec.EncodeSetOwners(res.Owners))
	}
	return res
}

// trimCommand acknowledges one stream up to pos. It spills the other streams' rows up to there.
func trimCommand(to uint32, pos graph.Position) []byte {
	return codec.Trim{UpTo: pos, Acked: []codec.StreamPosition{{Shard: to, Position: pos}}}.Encode()
}

// owners returns the newest shard descriptors that any machine knows.
func (s *testCluster) owners() graph.Owners {
	o := s.machines[0].Applied().Owners
	for _, m := range s.machines {
		o = o.Merge(m.Applied().Owners)
	}
	return o
}

func (s *testCluster) ids() []uint32 { return slices.Sorted(maps.Keys(s.machines)) }

// drain propagates slot ownership and delivers all pending records. It first gives every shard the
// newest schema, because a shard with an older schema rejects deliveries.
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
			s.apply(s.machines[id], true, codec.EncodeInit(newest, 1))
		}
	}
	for _, id := range s.ids() {
		graphtest.Commit(s.t, s.machines[id])
	}
	for round := 0; ; round++ {
		moved := false
		for _, id := range s.ids() { // In production, the cluster map propagates ownership.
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
			s.t.Fatal("streams did not drain in 1000 rounds")
		}
	}
	for _, from := range s.ids() {
		for _, to := range s.ids() {
			if d := s.nextDelivery(from, to, 100); d != nil && from != to {
				s.t.Fatalf("stream from shard %d to %d is stuck: delivery %+v, result %+v",
					from, to, d, s.deliver(to, d, false))
			}
		}
	}
}

// verify restarts all shards, runs the offline check and compares all edges with the model.
func (s *testCluster) verify() {
	s.t.Helper()
	for _, id := range s.ids() {
		s.restart(id)
	}
	s.verifyCauses()
	r, err := check.Offline(context.Background(), s.store, nil)
	graphtest.Must(s.t, err)
	if r.Faults > 0 || r.Skipped > 0 {
		s.t.Fatalf("offline check = %+v, want no faults and nothing skipped", r)
	}
	for k, e := range s.model {
		def := graphtest.EdgeDef(k.Type)
		for _, end := range []struct {
			l        graph.ListKey
			neighbor uint64
		}{{def.ForwardList(k.Src), k.Dst}, {def.InverseList(k.Dst), k.Src}} {
			list, err := s.view(end.l).List(end.l)
			graphtest.Must(s.t, err)
			if got, ok, err := list.Get(end.neighbor); err != nil || !ok || got.Time != e.Time {
				s.t.Errorf("edge %+v in list %v: Get = %+v, %v, %v; want the model's edge", k, end.l, got, ok, err)
			}
		}
	}
	edges := uint64(2 * len(s.model))
	if r.Edges != edges {
		s.t.Errorf("got %d forward and inverse edges, want %d", r.Edges, edges)
	}
}

// view returns the current view of the shard that owns l. The caller must not release it.
func (s *testCluster) view(l graph.ListKey) *view.View {
	s.t.Helper()
	for _, m := range s.machines {
		if m.Owns(graph.SlotOf(l.Vertex)) {
			return m.Views().Peek()
		}
	}
	s.t.Fatalf("no shard owns %v", l)
	return nil
}
