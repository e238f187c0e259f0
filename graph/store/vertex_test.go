package store_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

// startJob begins an operation on a vertex.
func startJob(w *storetest.Node, op graph.VertexOp, v graph.Vertex) {
	w.T.Helper()
	if _, err := w.Store.VertexJob(context.Background(), op, v); err != nil {
		w.T.Fatalf("operation %d on %v: %v", op, v, err)
	}
}

// waitForVertexState waits until a vertex is in a state.
func waitForVertexState(t *testing.T, w *storetest.Node, v graph.Vertex, want graph.VertexState) {
	t.Helper()
	storetest.Eventually(t, fmt.Sprintf("vertex %v to be %v", v, want), func() bool {
		job, err := w.Store.VertexJob(context.Background(), graph.VertexGet, v)
		return err == nil && job.State == want
	})
}

// CASES 3: a node with 3,000 OUT and 2,000 IN edges of three types is deleted whole. No
// list mentions it, each neighbour's count fell by exactly its edges with it, and the
// startJob log tells each removal once.
func TestCase3_AWholeVertexIsDeleted(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	a := graph.Vertex{Type: 1, ID: 77}
	like, follow, published := w.EdgeType("like"), w.EdgeType("follow"), w.EdgeType("published")
	var ms []graph.Mutation
	for i := uint64(1); i <= 1500; i++ {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: like, Src: a.ID, Dst: i, Time: 1}, graph.Mutation{Op: graph.OpAdd, Type: like, Src: 9000 + i%7, Dst: i, Time: 1})
	}
	for i := uint64(1); i <= 500; i++ {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: published, Src: a.ID, Dst: i, Time: 1})
	}
	for i := uint64(1); i <= 1000; i++ {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: follow, Src: a.ID, Dst: 10_000 + i, Time: 1})
	}
	for i := uint64(1); i <= 2000; i++ {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: follow, Src: 10_000 + i, Dst: a.ID, Time: 1})
	}
	ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: follow, Src: a.ID, Dst: a.ID, Time: 1})
	w.Mutate(ms...)
	waitForDeliveries(t, w)
	if got := w.Counter(graph.CounterRef{Vertex: a, Metric: 1}); got != 1000 {
		t.Fatalf("%d likes received", got)
	}
	startJob(w, graph.VertexDelete, a)
	waitForVertexState(t, w, a, graph.VertexActive)
	waitForDeliveries(t, w)
	for _, l := range []graph.ListKey{{a, like, graph.Out}, {a, published, graph.Out}, {a, follow, graph.Out}, {a, follow, graph.In}} {
		if n := w.Count(l, graph.AllTime()); n != 0 {
			t.Errorf("%d edges in %v", n, l)
		}
	}
	for i := uint64(1); i <= 2000; i++ {
		if i <= 1500 {
			if n := w.Count(graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: i}, Type: like, Dir: graph.In}, graph.AllTime()); n != 1 {
				t.Fatalf("note %d has %d likes, want 1", i, n)
			}
		}
		for _, dir := range []graph.Direction{graph.In, graph.Out} {
			if n := w.Count(graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 10_000 + i}, Type: follow, Dir: dir}, graph.AllTime()); n != 0 {
				t.Fatalf("user %d: %d edges", 10_000+i, n)
			}
		}
	}
	if got := w.Counter(graph.CounterRef{Vertex: a, Metric: 1}); got != 0 {
		t.Errorf("%d likes received by nobody", got)
	}
	removed := map[graphtest.EdgeKey]int{}
	for id := range len(w.Store.Replicas.All()) {
		_, err := w.Store.ReadChanges(context.Background(), uint32(id), 0, 1<<30, func(c *graph.Change) {
			if c.Kind == graph.EdgeDeleted && c.List.Dir == graph.Out {
				removed[graphtest.EdgeKey{Type: c.List.Type, Src: c.List.Vertex.ID, Dst: c.Edge.Peer}]++
			}
		})
		graphtest.Must(t, err)
	}
	if len(removed) != 1500+500+1000+2000+1 {
		t.Errorf("%d removals are told", len(removed))
	}
	for k, n := range removed {
		if n != 1 {
			t.Errorf("the removal of %+v is told %d times", k, n)
		}
	}
	w.Check()
}

// The same answers whatever the pages, shards and caches: a graph is written to while
// vertices are deleted, hidden and restored, and starts again in between.
func TestJobsRunUnderWrites(t *testing.T) {
	for name, change := range variants() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			jobsUnderWrites(t, storetest.NewNode(t, true, change))
		})
	}
}

func jobsUnderWrites(t *testing.T, w *storetest.Node) {
	all := graphtest.Model{}
	var ms []graph.Mutation
	rng := rand.New(rand.NewSource(4))
	for range 3000 {
		mu := graph.Mutation{Op: graph.OpAdd, Type: []graph.EdgeType{1, 3, 4}[rng.Intn(3)], Src: 1 + uint64(rng.Intn(60)), Dst: 1 + uint64(rng.Intn(60)), Time: 1 + int64(rng.Intn(9))}
		mu.Props, _ = graph.EncodeProps(map[string]string{"k": fmt.Sprint(rng.Intn(5))})
		all.Apply(mu)
		ms = append(ms, mu)
	}
	w.Mutate(ms...)
	gone, away, back := graph.Vertex{Type: 1, ID: 3}, graph.Vertex{Type: 2, ID: 5}, graph.Vertex{Type: 1, ID: 9}
	for _, v := range []graph.Vertex{away, back} {
		startJob(w, graph.VertexHide, v)
	}
	startJob(w, graph.VertexDelete, gone)
	var writers sync.WaitGroup
	var mu sync.Mutex
	for n := range 3 {
		rng := rand.New(rand.NewSource(int64(n)))
		writers.Go(func() {
			for range 60 {
				m := graph.Mutation{Op: graph.Op(1 + rng.Intn(2)), Type: []graph.EdgeType{1, 3, 4}[rng.Intn(3)], Src: 20 + uint64(rng.Intn(40)), Dst: 20 + uint64(rng.Intn(40)), Time: 3}
				mu.Lock() // the model takes them in the order of the store
				w.Mutate(m)
				all.Apply(m)
				mu.Unlock()
			}
		})
	}
	writers.Wait()
	waitForVertexState(t, w, back, graph.VertexHidden)
	startJob(w, graph.VertexRestore, back)
	w.Reopen()
	waitForVertexState(t, w, gone, graph.VertexActive)
	waitForVertexState(t, w, away, graph.VertexHidden)
	waitForVertexState(t, w, back, graph.VertexActive)
	waitForDeliveries(t, w)
	for k := range all {
		if k.Touches(gone) || k.Touches(away) {
			delete(all, k)
		}
	}
	for id := uint64(1); id <= 60; id++ {
		for _, l := range []graph.ListKey{
			{graph.Vertex{Type: 1, ID: id}, 1, graph.Out}, {graph.Vertex{Type: 1, ID: id}, 3, graph.Out}, {graph.Vertex{Type: 1, ID: id}, 4, graph.Out},
			{graph.Vertex{Type: 2, ID: id}, 1, graph.In}, {graph.Vertex{Type: 1, ID: id}, 3, graph.In}, {graph.Vertex{Type: 2, ID: id}, 4, graph.In},
		} {
			got := w.List(graph.ListQuery{List: l, Order: graph.OldestFirst, PageSize: 100, Window: graph.AllTime()})
			if want := all.List(l); !graphtest.SameEdges(got, want) {
				t.Fatalf("list %v: %v, want %v", l, got, want)
			}
		}
	}
	for user := uint64(1); user <= 60; user++ {
		if got, want := w.Counter(graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: user}, Metric: 1}), all.Received(user, 1); got != want {
			t.Errorf("likes_received of user %d: %d, want %d", user, got, want)
		}
	}
	w.Check()
}

// An edge to a vertex in another shard that is being deleted, or is hidden, is refused
// before it is proposed; afterwards the vertex is a fresh one.
func TestEdgesOfMarkedVerticesAreRefused(t *testing.T) {
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 2; c.JobEdgesPerSecond = 40 })
	r := router.New(router.Config{Local: w.Store, Self: w.Raft.ID(), Replicas: func(uint32) []string { return []string{w.Raft.ID()} }})
	x, n := graphtest.DistantPair()
	note := graph.Vertex{Type: 2, ID: n}
	add := func(src uint64) error {
		res, _, err := r.Mutate(context.Background(), []graph.Mutation{
			{Op: graph.OpAdd, Type: 1, Src: src, Dst: n, Time: 1}, {Op: graph.OpAdd, Type: 1, Src: src, Dst: n + 1000, Time: 1},
		}, graph.WaitBoth)
		graphtest.Must(t, err)
		if res[1].Err != nil {
			t.Errorf("another edge of the call: %v", res[1].Err)
		}
		return res[0].Err
	}
	graphtest.Must(t, add(x))
	startJob(w, graph.VertexHide, note)
	waitForVertexState(t, w, note, graph.VertexHidden)
	if err := add(x + 1000); !errors.Is(err, graph.ErrHidden) {
		t.Errorf("an edge to a hidden note: %v", err)
	}
	if err := add(x); err != nil && !errors.Is(err, graph.ErrHidden) {
		t.Errorf("an edge that is hidden: %v", err)
	}
	startJob(w, graph.VertexRestore, note)
	waitForVertexState(t, w, note, graph.VertexActive)
	graphtest.Must(t, add(x+1))
	startJob(w, graph.VertexDelete, note)
	if err := add(x + 2); err != nil && !errors.Is(err, graph.ErrDeleting) {
		t.Errorf("an edge to a note that is being deleted: %v", err)
	}
	waitForVertexState(t, w, note, graph.VertexActive)
	graphtest.Must(t, add(x+3))
	if n := w.Count(graph.ListKey{Vertex: note, Type: 1, Dir: graph.In}, graph.AllTime()); n != 1 {
		t.Errorf("%d edges, want that of the note made anew", n)
	}
	for _, bad := range []struct {
		op graph.VertexOp
		v  graph.Vertex
	}{{graph.VertexDelete, graph.Vertex{Type: 99, ID: 1}}, {graph.VertexHide, graph.Vertex{Type: 1, ID: 0}}, {9, note}} {
		var invalid *graph.InvalidError
		if _, err := r.VertexJob(context.Background(), bad.op, bad.v); !errors.As(err, &invalid) {
			t.Errorf("operation %d on %v: %v", bad.op, bad.v, err)
		}
	}
	w.Check()
}

// The same where the destination's shard has no replica on the node that is asked.
func TestEdgesOfMarkedVerticesElsewhereAreRefused(t *testing.T) {
	pair := storetest.NewPair(t)
	ctx, like := context.Background(), pair.Nodes[0].EdgeType("like")
	elsewhere := func(id uint64) bool {
		return pair.Nodes[0].Store.Meta().ShardOf(graph.SlotOf(graph.Vertex{Type: 2, ID: id}))%2 == 1
	}
	n := uint64(1)
	for !elsewhere(n) {
		n++
	}
	r, note := pair.Routers[0], graph.Vertex{Type: 2, ID: n}
	add := func(users ...uint64) (out []error) {
		var ms []graph.Mutation
		for _, u := range users {
			ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: like, Src: u, Dst: n, Time: 1})
		}
		res, _, err := r.Mutate(ctx, ms, graph.WaitBoth)
		graphtest.Must(t, err)
		for i := range res {
			out = append(out, res[i].Err)
		}
		return out
	}
	change := func(op graph.VertexOp, to graph.VertexState) {
		t.Helper()
		_, err := r.VertexJob(ctx, op, note)
		graphtest.Must(t, err)
		storetest.Eventually(t, "the note to be "+to.String(), func() bool {
			job, err := r.VertexJob(ctx, graph.VertexGet, note)
			graphtest.Must(t, err)
			return job.State == to
		})
	}
	graphtest.Must(t, add(1)[0])
	change(graph.VertexHide, graph.VertexHidden)
	storetest.Eventually(t, "the other node's answer that nothing is hidden to grow old", func() bool { return errors.Is(add(2)[0], graph.ErrHidden) })
	for i, err := range add(1, 3, 4) {
		if !errors.Is(err, graph.ErrHidden) {
			t.Errorf("add %d to a hidden note elsewhere: %v", i, err)
		}
	}
	change(graph.VertexRestore, graph.VertexActive)
	graphtest.Must(t, add(5)[0])
	if _, err := r.CountEdges(ctx, graph.ReadOptions{Level: graph.Linearizable}, []graph.ListKey{{note, like, graph.In}}, graph.AllTime(), []uint64{0}); err != nil {
		t.Error(err)
	}
}

// CASES 14: a note with very many likes from all shards is deleted while others are
// written to. Each liker's count falls by one.
func TestCase14_AFamousVertexIsDeleted(t *testing.T) {
	const likers = 20_000
	w := storetest.NewNode(t, true, func(c *store.Config) { c.JobEdgesPerSecond = 1 << 20 })
	note := graph.Vertex{Type: 2, ID: 5}
	for from := uint64(1); from <= likers; from += 1000 {
		var ms []graph.Mutation
		for u := from; u < from+1000; u++ {
			ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: 1, Src: u, Dst: note.ID, Time: 1}, graph.Mutation{Op: graph.OpAdd, Type: 1, Src: u, Dst: 100 + u%10, Time: 1})
		}
		w.Mutate(ms...)
	}
	startJob(w, graph.VertexDelete, note)
	seen := []uint64{}
	for n := uint64(1); ; n++ {
		w.Add(2, n%500+1, n, 1)
		job, err := w.Store.VertexJob(context.Background(), graph.VertexGet, note)
		graphtest.Must(t, err)
		if job.State == graph.VertexActive {
			break
		}
		if job.Total != likers {
			t.Fatalf("the job tells of %d edges", job.Total)
		}
		seen = append(seen, job.Done)
		if n == 100 {
			w.Reopen()
		}
	}
	if !slices.IsSorted(seen) || len(seen) == 0 {
		t.Errorf("progress: %d", seen)
	}
	waitForDeliveries(t, w)
	if n := w.Count(graph.ListKey{Vertex: note, Type: 1, Dir: graph.In}, graph.AllTime()); n != 0 {
		t.Errorf("%d likes", n)
	}
	lists := make([]graph.ListKey, likers)
	for i := range lists {
		lists[i] = graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: uint64(i + 1)}, Type: 1, Dir: graph.Out}
	}
	counts := make([]uint64, likers)
	for part := range slices.Chunk(lists, 10_000) {
		_, err := w.Store.CountEdges(context.Background(), graph.ReadOptions{}, part, graph.AllTime(), counts[:len(part)])
		graphtest.Must(t, err)
		for i, n := range counts[:len(part)] {
			if n != 1 {
				t.Fatalf("%v has %d edges, want 1", part[i], n)
			}
		}
	}
	w.Check()
}

// silence is a node that answers nobody. Of calls with the context of a test it tells how many
// came, and each takes five seconds.
type silence struct{ asked, clock atomic.Int64 }

type inTest struct{}

// Deliver implements Remote.
func (s *silence) Deliver(ctx context.Context, _ uint32, _ []byte) ([]byte, error) {
	if ctx.Value(inTest{}) != nil {
		s.asked.Add(1)
		s.clock.Add(int64(5 * time.Second))
	}
	return nil, graph.ErrUnreachable
}

// Deletions wait for a shard that does not answer. Other jobs do not wait for them.
func TestJobsDoNotWaitForASilentShard(t *testing.T) {
	other, start := &silence{}, time.Now()
	w := storetest.NewNode(t, true, func(c *store.Config) {
		c.Shards, c.Replicas, c.Remote = 2, []uint32{0}, other
		c.Now = func() time.Time { return start.Add(time.Duration(other.clock.Load())) }
	})
	for n := range 3 {
		_, err := w.Store.VertexJob(t.Context(), graph.VertexDelete, graph.Vertex{Type: 2, ID: graphtest.IDInSlots(2, 0, graphtest.HalfSlot-1, n+1)})
		graphtest.Must(t, err)
	}
	rep := w.Store.Replicas.Get(0)
	var jobs []codec.RunningJob
	storetest.Eventually(t, "the end of all lists", func() bool {
		v, err := rep.Views.Acquire()
		graphtest.Must(t, err)
		defer v.Release()
		jobs = v.Jobs
		return len(jobs) == 3 && jobs[0].Scanned && jobs[1].Scanned && jobs[2].Scanned
	})
	work := w.Store.NewJobWorker(w.Config)
	look := func(want int64) {
		t.Helper()
		store.EndJobs(work, context.WithValue(t.Context(), inTest{}, true), rep, jobs)
		if got := other.asked.Load(); got != want {
			t.Errorf("the shard was asked %d times, want %d", got, want)
		}
	}
	look(1)
	look(1)
	other.clock.Add(int64(time.Minute))
	look(2)
}

// neighbour is another node with shard 1, and with shard 2 once that is split off. It answers
// questions of a test, and nobody else.
type neighbour struct {
	owners atomic.Pointer[graph.Owners]
	asked  atomic.Int64
}

// Deliver implements Remote.
func (n *neighbour) Deliver(ctx context.Context, _ uint32, _ []byte) ([]byte, error) {
	if ctx.Value(inTest{}) == nil {
		return nil, graph.ErrUnreachable
	}
	n.asked.Add(1)
	return codec.DeliverResult{Owners: *n.owners.Load()}.Encode(), nil
}

// RULES 31, C3: a shard that has not heard of a split takes for applied what it asked the parent
// for, though the child may lack it. So the others are asked once that is applied, and again
// after a split, before a deletion ends.
func TestRule31_ADeletionAsksAgainAfterASplit(t *testing.T) {
	other := &neighbour{}
	before := graph.InitialOwners(2)
	other.owners.Store(&before)
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards, c.Replicas, c.Remote = 2, []uint32{0}, other })
	rep := w.Store.Replicas.Get(0)
	j := codec.RunningJob{Vertex: graph.Vertex{Type: 2, ID: graphtest.IDInSlots(2, 0, graphtest.HalfSlot-1, 1)}, Mark: codec.Mark{State: graph.VertexDeleting, Job: 1, Scanned: true}}
	work := w.Store.NewJobWorker(w.Config)
	ctx := context.WithValue(t.Context(), inTest{}, true)
	look := func(when string, want bool, asked int64) {
		t.Helper()
		if got := store.CanEndJob(work, ctx, rep, &j); got != want || other.asked.Load() != asked {
			t.Errorf("%s: %v after %d questions, want %v after %d", when, got, other.asked.Load(), want, asked)
		}
	}
	look("nothing was asked for", true, 1)
	after := before.Merge([]graph.ShardDescriptor{{First: graphtest.HalfSlot, Last: graphtest.HalfSlot, Shard: 1, Gen: 1}, {First: graphtest.HalfSlot + 1, Last: graph.NumSlots - 1, Shard: 2, Gen: 1}})
	other.owners.Store(&after)
	w.Store.Meta().ObserveOwners(after)
	storetest.Eventually(t, "the shard to hear of the split", func() bool { return !rep.Views.Routes().OlderThan(after) })
	look("shard 1 was split", true, 3)

	_, _, err := w.Store.Mutate(t.Context(), []graph.Mutation{{Op: graph.OpAdd, Type: 1, Src: graphtest.IDInSlots(1, 0, graphtest.HalfSlot-1, 1), Dst: graphtest.IDInSlots(2, graphtest.HalfSlot+1, graph.NumSlots-1, 1)}}, graph.WaitForward)
	graphtest.Must(t, err)
	storetest.Eventually(t, "a record on its way", func() bool { return !rep.Outbox.AckedUpTo(math.MaxUint64) })
	j.Job, j.LastRequest = 2, math.MaxUint64
	look("an ask is on its way", false, 3)
}
