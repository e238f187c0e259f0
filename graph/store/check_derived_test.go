package store

import (
	"context"
	"fmt"
	"math/rand"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv"
)

// nonzeroBuckets returns the derived counter sums that do not cancel out over all shards.
func nonzeroBuckets(t *testing.T, g *Store, seed uint64) []uint64 {
	t.Helper()
	sums := make([]uint64, 1<<18)
	for id := range g.cfg.Shards {
		part, err := NewChecker(g).SumDerived(context.Background(), uint32(id), seed)
		graphtest.Must(t, err)
		for i := range sums {
			sums[i] += part[i]
		}
	}
	return slices.DeleteFunc(sums, func(sum uint64) bool { return sum == 0 })
}

func TestDerivedBucketsRevealWrongCounter(t *testing.T) {
	d := newFaultFixture(t)
	d.w.open()
	settleAll(t, d.w)
	if bad := nonzeroBuckets(t, d.w.g, 7); len(bad) > 0 {
		t.Fatalf("got nonzero buckets %v, want none", bad)
	}
	d.w.close()
	key := d.counterKey()
	row, err := d.twin.Get(nil, key)
	graphtest.Must(t, err)
	d.write(func(b kv.Batch) { graphtest.Must(t, b.Set(key, row)) })
	d.w.open()
	bad := nonzeroBuckets(t, d.w.g, 7)
	if len(bad) != 1 {
		t.Fatalf("got nonzero buckets %v, want one", bad)
	}
	wrong := wrongDerived(t, d.w.g)
	if got := fmt.Sprint(wrong); got != "[{1:900 1 101 102}]" {
		t.Errorf("got faults %s, want user 900 with sum 101 and value 102", got)
	}
}

func newComparison(g *Store) *check.Comparison {
	c := &check.Comparison{Source: NewChecker(g), ShardOf: g.ShardOf, Schema: g.Schema(), Seed: 7, Report: &check.Report{}}
	for id := range g.cfg.Shards {
		c.Shards = append(c.Shards, uint32(id))
	}
	return c
}

// wrongDerived returns the wrong derived counters. It fails the test if any cannot be verified.
func wrongDerived(t *testing.T, g *Store) []check.DerivedFault {
	t.Helper()
	c := newComparison(g)
	graphtest.Must(t, c.CheckDerived(t.Context()))
	if c.Report.Skipped > 0 {
		t.Error("the comparison was inconclusive")
	}
	return c.Report.Repairs.Derived
}

func TestDerivedCountersAreVerifiedUnderLoad(t *testing.T) {
	w := newWorld(t, true, nil)
	like, published := w.edgeType("like"), w.edgeType("published")
	for note := uint64(1); note <= 20; note++ {
		w.add(published, author, note, 1)
	}
	var stop atomic.Bool
	var writers sync.WaitGroup
	for seed := range int64(3) {
		writers.Go(func() {
			rng := rand.New(rand.NewSource(seed))
			for !stop.Load() {
				batch := make([]graph.Mutation, 10)
				for i := range batch {
					batch[i] = graph.Mutation{Op: graph.Op(1 + rng.Intn(2)), Type: like, Src: uint64(1 + rng.Intn(30)), Dst: uint64(1 + rng.Intn(20))}
				}
				if rng.Intn(4) == 0 {
					batch[0] = graph.Mutation{Op: graph.Op(1 + rng.Intn(2)), Type: published, Src: author, Dst: uint64(1 + rng.Intn(20))}
				}
				if _, _, err := w.g.Mutate(context.Background(), batch, graph.WaitForward); err != nil {
					t.Errorf("seed %d: %v", seed, err)
					return
				}
			}
		})
	}
	for range 20 {
		if wrong := wrongDerived(t, w.g); len(wrong) > 0 {
			t.Errorf("got faults during concurrent writes: %v", wrong)
			break
		}
	}
	stop.Store(true)
	writers.Wait()
	w.check()
}
