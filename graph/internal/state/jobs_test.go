package state_test

import (
	"context"
	"fmt"
	"math/rand"
	"slices"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// jobCluster extends testCluster with a model of the jobs that delete, hide, unhide and clear vertices.
type jobCluster struct {
	*testCluster
	states map[graph.Vertex]graph.VertexState // last known state of each vertex
	// uncertain holds edges that changed while an endpoint was being deleted or cleared. The model
	// cannot predict whether they exist.
	uncertain map[graphtest.EdgeKey]bool
	delivered []sentDelivery
	// routerState, if non-nil, returns the DstState for the writes of randomEvents.
	routerState func(dst graph.Vertex) graph.VertexState
}

func newJobCluster(t *testing.T, numShards int) *jobCluster {
	s := &jobCluster{
		testCluster: newTestCluster(t, numShards), states: map[graph.Vertex]graph.VertexState{},
		uncertain: map[graphtest.EdgeKey]bool{},
	}
	for _, id := range s.ids() {
		s.apply(s.machines[id], true, codec.EncodeInit(graphtest.WithFriends(), numShards))
	}
	return s
}

// expectedList returns the edges that list l should contain, given the visible edges.
func (jc *jobCluster) expectedList(visible graphtest.Model, l graph.ListKey) []edgelist.Edge {
	if l.Type != graphtest.FriendType {
		return visible.List(l)
	}
	both := graphtest.Model{} // A symmetric edge is in the outgoing lists of both endpoints.
	for k, e := range visible {
		if k.Type == graphtest.FriendType {
			both[k] = e
			both[graphtest.EdgeKey{Type: graphtest.FriendType, Src: k.Dst, Dst: k.Src}] = e
		}
	}
	return both.List(l)
}

func (jc *jobCluster) owner(v graph.Vertex) *state.Machine {
	jc.t.Helper()
	for _, id := range jc.ids() {
		if m := jc.machines[id]; m.Owns(graph.SlotOf(v)) {
			return m
		}
	}
	jc.t.Fatalf("no shard owns %v", v)
	return nil
}

// markVertex starts a job on v and updates the model if the shard accepts it.
func (jc *jobCluster) markVertex(op graph.VertexOp, v graph.Vertex, commit bool) codec.MarkResult {
	jc.t.Helper()
	res := jc.startJob(graph.JobRequest{Op: op, Vertex: v}, commit)
	if res.Rejected == nil {
		jc.recordMark(v, res)
	}
	return res
}

// recordMark adds a job that has started to the model.
func (jc *jobCluster) recordMark(v graph.Vertex, res codec.MarkResult) {
	jc.states[v] = res.Job.State
	if res.Job.State == graph.VertexDeleting {
		for k := range jc.model {
			if k.Touches(v) {
				delete(jc.model, k)
			}
		}
	}
}

// mutateEdge applies a mutation, checks its outcome and updates the model.
func (jc *jobCluster) mutateEdge(mu graph.Mutation, commit bool) graph.Outcome {
	jc.t.Helper()
	def := graphtest.EdgeDef(mu.Type)
	k := graphtest.EdgeKey{Type: mu.Type, Src: mu.Src, Dst: mu.Dst}
	src, dst := k.Ends()
	m := jc.owner(def.ForwardList(mu.Src).Vertex)
	jc.expireInModel()
	got := jc.apply(m, commit, graphtest.MutateCommand(mu))[0].([]codec.MutationEffect)[0].Outcome
	_, exists := jc.model[k]
	uncertain := jc.uncertain[k] || jc.states[src] == graph.VertexDeleting || jc.states[dst] == graph.VertexDeleting ||
		jc.isBeingCleared(k)
	marked := jc.states[src] != graph.VertexActive || jc.states[dst] != graph.VertexActive
	switch {
	case got == graph.RejectedDeleting || got == graph.RejectedHidden:
		if mu.Op != graph.OpAdd || !marked {
			jc.t.Fatalf("%+v was rejected unexpectedly (source %v, destination %v)", mu, jc.states[src], jc.states[dst])
		}
		return got
	case uncertain:
		if got == graph.Changed {
			jc.uncertain[k] = true
		}
		return got
	case mu.Op == graph.OpUpdate && got == graph.Missing && exists:
		if hidden, err := m.IsHidden(def, mu.Src, mu.Dst); !hidden || err != nil {
			jc.t.Fatalf("%+v: edge is reported missing but is not hidden (error: %v)", mu, err)
		}
		return got
	}
	if want := jc.model.Apply(mu); got != want {
		jc.t.Fatalf("%+v (exists %v, source %v, destination %v): outcome = %v, want %v",
			mu, exists, jc.states[src], jc.states[dst], got, want)
	}
	return got
}

// stepJob advances the nth job of m by one step. If the job has finished its scan, stepJob tries to
// end it.
func (jc *jobCluster) stepJob(m *state.Machine, n int, edges uint64, commit bool) {
	jc.t.Helper()
	v, err := m.Views().Acquire()
	graphtest.Must(jc.t, err)
	defer v.Release()
	if len(v.Jobs) == 0 {
		return
	}
	j := v.Jobs[n%len(v.Jobs)]
	if !j.Scanned {
		step := graphtest.JobStep(jc.t, m, j, int(edges))
		jc.apply(m, commit, codec.EncodeJobSteps(step))
		return
	}
	if !jc.isCaughtUp(m, j.Vertex) {
		return
	}
	cmds := [][]byte{codec.EncodeJobEnds(codec.JobEnd{Vertex: j.Vertex, Job: j.Job})}
	for k, acked := range jc.acked {
		if k[0] == m.Config().ID {
			cmds = append([][]byte{trimCommand(k[1], acked)}, cmds...)
		}
	}
	jc.apply(m, commit, cmds...)
	if m.VertexState(j.Vertex) == graph.VertexActive {
		jc.states[j.Vertex] = graph.VertexActive
	} else {
		jc.states[j.Vertex] = m.VertexState(j.Vertex)
	}
}

// isCaughtUp reports whether m knows of all splits and has applied all records that other shards
// have queued for v.
func (jc *jobCluster) isCaughtUp(m *state.Machine, v graph.Vertex) bool {
	for id, other := range jc.machines {
		if id == m.Config().ID {
			continue
		}
		res := jc.apply(other, false, codec.EncodeStreamEnd(graph.SlotOf(v)))[0].(codec.DeliverResult)
		if res.Owners.OfSlot(graph.SlotOf(v)).Shard != m.Config().ID || res.Cursor > m.Stream(id).Cursor ||
			m.Applied().Owners.OlderThan(res.Owners) {
			return false
		}
	}
	return true
}

// finishJobs runs all jobs to completion.
func (jc *jobCluster) finishJobs() {
	jc.t.Helper()
	for round := 0; ; round++ {
		jc.drain()
		remaining := 0
		for _, id := range jc.ids() {
			m := jc.machines[id]
			for n := range len(m.Applied().Jobs) {
				jc.stepJob(m, n, 3, true)
			}
			remaining += len(m.Applied().Jobs)
		}
		if remaining == 0 {
			break
		}
		if round > 500 {
			jc.t.Fatalf("%d jobs did not finish", remaining)
		}
	}
	jc.drain()
}

// visibleEdges returns the model's edges that have no hidden endpoint.
func (jc *jobCluster) visibleEdges() graphtest.Model {
	out := graphtest.Model{}
	for k, e := range jc.model {
		src, dst := k.Ends()
		if !jc.states[src].HidesEdges() && !jc.states[dst].HidesEdges() {
			out[k] = e
		}
	}
	return out
}

// finishAndVerify finishes all jobs and compares all lists and derived counters with the model.
func (jc *jobCluster) finishAndVerify() {
	jc.t.Helper()
	jc.sweep()
	jc.expireInModel()
	jc.finishJobs()
	for k := range jc.uncertain { // Copy the actual state of these edges into the model.
		def := graphtest.EdgeDef(k.Type)
		l := def.ForwardList(k.Src)
		delete(jc.model, k)
		for _, l := range []graph.ListKey{l, l.WithDir(graph.HiddenOut)} {
			list, err := jc.view(l).List(l)
			graphtest.Must(jc.t, err)
			if e, ok, err := list.Get(k.Dst); ok && err == nil {
				jc.model[k] = edgelist.Edge{Time: e.Time, Props: slices.Clone(codec.DecodeEdge(l.Dir, e).Props)}
			}
		}
	}
	clear(jc.uncertain)
	for _, id := range jc.ids() {
		jc.restart(id)
	}
	r, err := check.Offline(context.Background(), jc.store, nil)
	graphtest.Must(jc.t, err)
	if r.Faults > 0 || r.Skipped > 0 || r.Edges != 2*uint64(len(jc.model)) {
		jc.t.Fatalf("offline check = %+v, want a clean report with %d edges in each direction", r, len(jc.model))
	}
	visible := jc.visibleEdges()
	for _, et := range []graph.EdgeType{1, 2, 3, 4, graphtest.FriendType} {
		def := graphtest.EdgeDef(et)
		for id := range uint64(31) {
			for _, l := range []graph.ListKey{def.ForwardList(id), def.InverseList(id)} {
				list, err := jc.view(l).List(l)
				graphtest.Must(jc.t, err)
				var got []edgelist.Edge
				for it := list.Iter(edgelist.Query{Order: edgelist.ByTime}); it.Next(); {
					got = append(got, it.Edge())
				}
				if want := jc.expectedList(visible, l); !graphtest.SameEdges(got, want) {
					jc.t.Errorf("list %v = %+v, want %+v", l, got, want)
				}
			}
		}
	}
	for user := uint64(1); user <= 30; user++ {
		if got, want := jc.counterValue(graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: user}, Metric: 1}),
			visible.Received(user, 1); got != want {
			jc.t.Errorf("likes_received of user %d = %d, want %d", user, got, want)
		}
	}
}

// This test deletes, hides, unhides and clears random vertices during writes, expiries, splits and restarts.
// Deliveries are delayed, duplicated and reordered across streams. At the end, every edge without a
// hidden endpoint must be intact in both of its lists, and derived counters must match the model.
func TestRandomJobsMatchModel(t *testing.T) {
	t.Parallel()
	seeds := testscale.LowerForShort[int64](60, 2)
	if testscale.Long() {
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
	s.workLimit = int(seed%3) * 3 // Deliveries, job steps and sweeps often stop early.
	for _, m := range s.machines {
		s.configurePages(m)
	}
	for range 400 {
		s.randomStep(rng)
	}
	s.finishAndVerify()
}

// sentDelivery records a delivery so that a test can send it again.
type sentDelivery struct {
	to uint32
	d  *codec.Delivery
}

func (jc *jobCluster) randomMachine(rng *rand.Rand) *state.Machine {
	ids := jc.ids()
	return jc.machines[ids[rng.Intn(len(ids))]]
}

// randomStep performs one random action, such as a write, delivery, job step, restart or split.
func (jc *jobCluster) randomStep(rng *rand.Rand) { jc.step(rng, rng.Intn(26)) }

// randomBackgroundStep performs a random action that neither writes an edge nor starts a job.
func (jc *jobCluster) randomBackgroundStep(rng *rand.Rand) {
	if n := 9 + rng.Intn(14); n != 20 {
		jc.step(rng, n)
	}
}

func (jc *jobCluster) step(rng *rand.Rand, n int) {
	switch {
	case n < 9:
		mu := graphtest.RandomMutation(rng, []graph.EdgeType{1, 1, 2, 3, 4, graphtest.FriendType})
		if mu.Type == graphtest.FriendType {
			if mu.Src == mu.Dst {
				return
			}
			mu.Src, mu.Dst = min(mu.Src, mu.Dst), max(mu.Src, mu.Dst)
		}
		jc.mutateEdge(jc.withRandomExpiry(rng, mu), rng.Intn(2) == 0)
	case n < 15:
		from, to := jc.randomMachine(rng).Config().ID, jc.randomMachine(rng).Config().ID
		if d := jc.nextDelivery(from, to, 1+rng.Intn(3)); d != nil && from != to {
			jc.deliver(to, d, rng.Intn(2) == 0)
			jc.delivered = append(jc.delivered, sentDelivery{to, d})
		}
	case n == 15 && len(jc.delivered) > 0:
		o := jc.delivered[rng.Intn(len(jc.delivered))]
		jc.deliver(o.to, o.d, false)
	case n < 20:
		jc.stepJob(jc.randomMachine(rng), rng.Intn(3), uint64(1+rng.Intn(4)), rng.Intn(2) == 0)
	case n == 20:
		v := graph.Vertex{Type: 1, ID: uint64(rng.Intn(6))}
		if rng.Intn(2) == 0 {
			v.Type = 2
		}
		op := graph.VertexOp(2 + rng.Intn(2))
		if rng.Intn(4) == 0 {
			op = graph.VertexDelete
		}
		jc.markVertex(op, v, rng.Intn(2) == 0)
	case n == 21 && rng.Intn(3) == 0:
		jc.restart(jc.randomMachine(rng).Config().ID)
	case n == 22 && rng.Intn(3) == 0 && len(jc.machines) < 6:
		m := jc.randomMachine(rng)
		if m.Applied().Descriptor.First < m.Applied().Descriptor.Last {
			at := max(m.Applied().Descriptor.First+1, min(m.Applied().Descriptor.Last,
				graph.SlotOf(graph.Vertex{Type: graph.VertexType(1 + rng.Intn(2)), ID: uint64(rng.Intn(6))})))
			jc.apply(m, false, codec.Split{Child: uint32(len(jc.machines)), At: at}.Encode())
		}
	case n == 25:
		v, c := randomClear(rng, 1, 1, 4, graphtest.FriendType)
		if rng.Intn(3) == 0 {
			c.Until = 0
		}
		jc.clearEdges(v, c, rng.Intn(2) == 0)
	case n == 23 && rng.Intn(20) == 0:
		jc.finishAndVerify()
	case n == 24:
		jc.clockOffset += expiryStep
		if rng.Intn(3) == 0 {
			jc.apply(jc.randomMachine(rng), rng.Intn(2) == 0, []byte{codec.CmdExpire})
		}
	}
}

func (tc *testCluster) countEdges(l graph.ListKey) uint64 {
	tc.t.Helper()
	list, err := tc.view(l).List(l)
	graphtest.Must(tc.t, err)
	return list.Count()
}

// finishScan advances the first job of a shard until it has scanned all lists. It does not end the
// job.
func (jc *jobCluster) finishScan(id uint32) {
	jc.t.Helper()
	m := jc.machines[id]
	for range 100 {
		v, err := m.Views().Acquire()
		graphtest.Must(jc.t, err)
		scanning := len(v.Jobs) > 0 && !v.Jobs[0].Scanned
		v.Release()
		if !scanning {
			return
		}
		jc.stepJob(m, 0, 5, true)
	}
	jc.t.Fatal("job did not finish its scan in 100 steps")
}

// An inverse edge arrives after the job that deletes its destination has scanned all lists. Both
// the forward edge and the inverse edge must still be removed.
func TestEdgeArrivingAfterDeletionScanIsRemoved(t *testing.T) {
	s := newJobCluster(t, 2)
	x, n := graphtest.CrossShardPair()
	s.mutateEdge(s.like(graph.OpAdd, x+1000, n), true)
	note := graph.Vertex{Type: 2, ID: n}
	s.drain()
	s.markVertex(graph.VertexDelete, note, true)
	s.finishScan(1)
	add := s.like(graph.OpAdd, x, n)
	if got := s.mutateEdge(add, true); got != graph.Changed {
		t.Fatalf("outcome at the source shard = %v, want Changed", got)
	}
	s.receiveAll(0, 1)
	if l := (graph.ListKey{Vertex: note, Type: add.Type, Dir: graph.In}); s.countEdges(l) == 0 {
		t.Error("inverse edge was dropped, want it kept until its delete record arrives")
	}
	s.finishJobs()
	if s.states[note] != graph.VertexActive {
		t.Errorf("job did not finish cleanly: vertex state is %v", s.states[note])
	}
	if rows := graphtest.OutboxAfter(t, s.machines[0], 1, s.acked[[2]uint32{0, 1}]); len(rows) > 0 {
		t.Errorf("shard 0 has %d unacknowledged outbox rows for shard 1, want none", len(rows))
	}
	if s.countEdges(graph.ListKey{Vertex: note, Type: add.Type, Dir: graph.In}) != 0 ||
		s.countEdges(graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: x}, Type: add.Type, Dir: graph.Out}) != 0 {
		t.Error("edge still exists after its destination was deleted")
	}
	s.mutateEdge(add, true) // The vertex ID can be reused after the deletion.
	s.drain()
	if s.countEdges(graph.ListKey{Vertex: note, Type: add.Type, Dir: graph.In}) != 1 {
		t.Error("like of the recreated note is missing")
	}
	s.finishAndVerify()
}

// The source deletes and re-adds an edge while its destination is being deleted. Every delivered
// record must still match the inverse list.
func TestSourceChangesEdgeDuringDeletion(t *testing.T) {
	s := newJobCluster(t, 2)
	x, n := graphtest.CrossShardPair()
	note := graph.Vertex{Type: 2, ID: n}
	s.mutateEdge(s.like(graph.OpAdd, x, n), true)
	s.drain()
	s.markVertex(graph.VertexDelete, note, true)
	for _, op := range []graph.Op{graph.OpDelete, graph.OpAdd, graph.OpDelete, graph.OpAdd} {
		s.mutateEdge(s.like(op, x, n), true)
	}
	s.finishScan(1)
	s.receiveAll(1, 0)
	s.mutateEdge(s.like(graph.OpAdd, x, n), true)
	s.finishJobs()
	if s.countEdges(graph.ListKey{Vertex: note, Type: 1, Dir: graph.In}) != 0 ||
		s.countEdges(graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: x}, Type: 1, Dir: graph.Out}) != 0 {
		t.Error("edge still exists after its destination was deleted")
	}
	s.finishAndVerify()
}

// This test covers three rules for hidden edges:
//   - An edge that is deleted while hidden stays deleted.
//   - An edge with two hidden endpoints stays hidden until both are unhidden.
//   - An edge that arrives after the hide job has finished is also hidden.
func TestHideAndUnhideEdges(t *testing.T) {
	s := newJobCluster(t, 2)
	x, n := graphtest.CrossShardPair()
	user, note := graph.Vertex{Type: 1, ID: x}, graph.Vertex{Type: 2, ID: n}
	expectEdges := func(want uint64, when string) {
		t.Helper()
		s.finishJobs()
		if out, in := s.countEdges(graph.ListKey{Vertex: user, Type: 1, Dir: graph.Out}),
			s.countEdges(graph.ListKey{Vertex: note, Type: 1, Dir: graph.In}); out != want || in != want {
			t.Errorf("%s: got %d forward and %d inverse edges, want %d of each", when, out, in, want)
		}
	}
	add := s.like(graph.OpAdd, x, n)
	s.mutateEdge(add, true)
	s.markVertex(graph.VertexHide, note, true)
	expectEdges(0, "note hidden")
	if got := s.mutateEdge(add, true); got != graph.Unchanged {
		t.Errorf("adding a hidden edge: got %v, want Unchanged", got)
	}
	if got := s.mutateEdge(s.like(graph.OpDelete, x, n), true); got != graph.Changed {
		t.Errorf("deleting a hidden edge: got %v, want Changed", got)
	}
	s.markVertex(graph.VertexUnhide, note, true)
	expectEdges(0, "edge deleted while hidden")

	s.mutateEdge(add, true)
	s.markVertex(graph.VertexHide, user, true)
	s.markVertex(graph.VertexHide, note, true)
	expectEdges(0, "both endpoints hidden")
	s.markVertex(graph.VertexUnhide, user, true)
	expectEdges(0, "only the user unhidden")
	s.markVertex(graph.VertexUnhide, note, true)
	expectEdges(1, "both endpoints unhidden")

	s.mutateEdge(s.like(graph.OpDelete, x, n), true)
	s.markVertex(graph.VertexHide, note, true)
	expectEdges(0, "edge deleted and note hidden")
	if got := s.mutateEdge(add, true); got != graph.Changed {
		t.Errorf("adding an edge to a hidden note on another shard: got %v, want Changed", got)
	}
	expectEdges(0, "edge added after the hide job")
	s.markVertex(graph.VertexUnhide, note, true)
	expectEdges(1, "note unhidden after the late add")
	s.finishAndVerify()
}

// A deletion job must not end until its delete requests have been delivered. Otherwise, a delayed
// request could delete an edge of a recreated vertex with the same ID.
func TestJobWaitsForDelayedDeleteRequest(t *testing.T) {
	s := newJobCluster(t, 2)
	x, n := graphtest.CrossShardPair()
	note := graph.Vertex{Type: 2, ID: n}
	s.mutateEdge(s.like(graph.OpAdd, x, n), true)
	s.drain()
	s.markVertex(graph.VertexDelete, note, true)
	s.finishScan(1)
	late := s.nextDelivery(1, 0, 100)
	if late == nil {
		t.Fatal("job sent no delete request")
	}
	s.mutateEdge(s.like(graph.OpDelete, x, n), true)
	s.receiveAll(0, 1)
	if got := s.countEdges(graph.ListKey{Vertex: note, Type: 1, Dir: graph.In}); got != 0 {
		t.Fatalf("got %d inverse edges, want 0", got)
	}
	s.stepJob(s.machines[1], 0, 1, true)
	if s.machines[1].VertexState(note) != graph.VertexDeleting {
		t.Fatal("job ended while a delete request was in flight")
	}
	s.finishJobs()
	s.mutateEdge(s.like(graph.OpAdd, x, n), true)
	s.deliver(0, late, false)
	s.finishAndVerify()
	if got := s.countEdges(graph.ListKey{Vertex: note, Type: 1, Dir: graph.In}); got != 1 {
		t.Errorf("recreated note has %d edges, want 1", got)
	}
}

// Deleting an author brings the derived counter to 0 by removing the author's edges. The job must
// not also reset the counter, which would make it negative.
func TestDerivedCounterOfDeletedAuthor(t *testing.T) {
	s := newJobCluster(t, 2)
	u, n := graphtest.CrossShardPair()
	author, ref := graph.Vertex{Type: 1, ID: u}, graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: u}, Metric: 1}
	s.mutateEdge(graph.Mutation{Op: graph.OpAdd, Type: 4, Src: u, Dst: n, Time: 1}, true)
	for i := uint64(1); i <= 100; i++ {
		s.mutateEdge(s.like(graph.OpAdd, 2000+i, n), true)
	}
	s.drain()
	if got := s.counterValue(ref); got != 100 {
		t.Fatalf("likes_received = %d, want 100", got)
	}
	s.markVertex(graph.VertexDelete, author, true)
	if got := s.counterValue(ref); got != 100 {
		t.Errorf("likes_received at the start of the deletion = %d, want 100", got)
	}
	s.finishJobs()
	if got := s.counterValue(ref); got != 0 {
		t.Errorf("likes_received after the deletion = %d, want 0", got)
	}
	s.mutateEdge(graph.Mutation{Op: graph.OpAdd, Type: 4, Src: u, Dst: n, Time: 1}, true)
	s.drain()
	if got := s.counterValue(ref); got != 100 {
		t.Errorf("likes_received of the recreated author = %d, want 100", got)
	}
	s.finishAndVerify()
}

// Deleting a vertex removes its writable counters. During the deletion, the shard rejects new edges
// of the vertex and requests to hide or unhide it.
func TestDeletionRemovesCountersAndRejectsWrites(t *testing.T) {
	s := newJobCluster(t, 1)
	note := graph.Vertex{Type: 2, ID: 7}
	inc := graphtest.EditCommand("", graph.CounterEdit{
		Counter: graph.CounterRef{Vertex: note, Metric: 1}, Kind: counter.Add, Value: 7,
	})
	m := s.machines[0]
	s.apply(m, true, inc)
	s.markVertex(graph.VertexDelete, note, true)
	s.apply(m, true, inc)
	for _, op := range []graph.VertexOp{graph.VertexHide, graph.VertexUnhide} {
		if res := s.markVertex(op, note, true); res.Rejected == nil {
			t.Errorf("vertex operation %d was accepted during a deletion", op)
		}
	}
	if got := s.mutateEdge(s.like(graph.OpAdd, 1, 7), true); got != graph.RejectedDeleting {
		t.Errorf("adding an incoming edge: got %v, want RejectedDeleting", got)
	}
	s.markVertex(graph.VertexDelete, graph.Vertex{Type: 1, ID: 3}, true)
	if got := s.mutateEdge(s.like(graph.OpAdd, 3, 9), true); got != graph.RejectedDeleting {
		t.Errorf("adding an outgoing edge: got %v, want RejectedDeleting", got)
	}
	s.finishJobs()
	if got := s.counterValue(graph.CounterRef{Vertex: note, Metric: 1}); got != 0 {
		t.Errorf("counter after the deletion = %d, want 0", got)
	}
	s.finishAndVerify()
}

// The destination hides an edge after the source's hide job has scanned the hidden list, but before
// that job reaches the edge. The edge must stay hidden until the source is also unhidden.
func TestEdgeHiddenByBothEndpointsConcurrently(t *testing.T) {
	s := newJobCluster(t, 2)
	x, n := graphtest.CrossShardPair()
	first := graphtest.IDInSlots(2, 0, graphtest.HalfSlot-1, 1)
	for i := 2; n <= first; i++ { // Pick a note with a higher ID than the first note.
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
	s.receiveAll(1, 0)
	if got := s.countEdges(graph.ListKey{Vertex: user, Type: 1, Dir: graph.HiddenOut}); got != 2 {
		t.Fatalf("test setup: got %d hidden edges, want 2", got)
	}
	s.finishJobs()
	s.markVertex(graph.VertexUnhide, note, true)
	s.finishJobs()
	if got := s.countEdges(graph.ListKey{Vertex: user, Type: 1, Dir: graph.Out}); got != 0 {
		t.Errorf("hidden user has %d visible edges, want 0", got)
	}
	s.markVertex(graph.VertexUnhide, user, true)
	s.finishAndVerify()
	if got := s.countEdges(graph.ListKey{Vertex: user, Type: 1, Dir: graph.Out}); got != 2 {
		t.Errorf("unhidden user has %d edges, want 2", got)
	}
}

// A job step has no effect unless both its job ID and its cursor match the running job.
func TestJobStepsAreIdempotent(t *testing.T) {
	s := newJobCluster(t, 1)
	for u := uint64(1); u <= 9; u++ {
		s.mutateEdge(s.like(graph.OpAdd, u, 7), true)
	}
	note, m := graph.Vertex{Type: 2, ID: 7}, s.machines[0]
	s.markVertex(graph.VertexHide, note, true)
	mk := m.Marks()[note]
	step := graphtest.JobStep(t, m, &codec.RunningJob{Vertex: note, Mark: mk}, 2)
	other := step
	other.Job++
	for range 3 {
		s.apply(m, true, codec.EncodeJobSteps(step, other, step))
	}
	if got := m.Marks()[note]; got.Done != 2 || got.Cursor.Next != 3 {
		t.Errorf("mark after applying a two-edge step three times = %+v, want two edges done", got)
	}
	isolated := graph.Vertex{Type: 2, ID: 8}
	s.markVertex(graph.VertexHide, isolated, true)
	end := codec.JobEnd{Vertex: isolated, Job: m.Marks()[isolated].Job}
	for m.VertexState(isolated) != graph.VertexHidden {
		s.stepJob(m, 0, 9, true)
		s.stepJob(m, 1, 9, true)
	}
	s.apply(m, true, codec.EncodeJobEnds(end))
	if got := m.VertexState(isolated); got != graph.VertexHidden {
		t.Errorf("vertex state after ending the hide job twice = %v, want hidden", got)
	}
	s.finishAndVerify()
}

// The destination hides an edge after the source's deletion job has scanned the hidden list, but
// before that job reaches the edge. The edge must still be deleted.
func TestEdgeHiddenDuringSourceDeletion(t *testing.T) {
	s := newJobCluster(t, 2)
	x, n := graphtest.CrossShardPair()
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
	s.receiveAll(1, 0)
	s.finishAndVerify()
}

// Both endpoints are hidden concurrently. The destination is unhidden before its shard learns that
// the source has hidden the edge. Unhiding the source must make the edge visible again.
func TestEdgeHiddenByBothEndpointsIsUnhidden(t *testing.T) {
	s := newJobCluster(t, 2)
	x, n := graphtest.CrossShardPair()
	user, note := graph.Vertex{Type: 1, ID: x}, graph.Vertex{Type: 2, ID: n}
	s.mutateEdge(s.like(graph.OpAdd, x, n), true)
	s.drain()
	s.markVertex(graph.VertexHide, note, true)
	s.finishScan(1)
	s.markVertex(graph.VertexHide, user, true)
	s.finishScan(0)
	s.receiveAll(1, 0)
	s.markVertex(graph.VertexUnhide, note, true)
	s.finishScan(1)
	s.receiveAll(0, 1)
	s.finishJobs()
	s.markVertex(graph.VertexUnhide, user, true)
	s.finishAndVerify()
}
