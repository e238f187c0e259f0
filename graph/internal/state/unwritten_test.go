package state_test

import (
	"bytes"
	"maps"
	"math/rand"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

const modelVertices = 40

// edgeModel maps the source and destination of each edge of type 1 to its time.
type edgeModel map[[2]uint64]int64

// apply applies a mutation and reports whether it changed the model.
func (em edgeModel) apply(mu graph.Mutation) bool {
	key := [2]uint64{mu.Src, mu.Dst}
	if _, exists := em[key]; exists == (mu.Op == graph.OpAdd) {
		return false
	}
	em[key] = mu.Time
	if mu.Op == graph.OpDelete {
		delete(em, key)
	}
	return true
}

// check compares both lists of every vertex in v with the model.
func (em edgeModel) check(t *testing.T, v *view.View) {
	def, _ := v.Schema.EdgeTypeByID(1)
	for side, listOf := range []func(uint64) graph.ListKey{def.ForwardList, def.InverseList} {
		got, total := edgeModel{}, uint64(0)
		for id := range uint64(modelVertices) {
			list, err := v.List(listOf(id))
			if err != nil {
				t.Error(err)
				return
			}
			for it := list.Iter(edgelist.Query{Order: edgelist.Order(id % 2)}); it.Next(); {
				var key [2]uint64
				key[side], key[1-side] = id, it.Edge().Neighbor
				got[key] = it.Edge().Time
			}
			n, _ := v.Count(listOf(id))
			total += n
		}
		if !maps.Equal(got, em) || total != uint64(len(em)) {
			t.Errorf("position %d, direction %d: got count %d and edges %v, want %v", v.Position, side, total, got, em)
		}
	}
}

// slowCommits delays each commit, so that entries are applied while a batch is pending.
type slowCommits struct{ kv.Store }

func (s slowCommits) NewBatch() kv.Batch { return slowBatch{s.Store.NewBatch()} }

type slowBatch struct{ kv.Batch }

func (b slowBatch) Commit(sync kv.Durability) error {
	time.Sleep(5 * time.Millisecond)
	return b.Batch.Commit(sync)
}

// startCommit writes the applied changes in the background, as a shard does.
func startCommit(t testing.TB, m *state.Machine) {
	t.Helper()
	b := m.Store().Begin()
	defer b.Close()

	graphtest.Must(t, m.WriteBatch(b))
	graphtest.Must(t, b.Start(func(error) {}))
	m.Publish(0)
}

// A replica that defers its writes, loses its cache and crashes must return the same results and log
// the same changes as one that writes every entry. Each view must keep the state that it was published with.
func TestDeferredWritesMatchModel(t *testing.T) {
	seed := rand.Int63()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewSource(seed))
	eager, store := graphtest.NewMachine(t, 0, 1), kvtest.NewMem(graph.Merger())
	defer eager.Close()
	graphtest.OpenInitialized(t, store, 0, 1).Close()
	open := func() *state.Machine {
		lists := edgelist.Options{SplitEntries: 6, MaxChildren: 4, MaxDeltas: 4, MaxPageBytes: 16 << 10}
		m, err := state.Open(state.Config{Store: slowCommits{store}, Lists: lists}, pagecache.New(1<<20))
		graphtest.Must(t, err)
		return m
	}
	m, model, blind := open(), edgeModel{}, 0
	def, _ := m.Applied().Schema.EdgeTypeByID(1)
	// A list may become a tree before a background scan has built its filter, and then gets no blind adds.
	// Half of the lists therefore start with a filter.
	poll := polltest.Poller{Interval: time.Millisecond, Timeout: time.Minute}
	for src := uint64(0); src < modelVertices; src += 2 {
		poll.Until(t, "the edge filter", func() bool { return m.RequestFilter(def.ForwardList(src)) })
	}
	var unwritten [][]byte
	var pending []func() // checks of views that are still held
	var readers sync.WaitGroup
	startReaders := func() {
		for _, check := range pending {
			readers.Go(check)
		}
		pending = nil
	}
	steps := testscale.LowerForShort[int64](4000, 2000)
	for step := int64(1); step <= steps && !t.Failed(); step++ {
		// Lists alternately grow into trees and shrink to single pages.
		mu := graph.Mutation{Op: graph.OpAdd, Type: 1, Src: uint64(rng.Intn(modelVertices)), Time: step}
		mu.Dst = uint64(rng.Intn(int(mu.Src) + 1))
		if n := rng.Int63n(10); n <= step/1000%2*7 {
			mu.Op = graph.OpDelete
		} else if n == 9 {
			mu.Op = graph.OpUpdate
		}
		cmd := graphtest.MutateCommand(mu)
		unwritten = append(unwritten, cmd)
		graphtest.MustApply(t, eager, 1, cmd)
		res, err := graphtest.ApplyCommands(m, 1, cmd)
		graphtest.Must(t, err)
		if got, want := res[0].([]codec.MutationEffect)[0].Outcome == graph.Changed, model.apply(mu); got != want {
			t.Errorf("step %d: %+v: changed = %v, want %v", step, mu, got, want)
		}
		if m.HasBlindAdds(def.ForwardList(mu.Src)) {
			blind++
		}
		switch {
		case step%1900 == 0:
			startReaders()
			readers.Wait()
			graphtest.Must(t, m.Store().Wait())
			m.Close()
			m = open()
			for _, cmd := range unwritten {
				_, err := graphtest.ApplyCommands(m, 1, cmd)
				graphtest.Must(t, err)
			}
			fallthrough
		case rng.Intn(120) == 0:
			graphtest.Commit(t, m)
			unwritten = nil
		case rng.Intn(120) == 0:
			startCommit(t, m)
			unwritten = nil
		case !m.PublishUnwritten(0):
			graphtest.Commit(t, m)
			unwritten = nil
			if step > 1 {
				t.Errorf("step %d: PublishUnwritten = false, want true", step)
			}
		}
		m.EvictList(def.ForwardList(uint64(rng.Intn(modelVertices))))
		m.EvictList(def.InverseList(uint64(rng.Intn(modelVertices))))
		if rng.Intn(25) == 0 {
			v, err := m.Views().Acquire()
			graphtest.Must(t, err)
			want, after := maps.Clone(model), v.Position-min(v.Position, graph.Position(rng.Intn(100)))
			wantRows, _, err := eager.Views().Peek().ChangeRows(t.Context(), after)
			graphtest.Must(t, err)
			pending = append(pending, func() {
				defer v.Release()
				want.check(t, v)
				rows, _, err := v.ChangeRows(t.Context(), after)
				if err != nil || !slices.EqualFunc(rows, wantRows, bytes.Equal) {
					t.Errorf("changes %d to %d = %x, %v; want %x", after, v.Position, rows, err, wantRows)
				}
			})
		}
		if rng.Intn(100) == 0 {
			startReaders()
		}
	}
	startReaders()
	readers.Wait()
	m.Close()
	if blind == 0 {
		t.Error("no forward edge was added without reading its list")
	}
}

// Unwritten changes count against the machine's share of the node's memory. Old versions of a page
// count only while a reader needs them.
func TestUnwrittenMemoryIsBounded(t *testing.T) {
	for _, holdView := range []bool{false, true} {
		m := graphtest.NewMachine(t, 0, 1)
		defer m.Close()
		m.Config().Memory = state.NewMemory(8 << 20)
		m.Config().Memory.SetMachines(64)
		deferred := true
		for i := int64(1); i < 400 && deferred; i++ {
			_, err := graphtest.ApplyCommands(m, 1,
				graphtest.MutateCommand(graph.Mutation{Op: graph.OpUpsert, Type: 1, Src: 1, Dst: 2, Time: i}))
			graphtest.Must(t, err)
			deferred = m.PublishUnwritten(0)
			if holdView && i == 1 {
				v, err := m.Views().Acquire()
				graphtest.Must(t, err)
				defer v.Release()
			}
		}
		if deferred == holdView {
			t.Errorf("holdView = %v: PublishUnwritten = %v, want %v", holdView, deferred, !holdView)
		}
	}
}

// A write that changes nothing still keeps its list's head page in memory until the next write to the store.
func TestUnchangedListsCountAgainstMemory(t *testing.T) {
	const lists, edges, propBytes = 64, 40, 200
	m := graphtest.NewMachine(t, 0, 1)
	defer m.Close()
	add := func(src, dst uint64) {
		mu := graph.Mutation{
			Op: graph.OpAdd, Type: 1, Src: src, Dst: dst, Time: 1, Props: bytes.Repeat([]byte("p"), propBytes),
		}
		_, err := graphtest.ApplyCommands(m, 1, graphtest.MutateCommand(mu))
		graphtest.Must(t, err)
	}
	for i := range uint64(lists * edges) {
		add(i/edges, i%edges)
	}
	graphtest.Commit(t, m)
	m.Config().Memory = state.NewMemory(lists * edges * propBytes / 2)
	for src := range uint64(lists) {
		add(src, 0)
		if !m.PublishUnwritten(0) {
			if src < lists/4 {
				t.Errorf("PublishUnwritten = false after only %d of %d lists", src+1, lists)
			}
			return
		}
	}
	t.Error("PublishUnwritten = true although the open lists hold twice the memory limit")
}
