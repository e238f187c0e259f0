package state_test

import (
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// randomClear selects a list and a period in the ranges that graphtest.RandomMutation uses.
func randomClear(rng *rand.Rand, types ...graph.EdgeType) (graph.Vertex, graph.Clear) {
	def := graphtest.EdgeDef(types[rng.Intn(len(types))])
	c := graph.Clear{Type: def.ID, Dir: graph.Direction(rng.Intn(2)), Until: 1 + rng.Int63n(55)}
	if rng.Intn(2) == 0 {
		c.Since = rng.Int63n(c.Until)
	}
	v := graph.Vertex{Type: def.From, ID: uint64(rng.Intn(6))}
	if c.Dir == graph.In {
		v.Type = def.To
	}
	return v, c
}

// inClearedList reports whether the edge k is in the list of v that c selects.
func inClearedList(k graphtest.EdgeKey, v graph.Vertex, c graph.Clear) bool {
	src, dst := k.Ends()
	switch {
	case k.Type != c.Type:
		return false
	case k.Type == graphtest.FriendType:
		return src == v || dst == v
	case c.Dir == graph.Out:
		return src == v
	}
	return dst == v
}

func (jc *jobCluster) isBeingCleared(k graphtest.EdgeKey) bool {
	src, dst := k.Ends()
	return inClearedList(k, src, jc.owner(src).Marks()[src].Clear) ||
		inClearedList(k, dst, jc.owner(dst).Marks()[dst].Clear)
}

func (jc *jobCluster) startJob(req graph.JobRequest, commit bool) codec.MarkResult {
	jc.t.Helper()
	return jc.apply(jc.owner(req.Vertex), commit, codec.EncodeMarks(codec.MarkCommand(req)))[0].([]codec.MarkResult)[0]
}

// clearEdges starts a clear job and updates the model if the shard accepts it.
func (jc *jobCluster) clearEdges(v graph.Vertex, c graph.Clear, commit bool) codec.MarkResult {
	jc.t.Helper()
	res := jc.startJob(graph.JobRequest{Op: graph.VertexClear, Vertex: v, Clear: c}, commit)
	for k, e := range jc.model {
		tooNew := c.Until != 0 && e.Time >= c.Until
		if res.Rejected != nil || !inClearedList(k, v, c) || tooNew || e.Time < c.Since {
			continue
		}
		delete(jc.model, k)
		if src, _ := k.Ends(); c.Until == 0 && e.Time > jc.now() && src != v {
			jc.uncertain[k] = true // The job finds a future edge only if its inverse has arrived.
		}
	}
	return res
}

// now returns the log time of the last entry.
func (tc *testCluster) now() int64 { return int64(tc.index) + tc.clockOffset }

// write applies a mutation without consulting the model.
func (jc *jobCluster) write(mu graph.Mutation, commit bool) graph.Outcome {
	jc.t.Helper()
	m := jc.owner(graphtest.EdgeDef(mu.Type).ForwardList(mu.Src).Vertex)
	return jc.apply(m, commit, graphtest.MutateCommand(mu))[0].([]codec.MutationEffect)[0].Outcome
}

func likeAt(op graph.Op, user, note uint64, time int64) graph.Mutation {
	return graph.Mutation{Op: op, Type: 1, Src: user, Dst: note, Time: time}
}

var incomingLikes = graph.Clear{Type: 1, Dir: graph.In}

// The source deletes an edge and adds it again while the clear's request is in flight. The new edge must
// remain, even if the old one had a later time.
func TestLateClearRequestSparesNewEdge(t *testing.T) {
	for _, oldTime := range []int64{1, 1e6} {
		s := newJobCluster(t, 2)
		x, n := graphtest.CrossShardPair()
		s.mutateEdge(likeAt(graph.OpAdd, x, n, oldTime), true)
		s.drain()
		s.clearEdges(graph.Vertex{Type: 2, ID: n}, incomingLikes, true)
		clear(s.uncertain) // The inverse edge has arrived.
		s.finishScan(1)
		if s.nextDelivery(1, 0, 100) == nil {
			t.Fatal("the job sent no request")
		}
		s.write(likeAt(graph.OpDelete, x, n, 0), true)
		add := likeAt(graph.OpAdd, x, n, s.now())
		s.write(add, true)
		s.model.Apply(add)
		s.finishAndVerify()
	}
}

// The source moves an edge out of the period while the clear's request is in flight.
func TestClearOfPeriodSparesEdgeThatLeftIt(t *testing.T) {
	s := newJobCluster(t, 2)
	x, n := graphtest.CrossShardPair()
	s.mutateEdge(likeAt(graph.OpAdd, x, n, 20), true)
	s.drain()

	s.clearEdges(graph.Vertex{Type: 2, ID: n}, graph.Clear{Type: 1, Dir: graph.In, Since: 10, Until: 30}, true)
	s.finishScan(1)
	s.write(likeAt(graph.OpUpdate, x, n, 5), true)
	s.model.Apply(likeAt(graph.OpAdd, x, n, 5))
	s.finishAndVerify()
}

// A list remembers its last eight cleared periods. They defeat no write before, between or after them.
func TestClearedPeriodsDefeatOnlyTheirOwnAdds(t *testing.T) {
	for _, dir := range []graph.Direction{graph.Out, graph.In} {
		s := newByTimeCluster(t, 2)
		v := graph.Vertex{Type: 1 + graph.VertexType(dir), ID: 30}
		for i := range int64(9) {
			s.clearEdges(v, graph.Clear{Type: 1, Dir: dir, Since: 3*i + 1, Until: 3*i + 3}, true)
			s.finishJobs()
		}

		for at := int64(1); at < 30; at++ {
			add := likeAt(graph.OpAdd, v.ID, uint64(at), at)
			if dir == graph.In {
				add.Src, add.Dst = add.Dst, add.Src
			}
			s.write(add, true)
			if forgotten := at < 3; forgotten || at%3 == 0 || at > 27 {
				s.model.Apply(add)
			}
		}
		s.finishAndVerify()

		s.clockOffset += 3 * time.Hour.Microseconds()
		for _, m := range s.machines {
			s.apply(m, true, []byte{codec.CmdExpire})
		}
		if n := s.countTombstones(); n != 0 {
			t.Errorf("%d tombstones remain after the window", n)
		}
	}
}

// A clear without a time deletes existing future edges. It also spares later edges, unless it has more
// future edges than it can delete at once.
func TestClearDeletesFutureEdges(t *testing.T) {
	for _, future := range []uint64{3, 520} {
		s := newJobCluster(t, 2)
		var ms []graph.Mutation
		for i := range future {
			ms = append(ms, likeAt(graph.OpAdd, 1, 100+i, 1e6+int64(i/2)))
		}
		user := graph.Vertex{Type: 1, ID: 1}
		s.apply(s.owner(user), true, graphtest.MutateCommand(ms...))
		if job := s.clearEdges(user, graph.Clear{Type: 1}, true).Job; !job.Clearing || job.Total != future {
			t.Errorf("got job %+v, want a clear of %d edges", job, future)
		}
		if future == 3 {
			add := likeAt(graph.OpAdd, 1, 7, s.now()+1)
			s.write(add, true)
			s.model.Apply(add)
		}
		s.finishAndVerify()
	}
}

func TestClearAndOtherJobs(t *testing.T) {
	s := newJobCluster(t, 1)
	user, m := graph.Vertex{Type: 1, ID: 1}, s.machines[0]
	for n := range uint64(4) {
		s.mutateEdge(likeAt(graph.OpAdd, 1, n, int64(1+n)), true)
	}
	expect := func(what string, res codec.MarkResult, want error) {
		t.Helper()
		if !errors.Is(res.Rejected, want) {
			t.Fatalf("%s: got %v, want %v", what, res.Rejected, want)
		}
	}
	oldLikes := graph.Clear{Type: 1, Until: 2}
	first := s.clearEdges(user, oldLikes, true).Job
	if first.State != graph.VertexActive || first.Total != 1 {
		t.Errorf("got job %+v, want one edge to clear and an active vertex", first)
	}
	if other := (graph.Vertex{Type: user.Type, ID: user.ID + 1}); m.Applied().Marked.MayContain(other) {
		t.Error("the job makes writers look up the state of another vertex")
	}
	if again := s.clearEdges(user, oldLikes, true).Job; again != first {
		t.Errorf("repeated clear: got job %+v, want %+v", again, first)
	}
	if job := s.clearEdges(user, graph.Clear{Type: 1, Until: 3}, true).Job; job.Total != 2 {
		t.Errorf("clear with a later time: got job %+v, want two edges", job)
	}
	expect("clear of another list", s.clearEdges(user, graph.Clear{Type: 4}, true), graph.ErrVertexBusy)
	expect("clear of another period", s.clearEdges(user, graph.Clear{Type: 1, Since: 2}, true), graph.ErrVertexBusy)
	expect("hide during a clear", s.markVertex(graph.VertexHide, user, true), graph.ErrVertexBusy)
	s.finishAndVerify()

	s.markVertex(graph.VertexHide, user, true)
	expect("clear during a hide", s.clearEdges(user, oldLikes, true), graph.ErrVertexBusy)
	s.finishJobs()
	expect("clear of a hidden vertex", s.clearEdges(user, graph.Clear{Type: 1, Until: 4}, true), nil)
	expect("unhide during a clear", s.markVertex(graph.VertexUnhide, user, true), graph.ErrVertexBusy)
	s.finishAndVerify()
	if state := s.machines[0].VertexState(user); state != graph.VertexHidden {
		t.Errorf("state after the clear = %v, want hidden", state)
	}

	s.clearEdges(user, oldLikes, true)
	expect("deletion during a clear", s.markVertex(graph.VertexDelete, user, true), nil)
	expect("clear during a deletion", s.clearEdges(user, oldLikes, true), graph.ErrDeleting)
	s.finishAndVerify()
}

// newByTimeCluster returns a cluster whose likes, publications and friendships resolve conflicts by time.
func newByTimeCluster(t *testing.T, shards int) *jobCluster {
	s := newJobCluster(t, shards)
	text := strings.Replace(string(graphtest.WithFriends().Encode()), `"version":2`, `"version":3`, 1)
	for _, name := range []string{`"name":"like",`, `"name":"published",`, `"name":"friend",`} {
		text = strings.Replace(text, name, name+`"conflicts":{"by_time":"1h"},`, 1)
	}
	schema, err := graph.DecodeSchema([]byte(text))
	graphtest.Must(t, err)
	for _, m := range s.machines {
		s.apply(m, true, codec.EncodeInit(schema, shards))
	}
	s.clockOffset = 1000 // Vertex deletions are newer than all random events.
	return s
}

// Adds, deletes, clears and vertex deletions arrive twice and in random order, while jobs, deliveries,
// splits and restarts proceed. An edge must exist only if its newest add is newer than all that delete it.
func TestClearsByTimeIgnoreOrder(t *testing.T) {
	for seed := range testscale.LowerForShort[int64](15, 2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewSource(seed))
			s := newByTimeCluster(t, 1+rng.Intn(3))
			events := s.randomEvents(rng)
			events = slices.Concat(events, events[:rng.Intn(len(events))])
			rng.Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
			for _, apply := range events {
				apply()
				s.randomBackgroundStep(rng)
				if rng.Intn(30) == 0 {
					s.finishJobs()
				}
			}
			s.finishAndVerify()
		})
	}
}

// randomEvents returns functions that apply random events, and sets the model to their result.
func (jc *jobCluster) randomEvents(rng *rand.Rand) (events []func()) {
	types := []graph.EdgeType{1, 1, 4, graphtest.FriendType}
	deleted := map[graphtest.EdgeKey]int64{}
	for range 80 {
		k := graphtest.EdgeKey{
			Type: types[rng.Intn(len(types))], Src: uint64(rng.Intn(3)), Dst: uint64(3 + rng.Intn(3)),
		}
		mu := graph.Mutation{Op: graph.OpAdd, Type: k.Type, Src: k.Src, Dst: k.Dst, Time: 1 + rng.Int63n(50)}
		if rng.Intn(8) == 0 {
			mu.Op, deleted[k] = graph.OpDelete, max(deleted[k], mu.Time)
		} else {
			jc.model[k] = edgelist.Edge{Time: max(jc.model[k].Time, mu.Time)}
		}
		events = append(events, func() {
			if jc.routerState != nil {
				_, dst := k.Ends()
				mu.DstState = jc.routerState(dst)
			}
			jc.write(mu, rng.Intn(2) == 0)
		})
	}
	for i := range 10 {
		v, c := randomClear(rng, types...)
		req := graph.JobRequest{Op: graph.VertexClear, Vertex: v, Clear: c}
		if i == 0 {
			req = graph.JobRequest{Op: graph.VertexDelete, Vertex: v}
		}
		for k, e := range jc.model {
			vertexDeleted := req.Op == graph.VertexDelete && k.Touches(v)
			cleared := inClearedList(k, v, c) && c.Since <= e.Time && e.Time < c.Until
			if e.Time <= deleted[k] || vertexDeleted || cleared {
				delete(jc.model, k)
			}
		}
		events = append(events, func() {
			for jc.startJob(req, rng.Intn(2) == 0).Rejected != nil {
				jc.finishJobs()
			}
		})
	}
	rng.Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
	return events
}

// A job counts as a delete at the time of its start, even for the edges that it reaches much later.
func TestJobDeletesAtItsStartTime(t *testing.T) {
	x, n := graphtest.CrossShardPair()
	user, note := graph.Vertex{Type: 1, ID: x}, graph.Vertex{Type: 2, ID: n}
	for _, req := range []graph.JobRequest{
		{Op: graph.VertexDelete, Vertex: user}, {Op: graph.VertexClear, Vertex: user, Clear: graph.Clear{Type: 1}},
		{Op: graph.VertexDelete, Vertex: note}, {Op: graph.VertexClear, Vertex: note, Clear: incomingLikes},
	} {
		s := newByTimeCluster(t, 2)
		s.write(likeAt(graph.OpAdd, x, n, 1), true)
		s.drain()
		start := s.startJob(req, true).Job.StartTime
		s.finishJobs()
		if got := s.write(likeAt(graph.OpAdd, x, n, start), true); got != graph.Unchanged {
			t.Errorf("%+v: add at the time of the job: got %v, want Unchanged", req, got)
		}
		add := likeAt(graph.OpAdd, x, n, start+1)
		s.write(add, true)
		s.model.Apply(add)
		s.finishAndVerify()

		before := s.countTombstones()
		s.clockOffset += 3 * time.Hour.Microseconds()
		for _, m := range s.machines {
			s.apply(m, true, []byte{codec.CmdExpire})
		}
		if after := s.countTombstones(); before == 0 || after != 0 {
			t.Errorf("%+v: got %d tombstones, and %d after the window; want some and then none", req, before, after)
		}
	}
}

// The source's shard accepts an old add just before the conflict window ends, and delivers it afterward.
// The destination's shard must still remember that it has cleared the list.
func TestClearDefeatsAddDeliveredAfterConflictWindow(t *testing.T) {
	s := newByTimeCluster(t, 2)
	user, note := graphtest.CrossShardPair()
	start := s.clearEdges(graph.Vertex{Type: 2, ID: note}, incomingLikes, true).Job.StartTime
	s.finishJobs()

	s.clockOffset += (59 * time.Minute).Microseconds()
	if got := s.write(likeAt(graph.OpAdd, user, note, start-1), true); got != graph.Changed {
		t.Fatalf("late add: got %v, want Changed", got)
	}
	s.clockOffset += (30 * time.Minute).Microseconds()
	s.finishAndVerify() // The model has no edges.
}

func (tc *testCluster) countTombstones() (n int) {
	graphtest.Must(tc.t, kv.ForEach(tc.store, kv.Span{}, func(key, _ []byte) error {
		if strings.HasPrefix(string(key[2:]), string(codec.SlotTombstonePrefix(0)[2:])) {
			n++
		}
		return nil
	}))
	return n
}

func TestDescribeClearRevealsNoOtherJob(t *testing.T) {
	like, v := graphtest.EdgeDef(1), graph.Vertex{Type: 1, ID: 1}
	for _, c := range []struct {
		state   graph.VertexState
		cleared graph.EdgeType
		want    graph.VertexJob
	}{
		{graph.VertexHidden, like.Variants()[1].ID, graph.VertexJob{Clearing: true, StartTime: 1, Total: 3, Done: 2}},
		{graph.VertexActive, 2, graph.VertexJob{}},
		{graph.VertexHiding, 0, graph.VertexJob{}},
		{graph.VertexDeleting, 0, graph.VertexJob{Clearing: true}},
	} {
		mark := codec.Mark{State: c.state, StartTime: 1, Total: 3, Done: 2, Clear: graph.Clear{Type: c.cleared}}
		c.want.Vertex = v
		if mark.DescribeClear(v, like) != c.want {
			t.Errorf("%+v: got %+v, want %+v", mark, mark.DescribeClear(v, like), c.want)
		}
	}
}
