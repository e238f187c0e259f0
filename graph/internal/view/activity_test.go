package view

import (
	"math/rand"
	"testing"

	"github.com/lianadb/liana/graph"
)

// A list that is no longer accessed gets no second chance after an eviction.
func TestGrownListOutlastsShorterOnes(t *testing.T) {
	a := new(Activity)
	key := func(id uint64) graph.ListKey { return graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: id}, Type: 1} }
	for n := range uint64(1000) {
		a.ListWritten(key(0), n, 0)
	}
	for id := range uint64(2 * maxCandidates) {
		a.ListWritten(key(id+1), 100+id, 0)
	}

	if _, ok := a.LongLists()[key(0)]; !ok {
		t.Error("the longest list was evicted")
	}
}

// A tracked list's recorded length lags behind, so finding the longest lists may take several passes.
func TestLongestListsAreFound(t *testing.T) {
	r := rand.New(rand.NewSource(1))
	a := new(Activity)
	lengths := make([]uint64, 2000)
	key := func(i int) graph.ListKey {
		return graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: uint64(i + 1)}, Type: 1}
	}
	for range 200_000 {
		i := int(r.ExpFloat64()*100) % len(lengths)
		lengths[i] += uint64(r.Intn(5))
		a.longest.observe(key(i), lengths[i])
	}
	for passes := 0; ; passes++ {
		before := a.longest.known.Load()
		for i, n := range lengths {
			a.longest.observe(key(i), n)
		}
		if a.longest.known.Load() == before {
			break
		}
		if passes == 10 {
			t.Fatal("the candidates do not converge")
		}
	}
	known := a.longest.candidates()
	if len(known) != maxCandidates {
		t.Fatalf("got %d candidates, want maxCandidates", len(known))
	}
	shortest := uint64(1 << 60)
	for l := range known {
		shortest = min(shortest, lengths[l.Vertex.ID-1])
	}
	for i, n := range lengths {
		if _, ok := known[key(i)]; n > shortest && !ok {
			t.Errorf("list %d with %d edges is not a candidate, but one with %d edges is", i, n, shortest)
		}
	}
}

func BenchmarkActivity(b *testing.B) {
	a := new(Activity)
	l := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 7}, Type: 1}
	for i := range maxCandidates + 1 {
		a.longest.observe(graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: uint64(i + 100)}}, uint64(1000+i))
	}
	b.Run("slot", func(b *testing.B) {
		for b.Loop() {
			a.slots[77].reads.Add(1)
		}
	})
	b.Run("short", func(b *testing.B) {
		for b.Loop() {
			a.longest.observe(l, 12)
		}
	})
	b.Run("longest", func(b *testing.B) {
		l := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 150}}
		for b.Loop() {
			a.longest.observe(l, 2000)
		}
	})
}
