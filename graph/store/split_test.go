package store_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/snapshot"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

func TestNoShardIsSplitPastTheLastSlot(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	if err := w.Store.Replicas.Split(t.Context(), 0, 9, graph.NumSlots); !errors.Is(err, graph.ErrSplitRejected) {
		t.Error(err)
	}
	graphtest.Must(t, w.Store.Ready())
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
	w := storetest.NewNode(t, seed%2 == 0, func(c *store.Config) { c.Shards = 1 + int(seed) })
	r := w.Router()
	types := []graph.EdgeType{w.EdgeType("like"), w.EdgeType("published"), w.EdgeType("follow")}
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
	for child := uint32(w.Config.Shards); child < uint32(w.Config.Shards+splits); child++ {
		w.SplitRandomShard(rng, child)
		time.Sleep(time.Duration(rng.Intn(40)) * time.Millisecond)
	}
	time.Sleep(50 * time.Millisecond)
	close(stop)
	wg.Wait()
	for range 2 {
		w.WaitReady()
		waitForDeliveries(t, w)
		w.Check()
		compareSplit(t, w, models)
		if n := len(w.Store.Replicas.All()); n != w.Config.Shards+splits {
			t.Errorf("%d shards", n)
		}
		ids := []uint32{}
		for _, rep := range w.Store.Replicas.All() {
			ids = append(ids, rep.ID)
		}
		w.Config.Replicas = ids
		w.Reopen()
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
func compareSplit(t *testing.T, w *storetest.Node, models []graphtest.Model) {
	t.Helper()
	want := graphtest.Model{}
	for _, m := range models {
		for k, e := range m {
			want[k] = e
		}
	}
	edges := exportAll(w, 1, snapshot.ExportQuery{}).Edges
	for _, e := range edges {
		if got, ok := want[graphtest.EdgeKey{Type: e.Type, Src: e.Src, Dst: e.Dst}]; !ok || got.Time != e.Time {
			t.Errorf("edge %+v, the model has %+v, %v", e, got, ok)
		}
	}
	if len(edges) != len(want) || len(edges) == 0 {
		t.Errorf("%d edges, the model has %d", len(edges), len(want))
	}
}
