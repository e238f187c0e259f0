package state_test

import (
	"slices"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv/counter"
)

// setUpAuthorAndNote returns a two-shard cluster, an author in shard 0, a note in shard 1 and the
// author's likes_received counter.
func setUpAuthorAndNote(t *testing.T) (s *testCluster, author, note uint64, ref graph.CounterRef) {
	author, note = graphtest.CrossShardPair()
	return newTestCluster(t, 2), author, note, graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: author}, Metric: 1}
}

// One entry contains a like, a publish and another like. The publish must count only the first
// like, because the second like sends its own delta.
func TestLikePublishLikeInOneEntry(t *testing.T) {
	s, author, note, ref := setUpAuthorAndNote(t)
	liker := graphtest.IDInSlots(1, graphtest.HalfSlot, graph.NumSlots-1, 1)
	publish := graph.Mutation{Op: graph.OpAdd, Type: 4, Src: author, Dst: note, Time: 1}
	s.apply(s.machines[0], true, graphtest.MutateCommand(publish))
	// Deliver the inverse of the publish edge between the two likes.
	s.apply(s.machines[1], true, graphtest.MutateCommand(s.like(graph.OpAdd, liker, note)),
		s.nextDelivery(0, 1, 9).Encode(),
		graphtest.MutateCommand(s.like(graph.OpAdd,
			graphtest.IDInSlots(1, graphtest.HalfSlot, graph.NumSlots-1, 2), note)))
	s.drain()
	if got := s.counterValue(ref); got != 2 {
		t.Errorf("likes_received = %d, want 2", got)
	}
}

// Publishing a note must count the likes that were added blindly, whether they are merge operands
// in the store or still in the current batch.
func TestDerivedCounterIncludesBlindAdds(t *testing.T) {
	s, author, note, ref := setUpAuthorAndNote(t)
	m := s.machines[1]
	for i := range 10 {
		s.apply(m, true, graphtest.MutateCommand(s.like(graph.OpAdd,
			graphtest.IDInSlots(1, graphtest.HalfSlot, graph.NumSlots-1, i+1), note)))
		m.Views().Invalidate() // Clear the cache so that the next add also skips reading the list.
	}
	for i := range 5 {
		s.apply(m, false, graphtest.MutateCommand(s.like(graph.OpAdd,
			graphtest.IDInSlots(1, graphtest.HalfSlot, graph.NumSlots-1, i+11), note)))
	}
	if !m.HasBlindAdds(graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: note}, Type: 1, Dir: graph.In}) {
		t.Fatal("test setup: the batch has no blind adds for the list")
	}
	s.apply(s.machines[0], true,
		graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 4, Src: author, Dst: note, Time: 1}))
	s.apply(m, true, s.nextDelivery(0, 1, 9).Encode())
	s.drain()
	if got := s.counterValue(ref); got != 15 {
		t.Errorf("likes_received = %d, want 15", got)
	}
}

// The state machine rejects client writes to a derived counter. Its deltas can arrive in any order,
// so a cap or an assignment would make the sum wrong.
func TestDerivedCounterRejectsClientWrites(t *testing.T) {
	s, author, note, ref := setUpAuthorAndNote(t)
	s.mutate(s.like(graph.OpAdd, graphtest.IDInSlots(1, graphtest.HalfSlot, graph.NumSlots-1, 1), note), true)
	s.mutate(graph.Mutation{Op: graph.OpAdd, Type: 4, Src: author, Dst: note, Time: 1}, true)
	s.drain()
	incr := graphtest.EditCommand("", graph.CounterEdit{
		Counter: ref, Kind: counter.Add, Value: 5, Bounds: counter.Bounds{HasMax: true, Max: 100}, ExpireAt: 1 << 60,
	})
	res := s.apply(s.machines[0], true, incr, graphtest.EditCommand("", graph.CounterEdit{
		Counter: ref, Kind: counter.Put, Value: 77,
	}), graphtest.EditCommand("", graph.CounterEdit{Counter: ref, Kind: counter.Remove}))
	if slices.ContainsFunc(res, func(r any) bool { return r.([]graph.EditResult)[0] != graph.EditResult{} }) {
		t.Errorf("results = %+v, want all three writes rejected", res)
	}
	if got := s.counterValue(ref); got != 1 {
		t.Errorf("likes_received = %d, want 1", got)
	}
	// Transfer the note to another author. A negative delta may arrive before a positive one.
	other := graphtest.IDInSlots(1, 0, graphtest.HalfSlot-1, 2)
	s.mutate(graph.Mutation{Op: graph.OpDelete, Type: 4, Src: author, Dst: note}, true)
	s.mutate(graph.Mutation{Op: graph.OpAdd, Type: 4, Src: other, Dst: note, Time: 1}, true)
	s.mutate(s.like(graph.OpDelete, graphtest.IDInSlots(1, graphtest.HalfSlot, graph.NumSlots-1, 1), note), true)
	s.drain()
	for _, u := range []uint64{author, other} {
		c := graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: u}, Metric: 1}
		v, err := s.view(graph.ListKey{Vertex: c.Vertex}).Counter(&c)
		graphtest.Must(t, err)
		if v.Exists {
			t.Errorf("counter of user %d exists with value %d, want no counter", u, v.Value)
		}
	}
	s.verify()
}
