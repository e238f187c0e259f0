package store

import (
	"context"
	"math/rand"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
)

// The counter is declared on a store that is written to, is stopped in the middle, and
// goes on by itself.
func TestBackfillGoesOnUnderWritesAndAfterARestart(t *testing.T) {
	w := newWorld(t, true, nil)
	const notes = 3000
	ms := make([]graph.Mutation, 0, 2*notes)
	for n := uint64(1); n <= notes; n++ {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: 4, Src: 1 + n%50, Dst: n, Time: 1},
			graph.Mutation{Op: graph.OpAdd, Type: 2, Src: 1 + n%7, Dst: n, Time: 1})
	}
	w.mutate(ms...)
	all := graphtest.Model{}
	for _, mu := range ms {
		all.Apply(mu)
	}
	w.g.ObserveSchema(graphtest.WithFavorites(t))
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
			w.mutate(batch...)
			written.Add(1)
		}
	})
	waitFor(t, "the first steps", func() bool { return under(w.g) < 1 && written.Load() > 5 })
	stop()
	writer.Wait()
	w.cfg.Schema = nil
	w.reopen()
	waitFor(t, "the end of the backfill", func() bool { return w.g.Schema().Version == 2 && under(w.g) == 0 })
	settleAll(t, w)
	for user := uint64(1); user <= 50; user++ {
		if got, want := w.counter(graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: user}, Metric: 2}), all.Received(user, 2); got != want {
			t.Errorf("favorites_received of user %d: %d, want %d", user, got, want)
		}
	}
	w.check()
}

// under is the share of the slots, of the shards of a graph, that is not counted yet.
func under(g *Store) (left float64) {
	st := g.Status()
	for _, s := range st {
		for _, b := range s.Backfills {
			left += (1 - b.Done) / float64(len(st))
		}
	}
	for _, mb := range g.replicas() {
		if v, err := mb.views.Acquire(); err == nil {
			if v.Schema.Version < 2 {
				left++
			}
			v.Release()
		}
	}
	return left
}

func waitFor(t *testing.T, what string, is func() bool) {
	t.Helper()
	for deadline := time.Now().Add(60 * time.Second); !is(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%s did not come", what)
		}
	}
}
