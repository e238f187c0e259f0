package store_test

import (
	"context"
	"math/rand"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

// The counter is declared on a store that is written to, is stopped in the middle, and
// goes on by itself.
func TestBackfillGoesOnUnderWritesAndAfterARestart(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	const notes = 3000
	ms := make([]graph.Mutation, 0, 2*notes)
	for n := uint64(1); n <= notes; n++ {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: 4, Src: 1 + n%50, Dst: n, Time: 1},
			graph.Mutation{Op: graph.OpAdd, Type: 2, Src: 1 + n%7, Dst: n, Time: 1})
	}
	w.Mutate(ms...)
	all := graphtest.Model{}
	for _, mu := range ms {
		all.Apply(mu)
	}
	w.Store.Meta().ObserveSchema(graphtest.WithFavorites(t))
	ctx, stop := context.WithCancel(context.Background())
	var writer sync.WaitGroup
	var written atomic.Int64
	writer.Go(func() {
		rng := rand.New(rand.NewSource(1))
		for ctx.Err() == nil {
			batch := make([]graph.Mutation, 20)
			for i := range batch {
				batch[i] = graph.Mutation{Op: graph.Op(1 + rng.Intn(2)), Type: []graph.EdgeType{2, 4}[rng.Intn(2)], Src: 1 + uint64(rng.Intn(50)), Dst: 1 + uint64(rng.Intn(notes)), Time: 2}
				all.Apply(batch[i])
			}
			w.Mutate(batch...)
			written.Add(1)
		}
	})
	storetest.Eventually(t, "the first steps", func() bool { return under(w.Store) < 1 && written.Load() > 5 })
	stop()
	writer.Wait()
	w.Reopen()
	storetest.Eventually(t, "the end of the backfill", func() bool { return w.Store.Meta().Schema().Version == 2 && under(w.Store) == 0 })
	waitForDeliveries(t, w)
	for user := uint64(1); user <= 50; user++ {
		if got, want := w.Counter(graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: user}, Metric: 2}), all.Received(user, 2); got != want {
			t.Errorf("favorites_received of user %d: %d, want %d", user, got, want)
		}
	}
	w.Check()
}

// under is the share of the slots, of the shards of a graph, that is not counted yet.
func under(g *store.Store) (left float64) {
	st := g.Replicas.Status()
	for _, s := range st {
		for _, b := range s.Backfills {
			left += (1 - b.Done) / float64(len(st))
		}
	}
	for _, rep := range g.Replicas.All() {
		if v, err := rep.Views.Acquire(); err == nil {
			if v.Schema.Version < 2 {
				left++
			}
			v.Release()
		}
	}
	return left
}
