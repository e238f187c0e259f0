package check_test

import (
	"context"
	"math/rand"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
)

// nonzeroBuckets returns the derived counter sums that do not cancel out over all shards.
func nonzeroBuckets(t *testing.T, s *store.Store, seed uint64) []uint64 {
	t.Helper()
	sums := make([]uint64, check.NumBuckets)
	for id := range s.Meta().Owners() {
		part, err := s.Checker.SumDerived(context.Background(), uint32(id), seed)
		graphtest.Must(t, err)
		for i := range sums {
			sums[i] += part[i]
		}
	}
	return slices.DeleteFunc(sums, func(sum uint64) bool { return sum == 0 })
}

func TestDerivedBucketsRevealWrongCounter(t *testing.T) {
	f := newFaultFixture(t)
	f.node.Open()
	waitForDeliveries(t, f.node.Store)
	if bad := nonzeroBuckets(t, f.node.Store, 7); len(bad) > 0 {
		t.Fatalf("got nonzero buckets %v, want none", bad)
	}
	f.node.Close()
	key := f.counterKey()
	row, err := f.twin.Get(nil, key)
	graphtest.Must(t, err)
	f.write(func(b kv.Batch) { graphtest.Must(t, b.Set(key, row)) })
	f.node.Open()
	bad := nonzeroBuckets(t, f.node.Store, 7)
	if len(bad) != 1 {
		t.Fatalf("got nonzero buckets %v, want one", bad)
	}
	wrong := wrongDerived(t, f.node.Store)
	want := check.DerivedPart{Owner: graph.Vertex{Type: 1, ID: 900}, Metric: 1, Sum: 101, Value: 102}
	if len(wrong) != 1 || wrong[0] != want {
		t.Errorf("got faults %v, want %v", wrong, want)
	}
}

func newComparison(s *store.Store) *check.Comparison {
	c := &check.Comparison{
		Source: s.Checker, ShardOf: s.Meta().ShardOf, Schema: s.Meta().Schema(), Seed: 7, Report: &check.Report{},
	}
	for id := range s.Meta().Owners() {
		c.Shards = append(c.Shards, uint32(id))
	}
	return c
}

// wrongDerived returns the wrong derived counters. It fails the test if any cannot be verified.
func wrongDerived(t *testing.T, s *store.Store) []check.DerivedPart {
	t.Helper()
	c := newComparison(s)
	graphtest.Must(t, c.CheckDerived(t.Context()))
	if c.Report.Skipped > 0 {
		t.Error("the comparison was inconclusive")
	}
	return c.Report.Repairs.Derived
}

func TestDerivedCountersAreVerifiedUnderLoad(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	like, published := node.EdgeType("like"), node.EdgeType("published")
	for note := uint64(1); note <= 20; note++ {
		node.Add(published, author, note, 1)
	}
	var stop atomic.Bool
	var writers sync.WaitGroup
	for seed := range int64(3) {
		writers.Go(func() {
			rng := rand.New(rand.NewSource(seed))
			for !stop.Load() {
				batch := make([]graph.Mutation, 10)
				for i := range batch {
					batch[i] = graph.Mutation{
						Op: graph.Op(1 + rng.Intn(2)), Type: like, Src: uint64(1 + rng.Intn(30)),
						Dst: uint64(1 + rng.Intn(20)),
					}
				}
				if rng.Intn(4) == 0 {
					batch[0] = graph.Mutation{
						Op: graph.Op(1 + rng.Intn(2)), Type: published, Src: author, Dst: uint64(1 + rng.Intn(20)),
					}
				}
				if _, _, err := node.Store.Mutate(context.Background(), batch, graph.WaitForward); err != nil {
					t.Errorf("seed %d: %v", seed, err)
					return
				}
			}
		})
	}
	for range 20 {
		if wrong := wrongDerived(t, node.Store); len(wrong) > 0 {
			t.Errorf("got faults during concurrent writes: %v", wrong)
			break
		}
	}
	stop.Store(true)
	writers.Wait()
	node.Check()
}
