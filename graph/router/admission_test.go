package router_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/admission"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/query"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/counter"
)

// noTimeToQueue is a context that never ends, but has no time left to wait for admission.
type noTimeToQueue struct{ context.Context }

func (noTimeToQueue) Deadline() (time.Time, bool) { return time.Now(), true }

func saturateLimiter(t *testing.T, l *admission.Limiter) {
	t.Helper()
	permit, err := l.Acquire(t.Context(), 1<<20)
	graphtest.Must(t, err)
	t.Cleanup(permit.Release)
}

func edgesFromOneSource(edgeType graph.EdgeType, n int) []graph.Mutation {
	ms := make([]graph.Mutation, n)
	for i := range ms {
		ms[i] = graph.Mutation{Op: graph.OpAdd, Type: edgeType, Src: 1, Dst: uint64(i + 2)}
	}
	return ms
}

func TestEveryWriteNeedsAdmission(t *testing.T) {
	for _, r := range []*router.Router{storetest.NewNode(t, true, nil).Router(), storetest.NewPair(t).Routers[0]} {
		like, _ := r.Meta().Schema().EdgeTypeByID(1)
		ctx, key := noTimeToQueue{t.Context()}, graph.CounterRef{Key: "k"}
		errs := map[string]error{}

		saturateLimiter(t, r.BatchLimiter())
		_, _, errs["batch"] = r.Mutate(ctx, edgesFromOneSource(like.ID, 500), graph.WaitBoth)
		_, token, err := r.Mutate(t.Context(), edgesFromOneSource(like.ID, 1), graph.WaitBoth)
		graphtest.Must(t, err) // Small writes do not queue behind batches.

		saturateLimiter(t, r.SmallLimiter())
		_, _, errs["Mutate"] = r.Mutate(ctx, edgesFromOneSource(like.ID, 2), graph.WaitBoth)
		_, errs["EditCounters"] = r.EditCounters(ctx, []graph.CounterEdit{{Counter: key, Kind: counter.Add, Value: 1}})
		_, errs["VertexJob"] = storetest.VertexJob(ctx, r,
			graph.JobRequest{Op: graph.VertexDelete, Vertex: graph.Vertex{Type: like.From, ID: 1}})
		for name, err := range errs {
			if !errors.Is(err, admission.ErrOverloaded) {
				t.Errorf("%s: error %v, want ErrOverloaded", name, err)
			}
		}
		counts := []uint64{0}
		_, err = storetest.CountEdges(t.Context(), r, graph.ReadOptions{Token: token},
			[]graph.ListKey{like.ForwardList(1)}, graph.AllTime(), counts)
		if err != nil || counts[0] != 1 {
			t.Errorf("read during overload: %d edges, error %v, want 1", counts[0], err)
		}
	}
}

func TestWriteThatWaitsForALeaderHoldsNoPermit(t *testing.T) {
	r := storetest.NewNode(t, true, nil).Router()
	var inFlight []int
	_, _, err := r.WriteToShardZero(t.Context(), 100,
		func(context.Context, router.Service, []int) (*graph.Token, []router.FailedItem, error) {
			if inFlight = append(inFlight, r.BatchLimiter().Stats().InFlight); len(inFlight) == 1 {
				return nil, nil, graph.ErrUnreachable
			}
			return nil, nil, nil
		})
	graphtest.Must(t, err)
	if inFlight[0] != 100 || inFlight[1] != 0 {
		t.Errorf("items in flight by attempt: %v, want [100 0]", inFlight)
	}
}

func TestOnlyExpensiveTraversalsNeedASlot(t *testing.T) {
	r := storetest.NewNode(t, true, nil).Router()
	follow, _ := r.Meta().Schema().EdgeType("follow")
	_, _, err := r.Mutate(t.Context(), edgesFromOneSource(follow.ID, 500), graph.WaitBoth)
	graphtest.Must(t, err)
	traverse := func(ctx context.Context, depth int) error {
		q := query.TraverseQuery{
			Start: graph.Vertex{Type: follow.From, ID: 1},
			Steps: []query.Step{{Type: follow.ID, Window: graph.AllTime()}}, Depth: depth,
		}
		_, err := r.Traverse(ctx, graph.ReadOptions{}, q, func([]query.Reached) error { return nil })
		return err
	}
	graphtest.Must(t, traverse(t.Context(), 2))
	r.SetQuerySlots(0)
	graphtest.Must(t, traverse(t.Context(), 1))
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if err := traverse(ctx, 2); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("expensive traversal without a free slot: error %v, want it to wait", err)
	}
}

// A traversal that finds many vertices in few rounds must not bypass the semaphore, and a client that
// stops reading must not keep it.
func TestLargeTraversalResultsNeedASlot(t *testing.T) {
	r := storetest.NewNode(t, true, nil).Router()
	follow, _ := r.Meta().Schema().EdgeType("follow")
	const fanOut, degree = 20, 500
	var ms []graph.Mutation
	for i := range uint64(fanOut) {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: follow.ID, Src: 1, Dst: 2 + i})
		for j := range uint64(degree - 1) {
			ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: follow.ID, Src: 2 + i, Dst: 100 + i*degree + j})
		}
	}
	_, _, err := r.Mutate(t.Context(), ms, graph.WaitForward)
	graphtest.Must(t, err)
	q := query.TraverseQuery{
		Start: graph.Vertex{Type: follow.From, ID: 1},
		Steps: []query.Step{{Type: follow.ID, Window: graph.AllTime()}}, Depth: 2,
	}
	emitted := 0
	count := func(rs []query.Reached) error { emitted += len(rs); return nil }

	r.SetQuerySlots(1)
	_, err = r.Traverse(t.Context(), graph.ReadOptions{}, q, func(rs []query.Reached) error {
		if rs[0].Depth == 1 || emitted > 0 {
			return nil
		}
		_, err := r.Traverse(t.Context(), graph.ReadOptions{}, q, count) // The outer traversal is stalled.
		return err
	})
	if err != nil || emitted != len(ms) {
		t.Fatalf("next to a stalled traversal: %d vertices and error %v, want %d vertices", emitted, err, len(ms))
	}

	r.SetQuerySlots(0)
	emitted = 0
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	_, err = r.Traverse(ctx, graph.ReadOptions{}, q, count)
	if !errors.Is(err, context.DeadlineExceeded) || emitted > query.CheapEdges {
		t.Errorf("without a free slot: %d vertices and error %v, want the traversal to wait", emitted, err)
	}
}

// Validation must be cheap, because it runs even for writes that admission control then rejects.
func TestValidationDoesNotAllocatePerItem(t *testing.T) {
	g := graph.NewMetadata(nil, nil, time.Now)
	g.ObserveSchema(graph.DefaultSchema())
	ms, ins := edgesFromOneSource(1, 1000), make([]graph.CounterEdit, 1000)
	for i := range ins {
		ins[i].Counter.Key, ins[i].Kind = "k", counter.Add
	}
	allocs := testing.AllocsPerRun(10, func() {
		graphtest.Must(t, g.NormalizeMutations(g.Schema(), ms))
		graphtest.Must(t, g.ValidateEdits(ins))
	})
	if allocs > 500 {
		t.Errorf("%v allocations for 2,000 items", allocs)
	}
}
