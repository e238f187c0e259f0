package state_test

import (
	"context"
	"fmt"
	"math/rand"
	"os"
	"slices"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/graph/internal/state"
)

// jobCluster are shards whose vertices are deleted, hidden and restored.
type jobCluster struct {
	*testCluster
	states map[graph.Vertex]graph.VertexState // what was asked for last
	// uncertain are edges of which the model does not say whether they are there: they were
	// added to or from a vertex while it was being deleted.
	uncertain map[graphtest.EdgeKey]bool
	delivered []sentDelivery
}

func newJobCluster(t *testing.T, numShards int) *jobCluster {
	s := &jobCluster{testCluster: newTestCluster(t, numShards), states: map[graph.Vertex]graph.VertexState{}, uncertain: map[graphtest.EdgeKey]bool{}}
	for _, m := range s.machines {
		s.apply(m, true, codec.EncodeInit(77, graphtest.WithFriends(), numShards))
	}
	return s
}

// expectedList returns what the list l of a model should be.
func (s *jobCluster) expectedList(visible graphtest.Model, l graph.ListKey) []edgelist.Edge {
	if l.Type != graphtest.FriendType {
		return visible.List(l)
	}
	both := graphtest.Model{} // an edge of friends is in the OUT lists of both
	for k, e := range visible {
		if k.Type == graphtest.FriendType {
			both[k] = e
			both[graphtest.EdgeKey{Type: graphtest.FriendType, Src: k.Dst, Dst: k.Src}] = e
		}
	}
	return both.List(l)
}

func (s *jobCluster) owner(v graph.Vertex) *state.Machine {
	s.t.Helper()
	for _, id := range s.ids() {
		if m := s.machines[id]; m.Owns(graph.SlotOf(v)) {
			return m
		}
	}
	s.t.Fatalf("nobody owns %v", v)
	return nil
}

// markVertex marks a vertex.
func (s *jobCluster) markVertex(op graph.VertexOp, v graph.Vertex, commit bool) codec.MarkResult {
	s.t.Helper()
	res := s.apply(s.owner(v), commit, codec.MarkCommand{Op: op, Vertex: v}.Encode())[0].(codec.MarkResult)
	if res.Rejected == nil {
		s.states[v] = res.Job.State
		if res.Job.State == graph.VertexDeleting {
			for k := range s.model {
				if k.Touches(v) {
					delete(s.model, k)
				}
			}
		}
	}
	return res
}

// mutateEdge applies a mutation, and has the model follow what the shard answers.
func (s *jobCluster) mutateEdge(mu graph.Mutation, commit bool) graph.Outcome {
	s.t.Helper()
	def, _ := graphtest.WithFriends().EdgeTypeByID(mu.Type)
	k := graphtest.EdgeKey{Type: mu.Type, Src: mu.Src, Dst: mu.Dst}
	src, dst := k.Ends()
	m := s.owner(def.ForwardList(mu.Src).Vertex)
	got := s.apply(m, commit, graphtest.MutateCommand(mu))[0].(*codec.MutateResult).Outcomes[0]
	_, exists := s.model[k]
	uncertain := s.uncertain[k] || s.states[src] == graph.VertexDeleting || s.states[dst] == graph.VertexDeleting
	marked := s.states[src] != graph.VertexActive || s.states[dst] != graph.VertexActive
	switch {
	case got == graph.RejectedDeleting || got == graph.RejectedHidden:
		if mu.Op != graph.OpAdd || !marked {
			s.t.Fatalf("%+v is refused, %v and %v", mu, s.states[src], s.states[dst])
		}
		return got
	case uncertain:
		if got == graph.Changed {
			s.uncertain[k] = true
		}
		return got
	case mu.Op == graph.OpUpdate && got == graph.Missing && exists:
		if hidden, err := m.IsHidden(def, mu.Src, mu.Dst); !hidden || err != nil {
			s.t.Fatalf("%+v: there is no such edge, %v", mu, err)
		}
		return got
	}
	if want := s.model.Apply(mu); got != want {
		s.t.Fatalf("%+v (there: %v; source %v, destination %v): %v, want %v", mu, exists, s.states[src], s.states[dst], got, want)
	}
	return got
}

// step makes a step of a job of a machine, or tries to end it.
func (s *jobCluster) stepJob(m *state.Machine, n int, edges uint64, commit bool) {
	s.t.Helper()
	v, err := m.Views().Acquire()
	graphtest.Must(s.t, err)
	defer v.Release()
	if len(v.Jobs) == 0 {
		return
	}
	j := v.Jobs[n%len(v.Jobs)]
	if !j.Scanned {
		s.apply(m, commit, codec.JobStep{Vertex: j.Vertex, Job: j.Job, From: j.Cursor, Edges: edges}.Encode())
		return
	}
	if !s.isCaughtUp(m, j.Vertex) {
		return
	}
	cmds := [][]byte{codec.JobEnd{Vertex: j.Vertex, Job: j.Job}.Encode()}
	for k, acked := range s.acked {
		if k[0] == m.Config().ID {
			cmds = append([][]byte{codec.Trim{To: k[1], Pos: acked}.Encode()}, cmds...)
		}
	}
	s.apply(m, commit, cmds...)
	if m.VertexState(j.Vertex) == graph.VertexActive {
		s.states[j.Vertex] = graph.VertexActive
	} else {
		s.states[j.Vertex] = m.VertexState(j.Vertex)
	}
}

// isCaughtUp reports whether a machine has applied all that others have for a vertex of it, and
// knows of all splits.
func (s *jobCluster) isCaughtUp(m *state.Machine, v graph.Vertex) bool {
	for id, other := range s.machines {
		if id == m.Config().ID {
			continue
		}
		res := s.apply(other, false, codec.EncodeStreamEnd(graph.SlotOf(v)))[0].(codec.DeliverResult)
		if res.Owners.OfSlot(graph.SlotOf(v)).Shard != m.Config().ID || res.Cursor > m.Stream(id).Cursor || m.Applied().Owners.OlderThan(res.Owners) {
			return false
		}
	}
	return true
}

// finishJobs has all jobs end.
func (s *jobCluster) finishJobs() {
	s.t.Helper()
	for round := 0; ; round++ {
		s.drain()
		remaining := 0
		for _, id := range s.ids() {
			m := s.machines[id]
			for n := range len(m.Applied().Jobs) {
				s.stepJob(m, n, 3, true)
			}
			remaining += len(m.Applied().Jobs)
		}
		if remaining == 0 {
			break
		}
		if round > 500 {
			s.t.Fatalf("%d jobs do not end", remaining)
		}
	}
	s.drain()
}

// visibleEdges are the edges of the model that are to be seen.
func (s *jobCluster) visibleEdges() graphtest.Model {
	out := graphtest.Model{}
	for k, e := range s.model {
		src, dst := k.Ends()
		if !s.states[src].HidesEdges() && !s.states[dst].HidesEdges() {
			out[k] = e
		}
	}
	return out
}

// finishAndVerify compares all lists and derived counters with the model, after all jobs have ended.
func (s *jobCluster) finishAndVerify() {
	s.t.Helper()
	s.finishJobs()
	for k := range s.uncertain { // the shards know
		def, _ := graphtest.WithFriends().EdgeTypeByID(k.Type)
		l := def.ForwardList(k.Src)
		delete(s.model, k)
		for _, l := range []graph.ListKey{l, l.WithDir(graph.HiddenOut)} {
			list, err := s.view(l).List(l)
			graphtest.Must(s.t, err)
			if e, ok, err := list.Get(k.Dst); ok && err == nil {
				if l.Dir == graph.HiddenOut {
					e.Props = slices.Clone(e.Props[1:])
				}
				s.model[k] = edgelist.Edge{Time: e.Time, Props: e.Props}
			}
		}
	}
	clear(s.uncertain)
	for _, id := range s.ids() {
		s.restart(id)
	}
	r, err := check.Offline(context.Background(), s.store, nil)
	graphtest.Must(s.t, err)
	if r.Faults > 0 || r.Skipped > 0 || r.Edges != 2*uint64(len(s.model)) {
		s.t.Fatalf("check: %+v, the model has %d edges", r, len(s.model))
	}
	visible := s.visibleEdges()
	for _, et := range []graph.EdgeType{1, 2, 3, 4, graphtest.FriendType} {
		def, _ := graphtest.WithFriends().EdgeTypeByID(et)
		for id := uint64(1); id <= 30; id++ {
			for _, l := range []graph.ListKey{def.ForwardList(id), def.InverseList(id)} {
				list, err := s.view(l).List(l)
				graphtest.Must(s.t, err)
				var got []edgelist.Edge
				for it := list.Iter(edgelist.Query{Order: edgelist.ByTime}); it.Next(); {
					got = append(got, it.Edge())
				}
				if want := s.expectedList(visible, l); !graphtest.SameEdges(got, want) {
					s.t.Errorf("list %v: %+v, want %+v", l, got, want)
				}
			}
		}
	}
	for user := uint64(1); user <= 30; user++ {
		if got, want := s.counterValue(graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: user}, Metric: 1}), visible.Received(user, 1); got != want {
			s.t.Errorf("likes_received of user %d: %d, the sum is %d", user, got, want)
		}
	}
}

// Vertices are deleted, hidden and restored at random, over and over, while edges come and
// go, shards are split and start again, and deliveries are delayed, repeated and out of
// order between streams. In the end each edge is to be seen where neither end is hidden,
// as it was, at both ends, and sums are right.
func TestRandomJobsMatchModel(t *testing.T) {
	seeds := int64(150)
	if graphtest.RaceEnabled {
		seeds = 20
	}
	if os.Getenv("LIANA_LONG") != "" {
		seeds = 3000
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { runRandomJobs(t, seed) })
	}
}

func runRandomJobs(t *testing.T, seed int64) {
	rng := rand.New(rand.NewSource(seed))
	s := newJobCluster(t, 1+rng.Intn(3))
	s.smallPages = seed%2 == 0
	for _, m := range s.machines {
		s.configurePages(m)
	}
	for range 400 {
		s.randomStep(rng)
	}
	s.finishAndVerify()
}

// sentDelivery is a delivery that may come again.
type sentDelivery struct {
	to uint32
	d  *codec.Delivery
}

func (s *jobCluster) randomMachine(rng *rand.Rand) *state.Machine {
	ids := s.ids()
	return s.machines[ids[rng.Intn(len(ids))]]
}

// randomStep does something at random.
func (s *jobCluster) randomStep(rng *rand.Rand) {
	switch n := rng.Intn(24); {
	case n < 9:
		mu := graphtest.RandomMutation(rng, []graph.EdgeType{1, 1, 2, 3, 4, graphtest.FriendType})
		if mu.Type == graphtest.FriendType {
			if mu.Src == mu.Dst {
				return
			}
			mu.Src, mu.Dst = min(mu.Src, mu.Dst), max(mu.Src, mu.Dst)
		}
		s.mutateEdge(mu, rng.Intn(2) == 0)
	case n < 15:
		from, to := s.randomMachine(rng).Config().ID, s.randomMachine(rng).Config().ID
		if d := s.nextDelivery(from, to, 1+rng.Intn(3)); d != nil && from != to {
			s.deliver(to, d, rng.Intn(2) == 0)
			s.delivered = append(s.delivered, sentDelivery{to, d})
		}
	case n == 15 && len(s.delivered) > 0:
		o := s.delivered[rng.Intn(len(s.delivered))]
		s.deliver(o.to, o.d, false)
	case n < 20:
		s.stepJob(s.randomMachine(rng), rng.Intn(3), uint64(1+rng.Intn(4)), rng.Intn(2) == 0)
	case n == 20:
		v := graph.Vertex{Type: 1, ID: uint64(1 + rng.Intn(6))}
		if rng.Intn(2) == 0 {
			v.Type = 2
		}
		op := graph.VertexOp(2 + rng.Intn(2))
		if rng.Intn(4) == 0 {
			op = graph.VertexDelete
		}
		s.markVertex(op, v, rng.Intn(2) == 0)
	case n == 21 && rng.Intn(3) == 0:
		s.restart(s.randomMachine(rng).Config().ID)
	case n == 22 && rng.Intn(3) == 0 && len(s.machines) < 6:
		m := s.randomMachine(rng)
		if m.Applied().Descriptor.First < m.Applied().Descriptor.Last {
			at := max(m.Applied().Descriptor.First+1, min(m.Applied().Descriptor.Last, graph.SlotOf(graph.Vertex{Type: graph.VertexType(1 + rng.Intn(2)), ID: uint64(1 + rng.Intn(6))})))
			s.apply(m, false, codec.Split{Child: uint32(len(s.machines)), At: at}.Encode())
		}
	case n == 23 && rng.Intn(20) == 0:
		s.finishAndVerify()
	}
}

// countEdges is the length of a list.
func (s *testCluster) countEdges(l graph.ListKey) uint64 {
	s.t.Helper()
	list, err := s.view(l).List(l)
	graphtest.Must(s.t, err)
	return list.Count()
}

// finishScan has the one job of a machine pass all lists.
func (s *jobCluster) finishScan(id uint32) {
	s.t.Helper()
	m := s.machines[id]
	for range 100 {
		v, err := m.Views().Acquire()
		graphtest.Must(s.t, err)
		scanning := len(v.Jobs) > 0 && !v.Jobs[0].Scanned
		v.Release()
		if !scanning {
			return
		}
		s.stepJob(m, 0, 5, true)
	}
	s.t.Fatal("a job does not end")
}

// RULES 28, C1: an edge comes when its destination is marked and all its lists were
// passed. It is undone at both ends.
func TestEdgeArrivingAfterDeletionScanIsRemoved(t *testing.T) {
	s := newJobCluster(t, 2)
	x, n := graphtest.DistantPair()
	s.mutateEdge(s.like(graph.OpAdd, x+1000, n), true)
	note := graph.Vertex{Type: 2, ID: n}
	s.drain()
	s.markVertex(graph.VertexDelete, note, true)
	s.finishScan(1)
	add := s.like(graph.OpAdd, x, n)
	if got := s.mutateEdge(add, true); got != graph.Changed {
		t.Fatalf("the shard of the source answers %v", got)
	}
	s.drainStream(0, 1)
	if l := (graph.ListKey{Vertex: note, Type: add.Type, Dir: graph.In}); s.countEdges(l) == 0 {
		t.Error("the inverse was dropped: its delete would find nothing")
	}
	s.finishJobs()
	if s.states[note] != graph.VertexActive || len(outboxRowsTo(s.machines[0], t, 1)) > 0 {
		t.Errorf("the job has not ended: %v", s.states[note])
	}
	if s.countEdges(graph.ListKey{Vertex: note, Type: add.Type, Dir: graph.In}) != 0 || s.countEdges(graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: x}, Type: add.Type, Dir: graph.Out}) != 0 {
		t.Error("the edge is there")
	}
	s.mutateEdge(add, true) // a fresh vertex
	s.drain()
	if s.countEdges(graph.ListKey{Vertex: note, Type: add.Type, Dir: graph.In}) != 1 {
		t.Error("the note cannot be liked again")
	}
	s.finishAndVerify()
}

// outboxRowsTo are the rows past what the receiver has.
func outboxRowsTo(m *state.Machine, t *testing.T, to uint32) [][]byte {
	t.Helper()
	v, err := m.Views().Acquire()
	graphtest.Must(t, err)
	defer v.Release()
	rows, _, err := v.OutboxRows(to, m.Stream(to).Last, 1<<62, outbox.MaxDeliveryBytes)
	graphtest.Must(t, err)
	return rows
}

// RULES 29, C1: while a note is deleted, its edges are deleted and added again by their
// source. Each record of the stream finds the inverse as it expects it.
func TestSourceChangesEdgeDuringDeletion(t *testing.T) {
	s := newJobCluster(t, 2)
	x, n := graphtest.DistantPair()
	note := graph.Vertex{Type: 2, ID: n}
	s.mutateEdge(s.like(graph.OpAdd, x, n), true)
	s.drain()
	s.markVertex(graph.VertexDelete, note, true)
	for _, op := range []graph.Op{graph.OpDelete, graph.OpAdd, graph.OpDelete, graph.OpAdd} {
		s.mutateEdge(s.like(op, x, n), true)
	}
	s.finishScan(1)
	s.drainStream(1, 0)
	s.mutateEdge(s.like(graph.OpAdd, x, n), true)
	s.finishJobs()
	if s.countEdges(graph.ListKey{Vertex: note, Type: 1, Dir: graph.In}) != 0 || s.countEdges(graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: x}, Type: 1, Dir: graph.Out}) != 0 {
		t.Error("the edge is there")
	}
	s.finishAndVerify()
}

// RULES 30, C2: what is removed while it is hidden stays removed; an edge of two hidden
// ends is hidden until both are restored; one that comes behind the job is hidden.
func TestHideAndRestoreEdges(t *testing.T) {
	s := newJobCluster(t, 2)
	x, n := graphtest.DistantPair()
	user, note := graph.Vertex{Type: 1, ID: x}, graph.Vertex{Type: 2, ID: n}
	expectEdges := func(want uint64, when string) {
		t.Helper()
		s.finishJobs()
		if out, in := s.countEdges(graph.ListKey{Vertex: user, Type: 1, Dir: graph.Out}), s.countEdges(graph.ListKey{Vertex: note, Type: 1, Dir: graph.In}); out != want || in != want {
			t.Errorf("%s: %d edges at the source, %d at the note, want %d", when, out, in, want)
		}
	}
	add := s.like(graph.OpAdd, x, n)
	s.mutateEdge(add, true)
	s.markVertex(graph.VertexHide, note, true)
	expectEdges(0, "the note is hidden")
	if got := s.mutateEdge(add, true); got != graph.Unchanged {
		t.Errorf("adding a hidden edge: %v", got)
	}
	if got := s.mutateEdge(s.like(graph.OpDelete, x, n), true); got != graph.Changed {
		t.Errorf("deleting a hidden edge: %v", got)
	}
	s.markVertex(graph.VertexRestore, note, true)
	expectEdges(0, "it was removed while it was hidden")

	s.mutateEdge(add, true)
	s.markVertex(graph.VertexHide, user, true)
	s.markVertex(graph.VertexHide, note, true)
	expectEdges(0, "both are hidden")
	s.markVertex(graph.VertexRestore, user, true)
	expectEdges(0, "the note is hidden still")
	s.markVertex(graph.VertexRestore, note, true)
	expectEdges(1, "both are restored")

	s.mutateEdge(s.like(graph.OpDelete, x, n), true)
	s.markVertex(graph.VertexHide, note, true)
	expectEdges(0, "nothing is there")
	if got := s.mutateEdge(add, true); got != graph.Changed {
		t.Errorf("adding behind the job, at another shard: %v", got)
	}
	expectEdges(0, "it came behind the job")
	s.markVertex(graph.VertexRestore, note, true)
	expectEdges(1, "it comes back")
	s.finishAndVerify()
}

// RULES 31, C3: an ask that was sent for the vertex as it was comes late. The job does not
// end before it has come, so it cannot delete an edge of the vertex made anew.
func TestJobWaitsForDelayedDeleteRequest(t *testing.T) {
	s := newJobCluster(t, 2)
	x, n := graphtest.DistantPair()
	note := graph.Vertex{Type: 2, ID: n}
	s.mutateEdge(s.like(graph.OpAdd, x, n), true)
	s.drain()
	s.markVertex(graph.VertexDelete, note, true)
	s.finishScan(1)
	late := s.nextDelivery(1, 0, 100)
	if late == nil {
		t.Fatal("nothing is asked")
	}
	s.mutateEdge(s.like(graph.OpDelete, x, n), true)
	s.drainStream(0, 1)
	if got := s.countEdges(graph.ListKey{Vertex: note, Type: 1, Dir: graph.In}); got != 0 {
		t.Fatalf("%d edges", got)
	}
	s.stepJob(s.machines[1], 0, 1, true)
	if s.machines[1].VertexState(note) != graph.VertexDeleting {
		t.Fatal("the job has ended while an ask is on its way")
	}
	s.finishJobs()
	s.mutateEdge(s.like(graph.OpAdd, x, n), true)
	s.deliver(0, late, false)
	s.finishAndVerify()
	if got := s.countEdges(graph.ListKey{Vertex: note, Type: 1, Dir: graph.In}); got != 1 {
		t.Errorf("%d edges of the note made anew, want 1", got)
	}
}

// RULES 27, C4: the author of a note with 100 likes is deleted. Its derived counter follows
// the facts to 0, and is neither wiped nor negative.
func TestDerivedCounterOfDeletedAuthor(t *testing.T) {
	s := newJobCluster(t, 2)
	u, n := graphtest.DistantPair()
	author, ref := graph.Vertex{Type: 1, ID: u}, graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: u}, Metric: 1}
	s.mutateEdge(graph.Mutation{Op: graph.OpAdd, Type: 4, Src: u, Dst: n, Time: 1}, true)
	for i := uint64(1); i <= 100; i++ {
		s.mutateEdge(s.like(graph.OpAdd, 2000+i, n), true)
	}
	s.drain()
	if got := s.counterValue(ref); got != 100 {
		t.Fatalf("%d likes", got)
	}
	s.markVertex(graph.VertexDelete, author, true)
	if got := s.counterValue(ref); got != 100 {
		t.Errorf("%d likes once the author is marked: the job has changed the counter itself", got)
	}
	s.finishJobs()
	if got := s.counterValue(ref); got != 0 {
		t.Errorf("%d likes of a deleted author", got)
	}
	s.mutateEdge(graph.Mutation{Op: graph.OpAdd, Type: 4, Src: u, Dst: n, Time: 1}, true)
	s.drain()
	if got := s.counterValue(ref); got != 100 {
		t.Errorf("%d likes of an author made anew", got)
	}
	s.finishAndVerify()
}

// A deletion removes the counters that can be written. A vertex is refused other
// operations, and edges of its own, while it is being deleted.
func TestDeletionRemovesCountersAndRejectsWrites(t *testing.T) {
	s := newJobCluster(t, 1)
	note := graph.Vertex{Type: 2, ID: 7}
	inc := codec.Increments{Items: []graph.Increment{{Counter: graph.CounterRef{Vertex: note, Metric: 1}, Delta: 7}}, Ordinals: []uint32{0}}
	m := s.machines[0]
	s.apply(m, true, inc.Encode())
	s.markVertex(graph.VertexDelete, note, true)
	s.apply(m, true, inc.Encode())
	for _, op := range []graph.VertexOp{graph.VertexHide, graph.VertexRestore} {
		if res := s.markVertex(op, note, true); res.Rejected == nil {
			t.Errorf("operation %d is not refused", op)
		}
	}
	if got := s.mutateEdge(s.like(graph.OpAdd, 1, 7), true); got != graph.RejectedDeleting {
		t.Errorf("an edge to it: %v", got)
	}
	s.markVertex(graph.VertexDelete, graph.Vertex{Type: 1, ID: 3}, true)
	if got := s.mutateEdge(s.like(graph.OpAdd, 3, 9), true); got != graph.RejectedDeleting {
		t.Errorf("an edge from it: %v", got)
	}
	s.finishJobs()
	if got := s.counterValue(graph.CounterRef{Vertex: note, Metric: 1}); got != 0 {
		t.Errorf("the counter is %d", got)
	}
	s.finishAndVerify()
}

// RULES 30, C2: an edge is hidden for its destination while the job of its source, which
// has passed the hidden ones already, has not come to it. It stays hidden for the source.
func TestEdgeHiddenByBothEndpointsConcurrently(t *testing.T) {
	s := newJobCluster(t, 2)
	x, n := graphtest.DistantPair()
	first := graphtest.IDInSlots(2, 0, graphtest.HalfSlot-1, 1)
	for i := 2; n <= first; i++ { // behind it in the list
		n = graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, i)
	}
	user, note := graph.Vertex{Type: 1, ID: x}, graph.Vertex{Type: 2, ID: n}
	s.mutateEdge(s.like(graph.OpAdd, x, first), true)
	s.mutateEdge(s.like(graph.OpAdd, x, n), true)
	s.drain()
	s.markVertex(graph.VertexHide, user, true)
	s.stepJob(s.machines[0], 0, 1, true)
	s.markVertex(graph.VertexHide, note, true)
	s.finishScan(1)
	s.drainStream(1, 0)
	if got := s.countEdges(graph.ListKey{Vertex: user, Type: 1, Dir: graph.HiddenOut}); got != 2 {
		t.Fatalf("%d hidden edges: not the schedule that is meant", got)
	}
	s.finishJobs()
	s.markVertex(graph.VertexRestore, note, true)
	s.finishJobs()
	if got := s.countEdges(graph.ListKey{Vertex: user, Type: 1, Dir: graph.Out}); got != 0 {
		t.Errorf("%d edges of a hidden user are to be seen", got)
	}
	s.markVertex(graph.VertexRestore, user, true)
	s.finishAndVerify()
	if got := s.countEdges(graph.ListKey{Vertex: user, Type: 1, Dir: graph.Out}); got != 2 {
		t.Errorf("%d edges came back, want 2", got)
	}
}

// C3: a step does nothing at another place than its own, nor for another job.
func TestJobStepsAreIdempotent(t *testing.T) {
	s := newJobCluster(t, 1)
	for u := uint64(1); u <= 9; u++ {
		s.mutateEdge(s.like(graph.OpAdd, u, 7), true)
	}
	note, m := graph.Vertex{Type: 2, ID: 7}, s.machines[0]
	s.markVertex(graph.VertexHide, note, true)
	mk := m.Marks()[note]
	step := codec.JobStep{Vertex: note, Job: mk.Job, From: mk.Cursor, Edges: 2}
	other := step
	other.Job++
	for range 3 {
		s.apply(m, true, step.Encode(), other.Encode())
	}
	if got := m.Marks()[note]; got.Done != 2 || got.Cursor.Peer != 2 {
		t.Errorf("after a step of two edges, made three times: %+v", got)
	}
	isolated := graph.Vertex{Type: 2, ID: 8}
	s.markVertex(graph.VertexHide, isolated, true)
	end := codec.JobEnd{Vertex: isolated, Job: m.Marks()[isolated].Job}
	for m.VertexState(isolated) != graph.VertexHidden {
		s.stepJob(m, 0, 9, true)
		s.stepJob(m, 1, 9, true)
	}
	s.apply(m, true, end.Encode())
	if got := m.VertexState(isolated); got != graph.VertexHidden {
		t.Errorf("after its job was ended twice, a hidden vertex without edges is %v", got)
	}
	s.finishAndVerify()
}

// An edge is hidden for its destination while the job that deletes its source, which has
// passed the hidden ones already, has not come to it.
func TestEdgeHiddenDuringSourceDeletion(t *testing.T) {
	s := newJobCluster(t, 2)
	x, n := graphtest.DistantPair()
	first := graphtest.IDInSlots(2, 0, graphtest.HalfSlot-1, 1)
	for i := 2; n <= first; i++ {
		n = graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, i)
	}
	user, note := graph.Vertex{Type: 1, ID: x}, graph.Vertex{Type: 2, ID: n}
	s.mutateEdge(s.like(graph.OpAdd, x, first), true)
	s.mutateEdge(s.like(graph.OpAdd, x, n), true)
	s.drain()
	s.markVertex(graph.VertexDelete, user, true)
	s.stepJob(s.machines[0], 0, 1, true)
	s.markVertex(graph.VertexHide, note, true)
	s.finishScan(1)
	s.drainStream(1, 0)
	s.finishAndVerify()
}

// Both ends are hidden at once, and the destination is restored before it hears of the first.
func TestEdgeHiddenByBothEndpointsIsRestored(t *testing.T) {
	s := newJobCluster(t, 2)
	x, n := graphtest.DistantPair()
	user, note := graph.Vertex{Type: 1, ID: x}, graph.Vertex{Type: 2, ID: n}
	s.mutateEdge(s.like(graph.OpAdd, x, n), true)
	s.drain()
	s.markVertex(graph.VertexHide, note, true)
	s.finishScan(1)
	s.markVertex(graph.VertexHide, user, true)
	s.finishScan(0)
	s.drainStream(1, 0)
	s.markVertex(graph.VertexRestore, note, true)
	s.finishScan(1)
	s.drainStream(0, 1)
	s.finishJobs()
	s.markVertex(graph.VertexRestore, user, true)
	s.finishAndVerify()
}
