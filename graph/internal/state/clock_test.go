package state_test

import (
	"math/rand"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
)

// Assigned times increase across restarts and splits, even if the log time is behind them.
func TestAssignedTimesIncrease(t *testing.T) {
	rng := rand.New(rand.NewSource(1))
	s := newJobCluster(t, 1)
	user := graph.Vertex{Type: 1, ID: graphtest.IDInSlots(1, graph.NumSlots-1, graph.NumSlots-1, 1)}
	const batches, batchSize = 200, 20
	for batch := range uint64(batches) {
		var ms []graph.Mutation
		for i := range uint64(batchSize) {
			ms = append(ms, likeAt(graph.OpAdd, user.ID, batch*batchSize+i, 0))
		}
		s.apply(s.owner(user), true, graphtest.MutateCommand(ms...))
		s.randomBackgroundStep(rng)
	}
	if s.owner(user) == s.machines[0] {
		t.Fatal("no split has moved the user")
	}
	_, lists := graphtest.ForwardLists(t, s.store)
	times := map[uint64]int64{}
	for _, e := range lists[graph.ListKey{Vertex: user, Type: 1}] {
		times[e.Neighbor] = e.Time
	}
	for note := uint64(1); note < batches*batchSize; note++ {
		if times[note] <= times[note-1] {
			t.Fatalf("like %d has the time %d, and the previous one %d", note, times[note], times[note-1])
		}
	}
}

func TestWriteWithoutTimeWinsAgainstFutureTime(t *testing.T) {
	const minute = 60e6
	s := newByTimeCluster(t, 1)
	for i, step := range []struct {
		op   graph.Op
		time int64
		want graph.Outcome
	}{
		{graph.OpAdd, minute, graph.Changed},
		{graph.OpDelete, 0, graph.Changed},
		{graph.OpAdd, minute, graph.Unchanged},
		{graph.OpDelete, 2 * minute, graph.Unchanged},
		{graph.OpAdd, 0, graph.Changed},
		{graph.OpDelete, 2 * minute, graph.Unchanged},
		{graph.OpDelete, 0, graph.Changed},
	} {
		if got := s.write(likeAt(step.op, 1, 2, step.time), true); got != step.want {
			t.Fatalf("step %d: got %v, want %v", i, got, step.want)
		}
	}
}

func TestAddWithoutTimeWinsAgainstFutureClear(t *testing.T) {
	s := newByTimeCluster(t, 2)
	user, note := graphtest.CrossShardPair()
	s.clearEdges(graph.Vertex{Type: 2, ID: note}, graph.Clear{Type: 1, Dir: graph.In, Until: 120e6}, true)
	s.finishJobs()
	s.write(likeAt(graph.OpAdd, user, note, 0), true)
	s.model.Apply(likeAt(graph.OpAdd, user, note, s.now()))
	s.finishAndVerify()
}
