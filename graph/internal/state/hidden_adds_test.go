package state_test

import (
	"fmt"
	"math"
	"math/rand"
	"slices"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// raiseLevel gives all shards the current feature level.
func (tc *testCluster) raiseLevel() {
	for _, id := range tc.ids() {
		tc.apply(tc.machines[id], true, codec.EncodeRaiseLevel(graph.CurrentFeatureLevel))
	}
}

// hiddenLike returns a cluster with a hidden user or note, and an add of a like between the two on different shards.
func hiddenLike(t *testing.T, hideSource bool) (_ *jobCluster, hidden graph.Vertex, add graph.Mutation) {
	s := newByTimeCluster(t, 2)
	user, note := graphtest.CrossShardPair()
	add = likeAt(graph.OpAdd, user, note, 5)

	hidden = graph.Vertex{Type: 1, ID: user}
	if !hideSource {
		hidden = graph.Vertex{Type: 2, ID: note}
		add.DstState = graph.VertexHidden
	}

	s.markVertex(graph.VertexHide, hidden, true)
	s.finishJobs()
	return s, hidden, add
}

// countReportedChanges returns the number of changes of edges that watchers and caches can read.
func (tc *testCluster) countReportedChanges() (n int) {
	for _, id := range tc.ids() {
		graphtest.Commit(tc.t, tc.machines[id])
		span := kv.Span{Lower: codec.ChangeKey(nil, id, 0), Upper: codec.ChangeKey(nil, id, math.MaxUint64)}

		graphtest.Must(tc.t, kv.ForEach(tc.store, span, func(_, row []byte) error {
			return codec.ForEachRecordAfter(0, row, func(rec *codec.Record) {
				if rec.Kind == codec.RecAdd || rec.Kind == codec.RecUpdate || rec.Kind == codec.RecDelete {
					n++
				}
			})
		}))
	}
	return n
}

func TestAddOfHiddenVertexAppearsOnlyAfterUnhide(t *testing.T) {
	for _, hideSource := range []bool{true, false} {
		s, hidden, add := hiddenLike(t, hideSource)
		if got := s.write(add, true); got != graph.RejectedHidden {
			t.Fatalf("add at the first level: got %v, want RejectedHidden", got)
		}

		s.raiseLevel()
		for _, step := range []struct {
			time int64
			want codec.MutationEffect
		}{
			{5, codec.MutationEffect{Outcome: graph.Changed, Created: true}},
			{7, codec.MutationEffect{Outcome: graph.Changed}},
			{6, codec.MutationEffect{Outcome: graph.Unchanged}},
		} {
			add.Time = step.time
			source := s.owner(graph.Vertex{Type: 1, ID: add.Src})
			got := s.apply(source, false, graphtest.MutateCommand(add))[0].([]codec.MutationEffect)[0]
			if got.Outcome != step.want.Outcome || got.Created != step.want.Created {
				t.Errorf("add at time %d: got %+v, want %+v", step.time, got, step.want)
			}
		}

		s.model.Apply(likeAt(graph.OpAdd, add.Src, add.Dst, 7))
		s.finishAndVerify()
		if n := s.countReportedChanges(); n != 0 {
			t.Errorf("hidden %v: the change logs report %d changes before the unhide, want none", hidden, n)
		}

		s.markVertex(graph.VertexUnhide, hidden, true)
		s.finishAndVerify()
	}
}

func TestTypeWithoutConflictsRejectsAddOfHiddenVertex(t *testing.T) {
	s, _, add := hiddenLike(t, true)
	s.raiseLevel()

	add.Type = 2
	if got := s.write(add, true); got != graph.RejectedHidden {
		t.Errorf("got %v, want RejectedHidden", got)
	}
}

func TestAddIsVisibleIfRouterMissedUnhide(t *testing.T) {
	s, hidden, add := hiddenLike(t, false)
	s.raiseLevel()
	s.markVertex(graph.VertexUnhide, hidden, true)
	s.finishJobs()

	s.write(add, true)
	s.model.Apply(add)
	s.finishAndVerify()
}

func TestHiddenAddHasExpiryOfLastVersion(t *testing.T) {
	s, _, add := hiddenLike(t, true)
	s.raiseLevel()

	for _, lifetime := range []time.Duration{time.Minute, 3 * time.Minute} {
		add.Time++
		add.Props = edgelist.Attributes{ExpireAt: lifetime.Microseconds()}.Encode()
		s.write(add, true)
	}

	stored := graphtest.EdgeDef(add.Type).ForwardList(add.Src).WithDir(graph.HiddenOut)
	for _, want := range []uint64{1, 0} {
		s.clockOffset += (2 * time.Minute).Microseconds()
		s.sweep()
		if got := s.countEdges(stored); got != want {
			t.Errorf("got %d hidden edges at the time %d, want %d", got, s.now(), want)
		}
	}
	s.finishAndVerify()
}

// An undo relies on UnchangedFrom, so that it overwrites no write that it has not seen.
func TestHiddenWritesCountAsChanges(t *testing.T) {
	s, hidden, add := hiddenLike(t, true)
	s.raiseLevel()

	for _, op := range []graph.Op{graph.OpAdd, graph.OpDelete} {
		guarded := add
		guarded.Time = 100
		guarded.UnchangedFrom = s.owner(hidden).Applied().Position + 1

		s.write(withOp(add, op), true)
		if got := s.write(guarded, true); got != graph.RejectedCondition {
			t.Fatalf("after operation %v: got %v, want RejectedCondition", op, got)
		}
	}
}

// This test mixes hides and unhides into the events of TestClearsByTimeIgnoreOrder. They must not affect which edges
// are stored, even if the router has a wrong idea of the destination's state.
func TestHidesDoNotChangeWhatIsStored(t *testing.T) {
	t.Parallel()
	for seed := range testscale.LowerForShort[int64](60, 4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { runEventsDuringHides(t, seed) })
	}
}

func runEventsDuringHides(t *testing.T, seed int64) {
	rng := rand.New(rand.NewSource(seed))
	s := newByTimeCluster(t, 1+rng.Intn(3))
	s.raiseLevel()
	s.routerState = func(dst graph.Vertex) graph.VertexState {
		if rng.Intn(4) == 0 {
			return []graph.VertexState{graph.VertexActive, graph.VertexHidden}[rng.Intn(2)]
		}
		if s.owner(dst).VertexState(dst).HidesEdges() {
			return graph.VertexHidden
		}
		return graph.VertexActive
	}

	var vertices []graph.Vertex
	for id := range uint64(6) {
		vertices = append(vertices, graph.Vertex{Type: 1, ID: id}, graph.Vertex{Type: 2, ID: id})
	}

	events := s.randomEvents(rng)
	events = slices.Concat(events, events[:rng.Intn(len(events))])
	for range 40 {
		op := []graph.VertexOp{graph.VertexHide, graph.VertexUnhide}[rng.Intn(2)]
		v := vertices[rng.Intn(len(vertices))]
		events = append(events, func() { s.startJob(graph.JobRequest{Op: op, Vertex: v}, rng.Intn(2) == 0) })
	}
	rng.Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })

	for _, apply := range events {
		apply()
		s.randomBackgroundStep(rng)
		if rng.Intn(30) == 0 {
			s.finishJobs()
		}
	}

	s.finishJobs()
	for _, v := range vertices {
		s.states[v] = s.owner(v).VertexState(v)
	}
	s.finishAndVerify()

	for _, v := range vertices {
		s.markVertex(graph.VertexUnhide, v, true)
	}
	s.finishAndVerify()
}
