package store_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/snapshot"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

func TestSplitRejectsInvalidSlot(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	if err := node.Store.Replicas.Split(t.Context(), 0, 9, graph.NumSlots); !errors.Is(err, graph.ErrSplitRejected) {
		t.Error(err)
	}
	graphtest.Must(t, node.Store.Ready())
}

// Shards split during writes. Results, inverse edges and derived counters must match the model,
// before and after a restart. A WaitBoth write keeps waiting when its destination shard splits.
func TestSplitsUnderLoadMatchModel(t *testing.T) {
	for seed := range int64(3) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { splitUnderLoad(t, seed) })
	}
}

func splitUnderLoad(t *testing.T, seed int64) {
	node := storetest.NewNode(t, seed%2 == 0, func(c *store.Config) { c.Shards = 1 + int(seed) })
	r := node.Router()
	types := []graph.EdgeType{node.EdgeType("like"), node.EdgeType("published"), node.EdgeType("follow")}
	const writers, splits = 4, 10
	models := make([]graphtest.Model, writers)
	var wg sync.WaitGroup
	// A write stops waiting for a shard that has had no leader for graph.LeaderTimeout. On a busy machine,
	// a new shard can take that long to start.
	var slowElection atomic.Bool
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
				err := writeAndVerify(r, node.Store.Meta().Schema(), rng, models[i], i, types, step, &slowElection)
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	rng := rand.New(rand.NewSource(seed))
	for child := uint32(node.Config.Shards); child < uint32(node.Config.Shards+splits); child++ {
		isLeader := node.Store.IsLeader
		timer := time.AfterFunc(graph.LeaderTimeout/2, func() {
			if !isLeader(child) {
				slowElection.Store(true)
			}
		})
		defer timer.Stop()
		node.SplitRandomShard(rng, child)
		time.Sleep(time.Duration(rng.Intn(40)) * time.Millisecond)
	}
	time.Sleep(50 * time.Millisecond)
	close(stop)
	wg.Wait()
	for range 2 {
		node.WaitReady()
		waitForDeliveries(t, node)
		node.Check()
		compareExport(t, node, models)
		if n := len(node.Store.Replicas.All()); n != node.Config.Shards+splits {
			t.Errorf("got %d shards, want one more per split", n)
		}
		ids := []uint32{}
		for _, rep := range node.Store.Replicas.All() {
			ids = append(ids, rep.ID)
		}
		node.Config.Replicas = ids
		node.Reopen()
	}
}

// writeAndVerify applies one random batch and reads it back.
func writeAndVerify(
	r *router.Router, schema *graph.Schema, rng *rand.Rand, m graphtest.Model, writer int,
	types []graph.EdgeType, step int, slowElection *atomic.Bool,
) error {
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
		pending := res[i].Outcome == graph.InversePending && slowElection.Load()
		if pending && res[i].Changed == (want[i] == graph.Changed) {
			continue // The reads below must still see both directions.
		}
		if res[i].Outcome != want[i] || res[i].Err != nil {
			return fmt.Errorf("step %d, %+v: %+v, want %v", step, ms[i], res[i], want[i])
		}
	}
	// Read both directions with the write's token.
	for i := range ms {
		_, exists := m[graphtest.EdgeKey{Type: ms[i].Type, Src: ms[i].Src, Dst: ms[i].Dst}]
		def, _ := schema.EdgeTypeByID(ms[i].Type)
		var has [1]bool
		if _, err := storetest.HasEdges(context.Background(), r, graph.ReadOptions{
			Level: graph.ReadLevel(rng.Intn(3)), Token: token,
		}, ms[i].Type, []uint64{ms[i].Src}, []uint64{ms[i].Dst}, has[:]); err != nil {
			return fmt.Errorf("step %d: has: %w", step, err)
		}
		if has[0] != exists {
			return fmt.Errorf("step %d, %+v: exists = %v, which differs from the model", step, ms[i], has[0])
		}
		page, err := r.ListEdges(context.Background(), graph.ReadOptions{Token: token},
			graph.ListQuery{List: def.InverseList(ms[i].Dst), Window: graph.AllTime()})
		if err != nil {
			return fmt.Errorf("step %d: list: %w", step, err)
		}
		found := false
		for _, e := range page.Edges {
			found = found || e.Neighbor == ms[i].Src
		}
		if found != exists {
			return fmt.Errorf("step %d, %+v: inverse exists = %v, want %v", step, ms[i], found, exists)
		}
	}
	return nil
}

// compareExport compares the stored edges with the models of all writers.
func compareExport(t *testing.T, node *storetest.Node, models []graphtest.Model) {
	t.Helper()
	want := graphtest.Model{}
	for _, m := range models {
		maps.Copy(want, m)
	}
	edges := exportAll(node, 1, snapshot.ExportQuery{}).Edges
	for _, e := range edges {
		if got, ok := want[graphtest.EdgeKey{Type: e.Type, Src: e.Src, Dst: e.Dst}]; !ok || got.Time != e.Time {
			t.Errorf("edge %+v, the model has %+v, %v", e, got, ok)
		}
	}
	if len(edges) != len(want) || len(edges) == 0 {
		t.Errorf("%d edges, the model has %d", len(edges), len(want))
	}
}

// A child shard satisfies the parent's tokens from before the split. The parent's later positions
// do not apply to the child's slots.
func TestParentTokenIsValidOnChild(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	like := node.EdgeType("like")
	low, high := graphtest.IDInSlots(1, 0, graphtest.HalfSlot-1, 1), graphtest.IDInSlots(1, graphtest.HalfSlot,
		graph.NumSlots-1, 1)
	add := func(src, dst uint64) *graph.Token {
		t.Helper()
		for {
			_, token, err := node.Store.Mutate(ctx,
				[]graph.Mutation{{Op: graph.OpAdd, Type: like, Src: src, Dst: dst, Time: 1}}, graph.WaitForward)
			if err == nil {
				return token
			}
			if ctx.Err() != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Millisecond)
		}
	}
	note := graphtest.IDInSlots(2, 0, graphtest.HalfSlot-1, 1)
	before := add(high, note)
	graphtest.Must(t, node.Store.Replicas.Split(ctx, 0, 1, graphtest.HalfSlot))
	node.WaitReady()
	for i := range 500 { // Advance the parent shard to positions that the child never reaches.
		add(low, graphtest.IDInSlots(2, 0, graphtest.HalfSlot-1, i+2))
	}
	after := add(low, graphtest.IDInSlots(2, 0, graphtest.HalfSlot-1, 600))
	for name, token := range map[string]*graph.Token{"before": before, "after": after} {
		var has [1]bool
		_, err := storetest.HasEdges(ctx, node.Router(), graph.ReadOptions{Token: token},
			like, []uint64{high}, []uint64{note}, has[:])
		if err != nil || !has[0] {
			t.Errorf("token from %s the split: got %v, %v, want true", name, has[0], err)
		}
	}
	// The parent no longer owns the slot.
	r := node.Store.NewReadTxn(graph.ReadOptions{}, nil)
	defer r.Close()
	v, err := store.ShardView(r, ctx, 0, graph.SlotOf(graph.Vertex{Type: 1, ID: high}))
	if err != nil || v.Descriptor.Owns(graph.SlotOf(graph.Vertex{Type: 1, ID: high})) {
		t.Errorf("want a view of the parent that excludes the slot (error: %v)", err)
	}
}
