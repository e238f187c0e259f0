package graph

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/lianadb/liana/graph/admission"
	"github.com/lianadb/liana/kv/counter"
)

// noTimeToQueue is a context that never ends, but has no time left to wait for admission.
type noTimeToQueue struct{ context.Context }

func (noTimeToQueue) Deadline() (time.Time, bool) { return time.Now(), true }

func saturateLimiter(t *testing.T, l *admission.Limiter) {
	t.Helper()
	permit, err := l.Acquire(t.Context(), 1<<20)
	must(t, err)
	t.Cleanup(permit.Release)
}

func edgesFromOneSource(edgeType EdgeType, n int) []Mutation {
	ms := make([]Mutation, n)
	for i := range ms {
		ms[i] = Mutation{Op: OpAdd, Type: edgeType, Src: 1, Dst: uint64(i + 2)}
	}
	return ms
}

func TestEveryWriteNeedsAdmission(t *testing.T) {
	for _, r := range []*Router{newRouters(t, 1, nil)[0], newRouters(t, 2, nil)[0]} {
		like, _ := r.Meta().Schema().EdgeTypeByID(1)
		ctx, key := noTimeToQueue{t.Context()}, CounterRef{Key: "k"}
		errs := map[string]error{}

		saturateLimiter(t, r.admission.batch)
		_, _, errs["batch"] = r.Mutate(ctx, edgesFromOneSource(like.ID, 500), WaitBoth)
		_, token, err := r.Mutate(t.Context(), edgesFromOneSource(like.ID, 1), WaitBoth)
		must(t, err) // Small writes do not queue behind batches.

		saturateLimiter(t, r.admission.small)
		_, _, errs["Mutate"] = r.Mutate(ctx, edgesFromOneSource(like.ID, 2), WaitBoth)
		_, _, errs["IncrBy"] = r.IncrBy(ctx, []Increment{{Counter: key, Delta: 1}}, "")
		_, errs["SetCounter"] = r.SetCounter(ctx, key, 1, 0)
		_, _, errs["DeleteCounter"] = r.DeleteCounter(ctx, key)
		_, errs["EditCounters"] = r.EditCounters(ctx, []CounterEdit{{Counter: key, Kind: counter.Add, Value: 1}})
		_, errs["VertexJob"] = r.VertexJob(ctx, VertexDelete, Vertex{like.From, 1})
		for name, err := range errs {
			if !errors.Is(err, admission.ErrOverloaded) {
				t.Errorf("%s: error %v, want ErrOverloaded", name, err)
			}
		}
		counts := []uint64{0}
		_, err = r.CountEdges(t.Context(), ReadOptions{Token: token}, []ListKey{like.ForwardList(1)}, AllTime(), counts)
		if err != nil || counts[0] != 1 {
			t.Errorf("read during overload: %d edges, error %v, want 1", counts[0], err)
		}
	}
}

func TestWriteThatWaitsForALeaderHoldsNoPermit(t *testing.T) {
	r := newRouters(t, 1, nil)[0]
	var inFlight []int
	_, _, err := r.batch(t.Context(), 100, toWrite, func(int) uint32 { return 0 }, func(context.Context, Service, []int) (string, []int, error) {
		if inFlight = append(inFlight, r.admission.batch.Stats().InFlight); len(inFlight) == 1 {
			return "", nil, ErrUnreachable
		}
		return "", nil, nil
	})
	must(t, err)
	if inFlight[0] != 100 || inFlight[1] != 0 {
		t.Errorf("items in flight by attempt: %v, want [100 0]", inFlight)
	}
}

func TestOnlyExpensiveTraversalsNeedASlot(t *testing.T) {
	r := newRouters(t, 1, nil)[0]
	follow, _ := r.meta.Schema().EdgeType("follow")
	_, _, err := r.Mutate(t.Context(), edgesFromOneSource(follow.ID, 500), WaitBoth)
	must(t, err)
	traverse := func(ctx context.Context, depth int) error {
		q := TraverseQuery{Start: Vertex{follow.From, 1}, Steps: []Step{{Type: follow.ID, Window: AllTime()}}, Depth: depth}
		_, err := r.Traverse(ctx, ReadOptions{}, q, func([]Reached) error { return nil })
		return err
	}
	must(t, traverse(t.Context(), 2))
	r.admission.queries = admission.NewSlots(0)
	must(t, traverse(t.Context(), 1))
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if err := traverse(ctx, 2); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("expensive traversal without a free slot: error %v, want it to wait", err)
	}
}

// Validation precedes admission, so its cost is part of every rejection.
func TestValidationDoesNotAllocatePerItem(t *testing.T) {
	g := NewMetadata(0, nil, nil, time.Now)
	g.ObserveSchema(DefaultSchema())
	ms, ins := edgesFromOneSource(1, 1000), make([]Increment, 1000)
	for i := range ins {
		ins[i].Counter.Key = "k"
	}
	allocs := testing.AllocsPerRun(10, func() {
		must(t, g.NormalizeMutations(g.Schema(), ms))
		must(t, g.ValidateIncrements(ins, ""))
	})
	if allocs > 500 {
		t.Errorf("%v allocations for 2,000 items", allocs)
	}
}
