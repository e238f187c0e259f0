package state_test

import (
	"fmt"
	"math/rand"
	"reflect"
	"slices"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// appliedEntry records a log entry, its results, and the counters and lists after it. The counters
// field is nil if the test read neither.
type appliedEntry struct {
	shard    uint32
	entry    kv.LogEntry
	results  []any
	counters []graph.CounterValue
	lists    map[graph.ListKey]string
}

// Replicas that apply the same log must return the same results and reach the same state. Batch
// boundaries, publication of unwritten changes, page sizes, cache sizes and crashes must not
// matter.
func TestReplicasAgree(t *testing.T) {
	t.Parallel()
	seeds := testscale.LowerForShort[int64](30, 1)
	if testscale.Long() {
		seeds = 2000
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { runRandomReplicas(t, seed) })
	}
}

func runRandomReplicas(t *testing.T, seed int64) {
	rng := rand.New(rand.NewSource(seed))
	numShards := 1 + rng.Intn(3)
	s := newJobCluster(t, numShards)
	s.workLimit = int(seed%3) * 3 // Replicas must stop at the same item.
	var log []appliedEntry
	s.onApply = func(id uint32, e kv.LogEntry, res []any) {
		log = append(log, appliedEntry{shard: id, entry: e, results: res})
	}
	for range 400 {
		m := s.randomMachine(rng)
		switch n := rng.Intn(20); {
		case n < 11:
			s.randomStep(rng)
		case n == 11:
			s.clockOffset += rng.Int63n(200) * expiryStep // Advance up to 200 seconds so that request IDs expire.
		case n == 12 && rng.Intn(4) == 0:
			s.apply(m, false, encodeRetention(graph.Retention{
				Entries: uint64(rng.Intn(2000)), Bytes: uint64(rng.Intn(1 << 18)),
			}))
		default:
			s.apply(m, true, randomCounterCommand(rng, int64(s.index)+s.clockOffset),
				randomCounterCommand(rng, int64(s.index)+s.clockOffset))
			log[len(log)-1].counters, log[len(log)-1].lists = readCounters(t, m), readLists(t, m,
				func() bool { return true })
		}
	}
	want := s.dumpAll()
	for range 2 {
		r := replica{
			jobCluster: newJobCluster(t, numShards), rng: rng, cacheBytes: 1 << (10 + rng.Intn(20)),
			unwritten: map[uint32][]*appliedEntry{},
		}
		r.workLimit = s.workLimit
		r.smallPages = rng.Intn(2) == 0
		for _, id := range r.ids() {
			r.restart(id)
		}
		for i := range log {
			r.applyAndMaybeCrash(&log[i])
		}
		if got := r.dumpAll(); got != want {
			t.Fatalf("replica state:\n%s\nwant:\n%s", got, want)
		}
	}
}

// dumpAll commits all machines and returns their checksums and state dumps.
func (tc *testCluster) dumpAll() (out string) {
	tc.t.Helper()
	// Commit twice so that each view includes the other shards' commits.
	for _, id := range slices.Repeat(tc.ids(), 2) {
		graphtest.Commit(tc.t, tc.machines[id])
	}
	for _, id := range tc.ids() {
		out += fmt.Sprintf("shard %d: checksum %x\n%s",
			id, computeChecksum(tc.t, tc.machines[id]).Hash, dumpState(tc.t, tc.machines[id]))
	}
	return out
}

// replica replays recorded logs with random batch boundaries and crashes.
type replica struct {
	*jobCluster
	rng        *rand.Rand
	cacheBytes int
	unwritten  map[uint32][]*appliedEntry // entries since the last commit, by shard
}

func (r *replica) restart(id uint32) {
	r.t.Helper()
	if m := r.machines[id]; m != nil {
		m.Close()
	}
	cfg := state.Config{ID: id, Store: r.store, Lists: edgelist.DefaultOptions()}
	m, err := state.Open(cfg, pagecache.New(r.cacheBytes))
	graphtest.Must(r.t, err)
	r.machines[id] = m
	r.configurePages(m)
}

func (r *replica) applyAndMaybeCrash(a *appliedEntry) {
	r.t.Helper()
	r.apply(a)
	if r.rng.Intn(40) > 0 {
		return
	}
	replay := r.unwritten[a.shard]
	r.unwritten[a.shard] = nil
	r.restart(a.shard) // Simulate a crash, which loses the unwritten entries.
	for _, a := range replay {
		r.apply(a)
	}
}

// apply applies an entry and checks its results. It then randomly commits the entry, publishes it
// without writing, or leaves it pending.
func (r *replica) apply(a *appliedEntry) {
	r.t.Helper()
	m := r.machines[a.shard]
	for _, l := range modelLists(m.Applied()) { // An uncached list lets an add skip its read.
		if r.rng.Intn(4) == 0 {
			m.EvictList(l)
		}
	}
	m.SetWorkLimit(r.workLimit)
	got, err := m.Apply(a.entry)
	graphtest.Must(r.t, err)
	if !reflect.DeepEqual(got, a.results) {
		r.t.Fatalf("shard %d, entry %d: results = %+v, want %+v", a.shard, a.entry.Index, got, a.results)
	}
	r.unwritten[a.shard] = append(r.unwritten[a.shard], a)
	effects, published := m.AfterEntry(), false
	if effects.Write || r.rng.Intn(6) == 0 {
		graphtest.Commit(r.t, m)
		r.unwritten[a.shard], published = nil, true
	} else if r.rng.Intn(2) == 0 {
		published = m.PublishUnwritten(a.entry.Index)
	}
	if effects.Split {
		r.restart(effects.Child)
	}
	if published && a.counters != nil {
		if got := readCounters(r.t, m); !reflect.DeepEqual(got, a.counters) {
			r.t.Fatalf("shard %d, entry %d: counters = %+v, want %+v", a.shard, a.entry.Index, got, a.counters)
		}
		for l, got := range readLists(r.t, m, func() bool { return r.rng.Intn(3) == 0 }) {
			if got != a.lists[l] {
				r.t.Fatalf("shard %d, entry %d: list %v = %s, want %s", a.shard, a.entry.Index, l, got, a.lists[l])
			}
		}
	}
}

// modelLists returns the visible lists of v's shard for the vertex IDs that randomStep hides and deletes.
func modelLists(v *view.View) (lists []graph.ListKey) {
	for _, def := range v.Schema.EdgeTypes() {
		for id := range uint64(6) {
			lists = append(lists, def.ForwardList(id), def.InverseList(id))
		}
	}
	return slices.DeleteFunc(lists, func(l graph.ListKey) bool { return !v.Descriptor.Owns(graph.SlotOf(l.Vertex)) })
}

// readLists describes the lists in m's current view. It skips a list if include returns false.
func readLists(t *testing.T, m *state.Machine, include func() bool) map[graph.ListKey]string {
	t.Helper()
	v, err := m.Views().Acquire()
	graphtest.Must(t, err)
	defer v.Release()
	out := map[graph.ListKey]string{}
	for _, l := range modelLists(v) {
		if !include() {
			continue
		}
		count, err := v.Count(l)
		graphtest.Must(t, err)
		list, err := v.List(l)
		graphtest.Must(t, err)
		out[l] = fmt.Sprintf("count %d, version %d:", count, list.Version())
		for it := list.Iter(edgelist.Query{}); it.Next(); {
			out[l] += fmt.Sprint(it.Edge())
		}
	}
	return out
}

// readCounters reads the derived counters and the counters that randomCounterCommand can change
// from m's current view.
func readCounters(t *testing.T, m *state.Machine) []graph.CounterValue {
	t.Helper()
	v, err := m.Views().Acquire()
	graphtest.Must(t, err)
	defer v.Release()
	out := []graph.CounterValue{}
	for n := range uint64(20) {
		for _, c := range []graph.CounterRef{
			{Key: fmt.Sprint(n)}, {Vertex: graph.Vertex{Type: 2, ID: 1 + n/3}, Metric: graph.Metric(1 + n%3)},
			{Vertex: graph.Vertex{Type: 1, ID: n + 1}, Metric: 1},
		} {
			if v.Descriptor.Owns(c.Slot()) {
				value, err := v.Counter(&c)
				graphtest.Must(t, err)
				out = append(out, graph.CounterValue{
					Counter: c, Value: value.Value, Exists: value.Exists, ExpireAt: value.ExpireAt,
				})
			}
		}
	}
	return out
}

// randomCounterCommand returns a random command on a small set of counters. Expiry times are chosen
// around the log time now.
func randomCounterCommand(rng *rand.Rand, now int64) []byte {
	randomRef := func() graph.CounterRef {
		if rng.Intn(2) == 0 {
			return graph.CounterRef{Key: fmt.Sprint(rng.Intn(4))}
		}
		return graph.CounterRef{
			Vertex: graph.Vertex{Type: 2, ID: uint64(1 + rng.Intn(4))}, Metric: graph.Metric(1 + rng.Intn(3)),
		}
	}
	expiry := [...]int64{0, 0, max(0, now-5+int64(rng.Intn(40))), now + int64(rng.Intn(100e6))}[rng.Intn(4)]
	c, value := randomRef(), int64(rng.Intn(9)-3)
	switch rng.Intn(8) {
	case 0:
		return graphtest.EditCommand("",
			graph.CounterEdit{Counter: c, Kind: counter.Put, Value: value, ExpireAt: expiry, RejectPastExpiry: true})
	case 1:
		return graphtest.EditCommand("", graph.CounterEdit{Counter: c, Kind: counter.Remove})
	case 2:
		return []byte{codec.CmdExpire}
	case 3, 4:
		es := []graph.CounterEdit{{Counter: c, Kind: counter.Read}, {
			Counter: randomRef(), Kind: counter.EditKind(1 + rng.Intn(5)),
			If:    counter.Condition(rng.Intn(64) & rng.Intn(64)),
			Value: value, ExpireAt: expiry, KeepExpiry: rng.Intn(2) == 0,
		}}
		return codec.EncodeEdits(es, []int{0, 1})
	}
	id := ""
	if rng.Intn(2) == 0 {
		id = fmt.Sprint(rng.Intn(20))
	}
	return graphtest.EditCommand(id, graph.CounterEdit{Counter: c, Kind: counter.Add, Value: value, ExpireAt: expiry},
		graph.CounterEdit{
			Counter: randomRef(), Kind: counter.Add, Value: 5, Bounds: counter.Bounds{HasMax: true, Max: 20},
		})
}
