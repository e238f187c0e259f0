package store

import (
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/lianadb/liana/graph"
)

// If the writes of one vertex were divided between a shard and its child, the child would apply the later
// writes before the retry of the earlier ones.
func TestSplitDoesNotDivideWritesOfOneVertex(t *testing.T) {
	s := OpenWithoutRaft(t, 1, nil)
	var version uint32
	moveAllSlots := func() {
		version++
		s.meta.ObserveOwners(graph.Owners{{Last: graph.NumSlots - 1, Shard: 1 + version%2, Version: version}})
	}
	moveAllSlots()
	slotOf := func(int) graph.Slot {
		moveAllSlots()
		return 0
	}
	if batches := s.proposeByShard(t.Context(), 2, slotOf, nil); len(batches) != 1 {
		t.Errorf("the edits of one counter go to %d shards", len(batches))
	}

	var stop atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop.Store(true)
	wg.Go(func() {
		for !stop.Load() {
			moveAllSlots()
			runtime.Gosched()
		}
	})
	mutations := slices.Repeat([]graph.Mutation{{Op: graph.OpAdd, Type: 1, Src: 1}}, graph.MaxBatch)
	for range 100 {
		batches := s.newMutateCall(s.meta.Schema(), mutations, graph.WaitForward).batches
		if slices.ContainsFunc(batches, func(b shardBatch) bool { return b.shard != batches[0].shard }) {
			t.Fatal("the mutations of one source go to two shards")
		}
	}
}
