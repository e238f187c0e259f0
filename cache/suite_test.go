package cache_test

import (
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func newMemoryTier(t *testing.T, next cache.Source) cache.Source {
	h := cache.NewMemoryTier(next, cache.NewTopK(64), storetest.NewCache(32<<20))
	t.Cleanup(func() {
		if h.Stats().Hits.Load() == 0 {
			t.Error("the memory tier had no hits")
		}
	})
	return h
}

func TestConformance(t *testing.T) {
	for name, build := range map[string]func(*testing.T, *cachetest.Model) cachetest.Stack{
		"Storage": func(t *testing.T, m *cachetest.Model) cachetest.Stack { return cachetest.Stack{Source: m} },
		"SingleFlight": func(t *testing.T, m *cachetest.Model) cachetest.Stack {
			return cachetest.Stack{Source: cache.NewSingleFlight(m)}
		},
		"Memory": func(t *testing.T, m *cachetest.Model) cachetest.Stack {
			return cachetest.Stack{Source: newMemoryTier(t, m)}
		},
		"MemoryOverSingleFlight": func(t *testing.T, m *cachetest.Model) cachetest.Stack {
			return cachetest.Stack{Source: newMemoryTier(t, cache.NewSingleFlight(m))}
		},
	} {
		t.Run(name, func(t *testing.T) { cachetest.Run(t, build) })
	}
}

// Inverse edges are applied asynchronously, so an inverse list cannot decide whether an edge
// exists.
func TestHasEdgeIgnoresCachedInverseList(t *testing.T) {
	m := cachetest.NewModel(16)
	follower := cache.NewLogFollower(m, time.Hour, 0)
	r := cachetest.NewReader(m, m, follower)
	for _, dir := range []graph.Direction{graph.Out, graph.In} {
		l := cachetest.Like(1)
		l.Dir = dir
		in := dir == graph.In
		q := cachetest.Query{Kind: cachetest.HasEdge, List: l, Slot: m.SlotOf(l.Vertex), Neighbor: 7}
		read := func() (reads int) {
			_, err := r.Read(t.Context(), cachetest.Options{}, []cachetest.Query{q}, make([]cachetest.Result, 1))
			if err != nil {
				t.Fatal(err)
			}
			_, reads = m.Calls()
			return reads
		}
		before := read() // The follower polls only slots that have been read.
		if err := follower.PollOnce(t.Context()); err != nil {
			t.Fatal(err)
		}
		if readStorage := read() > before; readStorage != in {
			t.Errorf("inverse list = %v, but read from storage = %v", in, readStorage)
		}
	}
}

func TestMemoryHitRarelyAllocates(t *testing.T) {
	m := cachetest.NewModel(64)
	follower := cache.NewLogFollower(m, time.Hour, 0)
	r := cachetest.NewReader(m, newMemoryTier(t, m), follower)
	likes, likers := cachetest.Like(1), graph.ListKey{Vertex: graph.Vertex{Type: 2}, Type: 1, Dir: graph.In}

	var notes []uint64
	for id := range uint64(20) {
		notes = append(notes, id)
		likers.Vertex.ID = id
		m.Apply(cachetest.Add(likes, 2*id, 1), cachetest.WithAttributes(cachetest.Add(likers, 1, 1), 0, "ab"))
	}

	page := []graph.Lookup{
		{Kind: graph.LookupCount, List: likers, IDs: notes},
		{Kind: graph.LookupCount, List: likers, IDs: notes, Key: "a"},
		{Kind: graph.LookupCounter, List: likers, IDs: notes, Metric: 1},
		{Kind: graph.LookupTopLabels, List: likers, IDs: notes, Limit: 5},
		{Kind: graph.LookupExists, List: likes, IDs: notes},
		{Kind: graph.LookupEdge, List: likes, IDs: notes},
	}
	options, results := graph.ReadOptions{Token: new(graph.Token)}, make([]graph.LookupResult, graph.CountRows(page))
	read := func() {
		if _, err := r.Lookup(t.Context(), options, page, graph.AllTime(), results); err != nil {
			t.Fatal(err)
		}
	}

	read() // The follower polls only slots that have been read.
	if err := follower.PollOnce(t.Context()); err != nil {
		t.Fatal(err)
	}

	// The race detector makes pools drop buffers, so the limit holds only without it.
	if n := testing.AllocsPerRun(100, read); n > 3 && !testscale.Race {
		t.Errorf("a page made %v allocations, want at most 3", n)
	}
}
