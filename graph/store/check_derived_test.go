package store

import (
	"context"
	"fmt"
	"math/rand"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv"
)

// sumsOfAll adds up what all shards of a graph say.
func sumsOfAll(t *testing.T, g *Store, seed uint64) []uint64 {
	t.Helper()
	sums := make([]uint64, 1<<18)
	for id := range g.cfg.Shards {
		part, err := NewChecker(g).SumDerived(context.Background(), uint32(id), seed)
		graphtest.Must(t, err)
		for i := range sums {
			sums[i] += part[i]
		}
	}
	return sums
}

// What the shards know of derived counters adds up to nothing; of one that is wrong it
// does not, and that one is found.
func TestDerivedSumsOfAllShardsAddUp(t *testing.T) {
	d := damagedStore(t)
	d.w.open()
	settleAll(t, d.w)
	if bad := check.SuspectSums(sumsOfAll(t, d.w.g, 7)); len(bad) > 0 {
		t.Fatalf("sums %v are not 0", bad)
	}
	d.w.close()
	key := d.counterKey()
	row, err := d.twin.Get(nil, key)
	graphtest.Must(t, err)
	d.write(func(b kv.Batch) { graphtest.Must(t, b.Set(key, row)) })
	d.w.open()
	bad := check.SuspectSums(sumsOfAll(t, d.w.g, 7))
	if len(bad) != 1 {
		t.Fatalf("sums %v are not 0, want one", bad)
	}
	wrong := proveDerived(t, d.w.g, bad)
	if got := fmt.Sprint(wrong); got != "[{1:900 1 101 102}]" {
		t.Errorf("found %s", got)
	}
}

// proveDerived asks all shards of a graph.
func proveDerived(t *testing.T, g *Store, sums []uint32) []check.DerivedFault {
	t.Helper()
	var ids []uint32
	for id := range g.cfg.Shards {
		ids = append(ids, uint32(id))
	}
	wrong, settled, err := check.ProveDerived(context.Background(), ids, 7, sums, func(want check.DerivedRequest) (*check.DerivedParts, error) {
		return NewChecker(g).FindDerived(context.Background(), want)
	})
	graphtest.Must(t, err)
	if !settled {
		t.Error("the shards could not say")
	}
	return wrong
}

// Whether a derived counter is right is told while all that it sums changes, and so is
// what it lacks.
func TestDerivedCountersAreProvenUnderLoad(t *testing.T) {
	w := newWorld(t, true, nil)
	like, published := w.edgeType("like"), w.edgeType("published")
	var all []uint32
	for i := range uint32(1 << 18) {
		all = append(all, i)
	}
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
		if wrong := proveDerived(t, w.g, all); len(wrong) > 0 {
			t.Errorf("beside writes: %v", wrong)
			break
		}
	}
	stop.Store(true)
	writers.Wait()
	w.check()
}
