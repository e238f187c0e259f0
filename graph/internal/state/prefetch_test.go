package state_test

import (
	"fmt"
	"math/rand"
	"reflect"
	"sync/atomic"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/invariants"
	"github.com/lianadb/liana/kv/kvtest"
)

// openWithSmallPages opens a machine whose lists become trees at 16 edges.
func openWithSmallPages(t *testing.T, store kv.Store) *state.Machine {
	graphtest.OpenInitialized(t, store, 0, 1).Close()
	lists := edgelist.Options{SplitEntries: 16, MaxChildren: 4, MaxDeltas: 4, MaxPageBytes: 16 << 10}
	m, err := state.Open(state.Config{Store: store, Lists: lists}, pagecache.New(8<<20))
	graphtest.Must(t, err)
	t.Cleanup(m.Close)
	return m
}

// clientCommands returns likes of 30 notes, some with a request ID or a quota, and a counter edit.
func clientCommands(rng *rand.Rand, ops ...graph.Op) (cmds [][]byte) {
	for i := range 20 {
		mu := graph.Mutation{
			Op: ops[rng.Intn(len(ops))], Type: 1, Src: uint64(rng.Intn(200)), Dst: uint64(rng.Intn(30)),
			Time: 1 + rng.Int63n(1000),
		}
		if i%4 == 0 {
			mu.ID.Request = fmt.Sprint("like", rng.Intn(2000))
		}
		if i%5 == 0 && mu.Op == graph.OpAdd {
			mu.Quota = &graph.Quota{Name: "likes", Limit: 3, PeriodSeconds: 3600}
		}
		cmds = append(cmds, graphtest.MutateCommand(mu))
	}
	edit := graph.CounterEdit{Counter: graph.CounterRef{Key: fmt.Sprint(rng.Intn(50))}, Kind: counter.Add, Value: 1}
	return append(cmds, graphtest.EditCommand(fmt.Sprint("edit", rng.Intn(200)), edit))
}

// With empty caches, Apply must find every row that it needs prefetched.
func TestPrefetchLeavesNoReadsToApply(t *testing.T) {
	rng, store := rand.New(rand.NewSource(1)), kvtest.NewMem(graph.Merger())
	m := openWithSmallPages(t, store)
	for note := range uint64(30) { // Likes of published notes update the derived counters of their authors.
		graphtest.MustApply(t, m, 1,
			graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 4, Src: note, Dst: note, Time: 1}))
	}
	for range 100 {
		graphtest.MustApply(t, m, 1, clientCommands(rng, graph.OpAdd)...)
	}
	var otherReads uint64
	for round := range 20 {
		m.Close()
		m = openWithSmallPages(t, store)
		graphtest.MustApply(t, m, 1, clientCommands(rng, graph.OpAdd)...) // Its reads turn prefetching on.
		before := m.Views().ApplyReads.Load()
		m.Views().Invalidate()
		graphtest.Commit(t, m)
		op := []graph.Op{graph.OpAdd, graph.OpUpsert, graph.OpAdd, graph.OpToggle}[round%4]
		cmds := clientCommands(rng, op)
		m.Prefetch(cmds)()
		graphtest.MustApply(t, m, 1, cmds...)
		reads := m.Views().ApplyReads.Load() - before
		if op != graph.OpAdd {
			otherReads += reads
		} else if before == 0 || reads > 0 {
			t.Fatalf("Apply read %d rows without a prefetch and %d with one, want some and none", before, reads)
		}
	}
	if otherReads > 20 { // Merging two pages reads a sibling, which is not prefetched.
		t.Errorf("200 upserts and toggles read %d rows, want at most 20", otherReads)
	}
}

// Prefetches run far ahead of Apply, overlap with writes, and include entries that are never applied.
func TestPrefetchChangesNoResult(t *testing.T) {
	seed := rand.Int63()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewSource(seed))
	m, plain := openWithSmallPages(t, kvtest.NewMem(graph.Merger())), graphtest.NewMachine(t, 0, 1)
	defer plain.Close()
	var entries [][][]byte
	var waits []func()
	for step := range 400 {
		cmds := clientCommands(rng, graph.OpAdd, graph.OpAdd, graph.OpDelete, graph.OpToggle, graph.OpUpsert)
		wait := m.Prefetch(cmds)
		if rng.Intn(10) > 0 {
			entries, waits = append(entries, cmds), append(waits, wait)
		}
		if len(entries) < 4 {
			continue
		}
		if waits[0] != nil {
			waits[0]()
		}
		got, err := graphtest.ApplyCommands(m, 1, entries[0]...)
		graphtest.Must(t, err)
		if want := graphtest.MustApply(t, plain, 1, entries[0]...); !reflect.DeepEqual(got, want) {
			t.Fatalf("step %d: got %v, want %v", step, got, want)
		}
		entries, waits = entries[1:], waits[1:]
		if rng.Intn(3) == 0 || !m.PublishUnwritten(0) {
			graphtest.Commit(t, m)
		}
		m.EvictList(graphtest.LikesOfNote(uint64(rng.Intn(30))))
	}
}

func TestPrefetchStopsWhenDataIsCached(t *testing.T) {
	m := graphtest.NewMachine(t, 0, 1)
	defer m.Close()
	ms := make([]graph.Mutation, 1000)
	for i := range ms {
		ms[i] = graph.Mutation{Op: graph.OpToggle, Type: 1, Src: 1, Dst: 2, Time: 1}
	}
	cmds := [][]byte{graphtest.MutateCommand(ms...), nil, {codec.CmdMutate, 1, 9}, {codec.CmdDeliver, 7}}
	graphtest.MustApply(t, m, 1, cmds[0])
	for range 1000 {
		wait := m.Prefetch(cmds)
		if wait == nil {
			return
		}
		wait()
	}
	t.Error("entries are still being inspected although they cause no reads")
}

// countingStore counts the point reads of a store and of its snapshots.
type countingStore struct {
	kv.Store
	gets *atomic.Int64
}

type countingSnapshot struct {
	kv.Snapshot
	gets *atomic.Int64
}

func (s countingStore) Get(dst, key []byte) ([]byte, error) {
	s.gets.Add(1)
	return s.Store.Get(dst, key)
}

func (s countingStore) NewSnapshot() (kv.Snapshot, error) {
	snap, err := s.Store.NewSnapshot()
	return countingSnapshot{snap, s.gets}, err
}

func (s countingSnapshot) Get(dst, key []byte) ([]byte, error) {
	s.gets.Add(1)
	return s.Snapshot.Get(dst, key)
}

// A stream of new counters keeps prefetching on. It must not read the popular ones again.
func TestOnlyTheFirstIncrementOfACounterReadsTheStore(t *testing.T) {
	if invariants.Slow {
		t.Skip("the assertions read the store")
	}
	store := countingStore{kvtest.NewMem(graph.Merger()), new(atomic.Int64)}
	m := openWithSmallPages(t, store)
	increment := func(key string) []byte {
		edit := graph.CounterEdit{Counter: graph.CounterRef{Key: key}, Kind: counter.Add, Value: 1}
		return graphtest.EditCommand("", edit)
	}

	const entries = 50
	before := store.gets.Load()
	for i := range entries {
		cmds := [][]byte{increment("popular"), increment(fmt.Sprint(i))}
		if wait := m.Prefetch(cmds); wait != nil {
			wait()
		}
		graphtest.MustApply(t, m, 1, cmds...)
		graphtest.Commit(t, m)
	}

	if reads := store.gets.Load() - before; reads != entries+1 {
		t.Errorf("got %d reads of the store for %d counters", reads, entries+1)
	}
}

func TestExpirePrefetchesDueEdges(t *testing.T) {
	store := kvtest.NewMem(graph.Merger())
	m := openWithSmallPages(t, store)
	for i := range uint64(50) {
		graphtest.MustApply(t, m, 1, graphtest.MutateCommand(expiringLike(i, i, expiryStep)))
	}
	m.Close()
	m = openWithSmallPages(t, store)
	graphtest.MustApply(t, m, 1, graphtest.MutateCommand(likeAt(graph.OpDelete, 99, 99, 0))) // This turns it on.
	before := m.Views().ApplyReads.Load()
	graphtest.MustApply(t, m, expiryStep, []byte{codec.CmdExpire})
	if reads := m.Views().ApplyReads.Load() - before; reads > 0 {
		t.Errorf("Apply read %d rows, want none", reads)
	}
	if n, err := m.CountList(graphtest.LikesOfNote(7)); n != 0 || err != nil {
		t.Errorf("got %d likes and error %v, want none", n, err)
	}
}
