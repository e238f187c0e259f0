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
func (tc *testCluster) apply(m *state.Machine, commit bool, cmds ...[]byte) []any {
	tc.t.Helper()
	tc.index++
	now := int64(tc.index) + tc.clockOffset
	e := kv.LogEntry{Index: tc.index, Term: 1, Now: now, Elapsed: now, Commands: cmds}
	tc.withoutWrites[now] = !slices.ContainsFunc(cmds, isClientWrite)
	m.SetWorkLimit(tc.workLimit)
	m.SetStepOwners(tc.stepOwners)
	res, err := m.Apply(e)
	graphtest.Must(tc.t, err)
	if tc.onApply != nil {
		tc.onApply(m.Config().ID, e, res)
	}
	effects := m.AfterEntry()
	if commit || effects.Write {
		graphtest.Commit(tc.t, m)
	}
	if effects.Split {
		tc.open(effects.Child)
	}
	return res
}

func (tc *testCluster) open(id uint32) {
	tc.t.Helper()
	m, err := state.Open(state.Config{
		ID: id, Store: tc.store, Lists: edgelist.DefaultOptions(), OnMismatch: tc.onMismatch,
		MaxFeatureLevel: tc.maxLevel,
	}, pagecache.New(1<<20))
	graphtest.Must(tc.t, err)
	tc.machines[id] = m
	tc.configurePages(m)
}

// configurePages lowers m's page size limits if smallPages is set.
func (tc *testCluster) configurePages(m *state.Machine) {
	if tc.smallPages {
		m.Config().Lists.SplitEntries, m.Config().Lists.MaxChildren, m.Config().Lists.MaxDeltas = 6, 4, 3
	}
}

// restart commits and reopens a machine. Like a new leader, the machine then resends each stream
// from its trimmed position.
func (tc *testCluster) restart(id uint32) {
	tc.t.Helper()
	graphtest.Commit(tc.t, tc.machines[id])
	tc.machines[id].Close()
	tc.open(id)
	for k := range tc.acked {
		if k[0] == id {
			tc.acked[k] = tc.machines[id].Stream(k[1]).Trimmed
		}
	}
}

// mutate applies a mutation to every shard. The owner of the forward edge must return the same
// outcome as the model, and all other shards must reject it.
func (tc *testCluster) mutate(mu graph.Mutation, commit bool) {
	tc.t.Helper()
	def := graphtest.EdgeDef(mu.Type)
	if def.Symmetric && mu.Src > mu.Dst {
		mu.Src, mu.Dst = mu.Dst, mu.Src
	}
	slot := graph.SlotOf(def.ForwardList(mu.Src).Vertex)
	want := tc.model.Apply(mu)
	owners := 0
	for _, id := range slices.Sorted(maps.Keys(tc.machines)) {
		m := tc.machines[id]
		got := tc.apply(m, commit, graphtest.MutateCommand(mu))[0].([]codec.MutationEffect)[0].Outcome
		switch {
		case m.Owns(slot):
			owners++
			if got != want {
				tc.t.Fatalf("%+v: outcome = %v, want %v", mu, got, want)
			}
		case got != graph.Failed:
			tc.t.Fatalf("shard %d applied a command for slot %d, which it does not own", id, slot)
		}
	}
	if owners != 1 {
		tc.t.Fatalf("slot %d has %d owners, want 1", slot, owners)
	}
}

// nextDelivery returns the next delivery of a stream, with at most n rows. It returns nil if there
// is nothing to send.
func (tc *testCluster) nextDelivery(from, to uint32, n int) *codec.Delivery {
	tc.t.Helper()
	m := tc.machines[from]
	st := m.Stream(to)
	if st.Last == 0 {
		return nil
	}
	acked := tc.acked[[2]uint32{from, to}]
	rows := graphtest.OutboxAfter(tc.t, m, to, acked)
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
func (tc *testCluster) deliver(to uint32, d *codec.Delivery, updateSender bool) codec.DeliverResult {
	tc.t.Helper()
	cmd := d.Encode()
	res := tc.apply(tc.machines[to], true, cmd)[0].([]codec.DeliverResult)[0]
	k := [2]uint32{d.From, to}
	tc.acked[k] = max(tc.acked[k], res.Cursor)
	if updateSender && res.Owners != nil {
		tc.apply(tc.machines[d.From], true, codec.EncodeSetOwners(res.Owners))
	}
	return res
}

// trimCommand acknowledges one stream up to pos. It spills the other streams' rows up to there.
func trimCommand(to uint32, pos graph.Position) []byte {
	return codec.Trim{UpTo: pos, Acked: []codec.StreamPosition{{Shard: to, Position: pos}}}.Encode()
}

// owners returns the newest shard descriptors that any machine knows.
func (tc *testCluster) owners() graph.Owners {
	o := tc.machines[0].Applied().Owners
	for _, m := range tc.machines {
		o = o.Merge(m.Applied().Owners)
	}
	return o
}

func (tc *testCluster) ids() []uint32 { return slices.Sorted(maps.Keys(tc.machines)) }

// drain propagates slot ownership and delivers all pending records. It first gives every shard the
// newest schema, because a shard with an older schema rejects deliveries.
func (tc *testCluster) drain() {
	tc.t.Helper()
	newest := tc.machines[0].Applied().Schema
	for _, m := range tc.machines {
		if m.Applied().Schema.Version > newest.Version {
			newest = m.Applied().Schema
		}
	}
	for _, id := range tc.ids() {
		if tc.machines[id].Applied().Schema.Version < newest.Version {
			tc.apply(tc.machines[id], true, codec.EncodeInit(newest, 1))
		}
	}
	for _, id := range tc.ids() {
		graphtest.Commit(tc.t, tc.machines[id])
	}
	for round := 0; ; round++ {
		moved := false
		for _, id := range tc.ids() { // In production, the cluster map propagates ownership.
			tc.apply(tc.machines[id], true, codec.EncodeSetOwners(tc.owners()))
		}
		for _, from := range tc.ids() {
			for _, to := range tc.ids() {
				if d := tc.nextDelivery(from, to, 100); d != nil && from != to {
					before := tc.acked[[2]uint32{from, to}]
					res := tc.deliver(to, d, true)
					moved = moved || res.Cursor > before || res.Owners != nil
				}
			}
		}
		if !moved {
			break
		}
		if round > 1000 {
			tc.t.Fatal("streams did not drain in 1000 rounds")
		}
	}
	for _, from := range tc.ids() {
		for _, to := range tc.ids() {
			if d := tc.nextDelivery(from, to, 100); d != nil && from != to {
				tc.t.Fatalf("stream from shard %d to %d is stuck: delivery %+v, result %+v",
					from, to, d, tc.deliver(to, d, false))
			}
		}
	}
}

// verify restarts all shards, runs the offline check and compares all edges with the model.
func (tc *testCluster) verify() {
	tc.t.Helper()
	for _, id := range tc.ids() {
		tc.restart(id)
	}
	tc.verifyCauses()
	r, err := check.Offline(context.Background(), tc.store, nil)
	graphtest.Must(tc.t, err)
	if r.Faults > 0 || r.Skipped > 0 {
		tc.t.Fatalf("offline check = %+v, want no faults and nothing skipped", r)
	}
	for k, e := range tc.model {
		def := graphtest.EdgeDef(k.Type)
		for _, end := range []struct {
			l        graph.ListKey
			neighbor uint64
		}{{def.ForwardList(k.Src), k.Dst}, {def.InverseList(k.Dst), k.Src}} {
			list, err := tc.view(end.l).List(end.l)
			graphtest.Must(tc.t, err)
			if got, ok, err := list.Get(end.neighbor); err != nil || !ok || got.Time != e.Time {
				tc.t.Errorf("edge %+v in list %v: Get = %+v, %v, %v; want the model's edge", k, end.l, got, ok, err)
			}
		}
	}
	edges := uint64(2 * len(tc.model))
	if r.Edges != edges {
		tc.t.Errorf("got %d forward and inverse edges, want %d", r.Edges, edges)
	}
}

// view returns the current view of the shard that owns l. The caller must not release it.
func (tc *testCluster) view(l graph.ListKey) *view.View {
	tc.t.Helper()
	for _, m := range tc.machines {
		if m.Owns(graph.SlotOf(l.Vertex)) {
			return m.Views().Peek()
		}
	}
	tc.t.Fatalf("no shard owns %v", l)
	return nil
}
