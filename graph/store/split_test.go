package store

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/kv"
)

// routerOf is the router of a world alone.
func (w *world) router() *router.Router {
	self := w.node.ID()
	return router.New(router.Config{
		Local: w.g, Self: self, Timeout: time.Minute,
		Replicas: func(uint32) []string { return []string{self} },
		Service: func(node string) (router.Service, error) {
			return nil, fmt.Errorf("node %s: %w", node, graph.ErrUnreachable)
		},
	})
}

func TestNoShardIsSplitPastTheLastSlot(t *testing.T) {
	w := newWorld(t, true, nil)
	if err := w.g.Split(t.Context(), 0, 9, graph.NumSlots); !errors.Is(err, graph.ErrSplitRejected) {
		t.Error(err)
	}
	graphtest.Must(t, w.g.Ready())
}

// halve splits a random shard of those that this node leads.
func (w *world) halve(rng *rand.Rand, child uint32) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for {
		o := w.g.Owners()
		c := o[rng.Intn(len(o))]
		if c.First == c.Last {
			continue
		}
		at := c.First + 1 + graph.Slot(rng.Intn(int(c.Last-c.First)))
		err := w.g.Split(ctx, c.Shard, child, at)
		if errors.Is(err, kv.ErrNotLeader) { // a child that has no leader yet
			time.Sleep(2 * time.Millisecond)
			continue
		}
		graphtest.Must(w.t, err)
		return
	}
}

// settled waits until nothing is on its way between the shards.
func (w *world) settled() {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	w.ready()
	for range 2 { // deliveries give rise to others once
		for _, a := range w.g.replicas() {
			for _, b := range w.g.replicas() {
				graphtest.Must(w.t, w.g.settle(ctx, a.id, b.id))
			}
		}
	}
}

// Shards are split while writers add, change and delete edges of their own vertices:
// every answer is the model's, both ends are equal afterwards, derived counters are the
// sums, and a restart finds it all. A BOTH write waits through splits of its receiver.
func TestSplitsUnderLoadAnswerLikeTheModel(t *testing.T) {
	for seed := range int64(3) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { splitUnderLoad(t, seed) })
	}
}

func splitUnderLoad(t *testing.T, seed int64) {
	w := newWorld(t, seed%2 == 0, func(c *Config) { c.Shards = 1 + int(seed) })
	r := w.router()
	types := []graph.EdgeType{w.edgeType("like"), w.edgeType("published"), w.edgeType("follow")}
	const writers, splits = 4, 10
	models := make([]graphtest.Model, writers)
	var wg sync.WaitGroup
	stop := make(chan struct{})
	for i := range writers {
		models[i] = graphtest.Model{}
		wg.Go(func() {
			rng := rand.New(rand.NewSource(seed*100 + int64(i)))
			for step := 0; ; step++ {
				select {
				case <-stop:
					return
				default:
				}
				if err := splitStep(r, rng, models[i], i, types, step); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	rng := rand.New(rand.NewSource(seed))
	for child := uint32(w.cfg.Shards); child < uint32(w.cfg.Shards+splits); child++ {
		w.halve(rng, child)
		time.Sleep(time.Duration(rng.Intn(40)) * time.Millisecond)
	}
	time.Sleep(50 * time.Millisecond)
	close(stop)
	wg.Wait()
	for range 2 {
		w.settled()
		w.check()
		compareSplit(t, w, models)
		if n := len(w.g.replicas()); n != w.cfg.Shards+splits {
			t.Errorf("%d shards", n)
		}
		ids := []uint32{}
		for _, mb := range w.g.replicas() {
			ids = append(ids, mb.id)
		}
		slices.Sort(ids)
		w.cfg.Replicas = ids
		w.reopen()
	}
}

// splitStep makes a batch of writes of one writer, and reads some of it.
func splitStep(r *router.Router, rng *rand.Rand, m graphtest.Model, writer int, types []graph.EdgeType, step int) error {
	ms := make([]graph.Mutation, 1+rng.Intn(10))
	want := make([]graph.Outcome, len(ms))
	for i := range ms {
		ms[i] = graphtest.RandomMutation(rng, types)
		ms[i].Src += uint64(writer) * 1000
		want[i] = m.Apply(ms[i])
	}
	res, token, err := r.Mutate(context.Background(), ms, graph.WaitBoth)
	if err != nil {
		return fmt.Errorf("step %d: %w", step, err)
	}
	for i := range res {
		if res[i].Outcome != want[i] || res[i].Err != nil {
			return fmt.Errorf("step %d, %+v: %+v, want %v", step, ms[i], res[i], want[i])
		}
	}
	// Both ends, under the token of the write.
	for i := range ms {
		_, there := m[graphtest.EdgeKey{Type: ms[i].Type, Src: ms[i].Src, Dst: ms[i].Dst}]
		def, _ := r.Meta().Schema().EdgeTypeByID(ms[i].Type)
		var has [1]bool
		if _, err := r.HasEdges(context.Background(), graph.ReadOptions{Level: graph.ReadLevel(rng.Intn(3)), Token: token}, ms[i].Type, []uint64{ms[i].Src}, []uint64{ms[i].Dst}, has[:]); err != nil {
			return fmt.Errorf("step %d: has: %w", step, err)
		}
		if has[0] != there {
			return fmt.Errorf("step %d, %+v: has is %v", step, ms[i], has[0])
		}
		page, err := r.ListEdges(context.Background(), graph.ReadOptions{Level: graph.AtLeastAsFresh, Token: token}, graph.ListQuery{List: def.InverseList(ms[i].Dst), Window: graph.AllTime()})
		if err != nil {
			return fmt.Errorf("step %d: list: %w", step, err)
		}
		found := false
		for _, e := range page.Edges {
			found = found || e.Peer == ms[i].Src
		}
		if found != there {
			return fmt.Errorf("step %d, %+v: the inverse is there: %v, want %v", step, ms[i], found, there)
		}
	}
	return nil
}

// compareSplit compares the edges of all writers with what is stored.
func compareSplit(t *testing.T, w *world, models []graphtest.Model) {
	t.Helper()
	want := graphtest.Model{}
	for _, m := range models {
		for k, e := range m {
			want[k] = e
		}
	}
	edges := w.export(1, ExportQuery{}).Edges
	for _, e := range edges {
		if got, ok := want[graphtest.EdgeKey{Type: e.Type, Src: e.Src, Dst: e.Dst}]; !ok || got.Time != e.Time {
			t.Errorf("edge %+v, the model has %+v, %v", e, got, ok)
		}
	}
	if len(edges) != len(want) || len(edges) == 0 {
		t.Errorf("%d edges, the model has %d", len(edges), len(want))
	}
}
