package state_test

import (
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
)

// setUpAuthorAndNote is two shards, an author in the first and a note in the second.
func setUpAuthorAndNote(t *testing.T) (s *testCluster, author, note uint64, ref graph.CounterRef) {
	author, note = graphtest.DistantPair()
	return newTestCluster(t, 2), author, note, graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: author}, Metric: 1}
}

// RULES 26a: one group holds like, publish, like. The sum that is sent for the publication
// is of the likes before it, and the second like adds its own.
func TestLikePublishLikeInOneEntry(t *testing.T) {
	s, author, note, ref := setUpAuthorAndNote(t)
	liker := graphtest.IDInSlots(1, graphtest.HalfSlot, graph.NumSlots-1, 1)
	publish := graph.Mutation{Op: graph.OpAdd, Type: 4, Src: author, Dst: note, Time: 1}
	s.apply(s.machines[0], true, graphtest.MutateCommand(publish))
	// The publication comes by its stream, in the entry of the likes.
	s.apply(s.machines[1], true, graphtest.MutateCommand(s.like(graph.OpAdd, liker, note)), s.nextDelivery(0, 1, 9).Encode(),
		graphtest.MutateCommand(s.like(graph.OpAdd, graphtest.IDInSlots(1, graphtest.HalfSlot, graph.NumSlots-1, 2), note)))
	s.drain()
	if got := s.counterValue(ref); got != 2 {
		t.Errorf("likes_received is %d, want 2", got)
	}
}

// RULES 26b: likes lie in the store as operands of a list that was never read, and others
// in the group itself; the publication sums all of them.
func TestDerivedCounterIncludesBlindAdds(t *testing.T) {
	s, author, note, ref := setUpAuthorAndNote(t)
	m := s.machines[1]
	for i := range 10 {
		s.apply(m, true, graphtest.MutateCommand(s.like(graph.OpAdd, graphtest.IDInSlots(1, graphtest.HalfSlot, graph.NumSlots-1, i+1), note)))
		m.Views().Invalidate() // so that the next one is blind again
	}
	for i := range 5 {
		s.apply(m, false, graphtest.MutateCommand(s.like(graph.OpAdd, graphtest.IDInSlots(1, graphtest.HalfSlot, graph.NumSlots-1, i+11), note)))
	}
	if !m.HasBlindAdds(graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: note}, Type: 1, Dir: graph.In}) {
		t.Fatal("the list has been read: the test is of no use")
	}
	s.apply(s.machines[0], true, graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 4, Src: author, Dst: note, Time: 1}))
	s.apply(m, true, s.nextDelivery(0, 1, 9).Encode())
	s.drain()
	if got := s.counterValue(ref); got != 15 {
		t.Errorf("likes_received is %d, want 15", got)
	}
}

// RULES 26c: no client's increment, caps or assignment comes between a derived metric and
// its deltas, neither at the door nor in the log; they may come in any order.
func TestDerivedCounterRejectsClientWrites(t *testing.T) {
	s, author, note, ref := setUpAuthorAndNote(t)
	s.mutate(s.like(graph.OpAdd, graphtest.IDInSlots(1, graphtest.HalfSlot, graph.NumSlots-1, 1), note), true)
	s.mutate(graph.Mutation{Op: graph.OpAdd, Type: 4, Src: author, Dst: note, Time: 1}, true)
	s.drain()
	incr := codec.Increments{Items: []graph.Increment{{Counter: ref, Delta: 5, HasMax: true, Max: 100, ExpireAt: 1 << 60}}, Ordinals: []uint32{0}}
	res := s.apply(s.machines[0], true, incr.Encode(), codec.EncodeSetCounter(&ref, 77, 0), codec.EncodeRemoveCounter(&ref))
	if res[0].(*codec.IncrementResult).Items[0].Outcome != 0 || res[1].(codec.SetResult).Outcome != 0 || !res[2].(codec.RemoveResult).Rejected {
		t.Errorf("a shard has taken %+v", res)
	}
	if got := s.counterValue(ref); got != 1 {
		t.Errorf("likes_received is %d, want 1", got)
	}
	// A transfer: the loss may come before the gain.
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
			t.Errorf("the counter of user %d is there, at %d", u, v.Value)
		}
	}
	s.verify()
}
