package store_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// startJob starts an operation on a vertex.
func startJob(node *storetest.Node, op graph.VertexOp, v graph.Vertex) {
	node.T.Helper()
	if _, err := storetest.VertexJob(context.Background(), node.Store,
		graph.JobRequest{Op: op, Vertex: v}); err != nil {
		node.T.Fatalf("operation %d on %v: %v", op, v, err)
	}
}

// waitForVertexState waits until a vertex has the given state.
func waitForVertexState(t *testing.T, node *storetest.Node, v graph.Vertex, want graph.VertexState) {
	t.Helper()
	poll.Until(t, fmt.Sprintf("vertex %v is %v", v, want), func() bool {
		job, err := storetest.VertexJob(context.Background(), node.Store,
			graph.JobRequest{Op: graph.VertexGet, Vertex: v})
		return err == nil && job.State == want
	})
}

// Deleting a vertex removes all its edges in both directions, leaves other edges alone, and logs each
// deletion once.
func TestDeleteVertex(t *testing.T) {
	t.Parallel()
	node := storetest.NewNode(t, true, nil)
	a := graph.Vertex{Type: 1, ID: 77}
	like, follow, published := node.EdgeType("like"), node.EdgeType("follow"), node.EdgeType("published")
	var ms []graph.Mutation
	for i := uint64(1); i <= 1500; i++ {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: like, Src: a.ID, Dst: i, Time: 1},
			graph.Mutation{Op: graph.OpAdd, Type: like, Src: 9000 + i%7, Dst: i, Time: 1})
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
	node.Mutate(ms...)
	waitForDeliveries(t, node)
	if got := node.Counter(graph.CounterRef{Vertex: a, Metric: 1}); got != 1000 {
		t.Fatalf("likes_received = %d, want 1000", got)
	}
	startJob(node, graph.VertexDelete, a)
	waitForVertexState(t, node, a, graph.VertexActive)
	waitForDeliveries(t, node)
	for _, l := range []graph.ListKey{
		{Vertex: a, Type: like, Dir: graph.Out}, {Vertex: a, Type: published, Dir: graph.Out},
		{Vertex: a, Type: follow, Dir: graph.Out}, {Vertex: a, Type: follow, Dir: graph.In},
	} {
		if n := node.Count(l, graph.AllTime()); n != 0 {
			t.Errorf("got %d edges in %v, want 0", n, l)
		}
	}
	for i := uint64(1); i <= 2000; i++ {
		if i <= 1500 {
			if n := node.Count(graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: i}, Type: like, Dir: graph.In},
				graph.AllTime()); n != 1 {
				t.Fatalf("note %d has %d likes, want 1", i, n)
			}
		}
		for _, dir := range []graph.Direction{graph.In, graph.Out} {
			if n := node.Count(graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 10_000 + i}, Type: follow, Dir: dir},
				graph.AllTime()); n != 0 {
				t.Fatalf("user %d: got %d edges, want 0", 10_000+i, n)
			}
		}
	}
	if got := node.Counter(graph.CounterRef{Vertex: a, Metric: 1}); got != 0 {
		t.Errorf("likes_received of the deleted user = %d, want 0", got)
	}
	removed := map[graphtest.EdgeKey]int{}
	for id := range len(node.Store.Replicas.All()) {
		_, err := readChanges(node, uint32(id), 0, func(c *graph.Change) {
			if c.Kind == graph.EdgeDeleted && c.List.Dir == graph.Out {
				removed[graphtest.EdgeKey{Type: c.List.Type, Src: c.List.Vertex.ID, Dst: c.Edge.Neighbor}]++
			}
		})
		graphtest.Must(t, err)
	}
	if len(removed) != 1500+500+1000+2000+1 {
		t.Errorf("the change log has %d deleted edges, want 5001", len(removed))
	}
	for k, n := range removed {
		if n != 1 {
			t.Errorf("the deletion of %+v was logged %d times, want 1", k, n)
		}
	}
	node.Check()
}

// Vertices are deleted, hidden and unhidden during writes and across a restart.
func TestJobsRunUnderWrites(t *testing.T) {
	for name, change := range configVariants() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			jobsUnderWrites(t, storetest.NewNode(t, true, change))
		})
	}
}

func jobsUnderWrites(t *testing.T, node *storetest.Node) {
	all := graphtest.Model{}
	var ms []graph.Mutation
	rng := rand.New(rand.NewSource(4))
	for range 3000 {
		mu := graph.Mutation{
			Op: graph.OpAdd, Type: []graph.EdgeType{1, 3, 4}[rng.Intn(3)], Src: uint64(rng.Intn(60)),
			Dst: uint64(rng.Intn(60)), Time: 1 + int64(rng.Intn(9)),
		}
		mu.Props, _ = graph.EncodeProps(map[string]string{"k": fmt.Sprint(rng.Intn(5))})
		all.Apply(mu)
		ms = append(ms, mu)
	}
	node.Mutate(ms...)
	deleted, hidden, unhidden := graph.Vertex{Type: 1, ID: 3}, graph.Vertex{Type: 2, ID: 5},
		graph.Vertex{Type: 1, ID: 9}
	for _, v := range []graph.Vertex{hidden, unhidden} {
		startJob(node, graph.VertexHide, v)
	}
	startJob(node, graph.VertexDelete, deleted)
	var writers sync.WaitGroup
	var mu sync.Mutex
	for n := range 3 {
		rng := rand.New(rand.NewSource(int64(n)))
		writers.Go(func() {
			for range 60 {
				m := graph.Mutation{
					Op: graph.Op(1 + rng.Intn(2)), Type: []graph.EdgeType{1, 3, 4}[rng.Intn(3)],
					Src: 20 + uint64(rng.Intn(40)), Dst: 20 + uint64(rng.Intn(40)), Time: 3,
				}
				mu.Lock() // The model must apply mutations in the same order as the store.
				node.Mutate(m)
				all.Apply(m)
				mu.Unlock()
			}
		})
	}
	writers.Wait()
	waitForVertexState(t, node, unhidden, graph.VertexHidden)
	startJob(node, graph.VertexUnhide, unhidden)
	node.Reopen()
	waitForVertexState(t, node, deleted, graph.VertexActive)
	waitForVertexState(t, node, hidden, graph.VertexHidden)
	waitForVertexState(t, node, unhidden, graph.VertexActive)
	waitForDeliveries(t, node)
	for k := range all {
		if k.Touches(deleted) || k.Touches(hidden) {
			delete(all, k)
		}
	}
	for id := range uint64(61) {
		for _, l := range []graph.ListKey{
			{Vertex: graph.Vertex{Type: 1, ID: id}, Type: 1, Dir: graph.Out},
			{Vertex: graph.Vertex{Type: 1, ID: id}, Type: 3, Dir: graph.Out},
			{Vertex: graph.Vertex{Type: 1, ID: id}, Type: 4, Dir: graph.Out},
			{Vertex: graph.Vertex{Type: 2, ID: id}, Type: 1, Dir: graph.In},
			{Vertex: graph.Vertex{Type: 1, ID: id}, Type: 3, Dir: graph.In},
			{Vertex: graph.Vertex{Type: 2, ID: id}, Type: 4, Dir: graph.In},
		} {
			got := node.List(graph.ListQuery{List: l, Order: graph.OldestFirst, PageSize: 100, Window: graph.AllTime()})
			if want := all.List(l); !graphtest.SameEdges(got, want) {
				t.Fatalf("list %v: %v, want %v", l, got, want)
			}
		}
	}
	for user := uint64(1); user <= 60; user++ {
		if got, want := node.Counter(graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: user}, Metric: 1}),
			all.Received(user, 1); got != want {
			t.Errorf("likes_received of user %d: %d, want %d", user, got, want)
		}
	}
	node.Check()
}

// An edge to another shard is rejected before it is proposed if its destination is hidden or being
// deleted. After the deletion, the vertex ID can be used again.
func TestEdgesToMarkedVerticesAreRejected(t *testing.T) {
	t.Parallel()
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 2; c.JobEdgesPerSecond = 40 })
	r := router.New(router.Config{
		Local: node.Store, Self: node.Raft.ID(), Replicas: func(uint32) []string { return []string{node.Raft.ID()} },
	})
	x, n := graphtest.CrossShardPair()
	note := graph.Vertex{Type: 2, ID: n}
	add := func(src uint64) error {
		res, _, err := r.Mutate(context.Background(), []graph.Mutation{
			{Op: graph.OpAdd, Type: 1, Src: src, Dst: n, Time: 1},
			{Op: graph.OpAdd, Type: 1, Src: src, Dst: n + 1000, Time: 1},
		}, graph.WaitBoth)
		graphtest.Must(t, err)
		if res[1].Err != nil {
			t.Errorf("an unrelated edge in the batch failed: %v", res[1].Err)
		}
		return res[0].Err
	}
	graphtest.Must(t, add(x))
	startJob(node, graph.VertexHide, note)
	waitForVertexState(t, node, note, graph.VertexHidden)
	if err := add(x + 1000); !errors.Is(err, graph.ErrHidden) {
		t.Errorf("new edge to a hidden note: got %v, want ErrHidden", err)
	}
	if err := add(x); err != nil && !errors.Is(err, graph.ErrHidden) {
		t.Errorf("existing hidden edge: got %v, want nil or ErrHidden", err)
	}
	startJob(node, graph.VertexUnhide, note)
	waitForVertexState(t, node, note, graph.VertexActive)
	graphtest.Must(t, add(x+1))
	startJob(node, graph.VertexDelete, note)
	if err := add(x + 2); err != nil && !errors.Is(err, graph.ErrDeleting) {
		t.Errorf("edge to a note that is being deleted: got %v, want nil or ErrDeleting", err)
	}
	waitForVertexState(t, node, note, graph.VertexActive)
	graphtest.Must(t, add(x+3))
	if n := node.Count(graph.ListKey{Vertex: note, Type: 1, Dir: graph.In}, graph.AllTime()); n != 1 {
		t.Errorf("got %d edges, want only the one added after the deletion", n)
	}
	for _, bad := range []struct {
		op graph.VertexOp
		v  graph.Vertex
	}{
		{graph.VertexDelete, graph.Vertex{Type: 99, ID: 1}},
		{graph.VertexHide, graph.Vertex{Type: 1, ID: graph.MaxID + 1}}, {9, note},
	} {
		_, err := storetest.VertexJob(context.Background(), r, graph.JobRequest{Op: bad.op, Vertex: bad.v})
		if _, ok := errors.AsType[*graph.InvalidError](err); !ok {
			t.Errorf("operation %d on %v: %v", bad.op, bad.v, err)
		}
	}
	node.Check()
}

// An edge to a hidden vertex is rejected even if the routing node has no replica of that vertex's shard.
func TestEdgesToRemoteMarkedVerticesAreRejected(t *testing.T) {
	t.Parallel()
	pair := storetest.NewPair(t)
	ctx, like := context.Background(), pair.Nodes[0].EdgeType("like")
	isRemote := func(id uint64) bool {
		return pair.Nodes[0].Store.Meta().ShardOf(graph.SlotOf(graph.Vertex{Type: 2, ID: id}))%2 == 1
	}
	n := uint64(1)
	for !isRemote(n) {
		n++
	}
	config := pair.Configs[0]
	config.StateCheckTimeout = time.Minute // A check must not time out on a busy machine.
	r, note := router.New(config), graph.Vertex{Type: 2, ID: n}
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
		_, err := storetest.VertexJob(ctx, r, graph.JobRequest{Op: op, Vertex: note})
		graphtest.Must(t, err)
		poll.Until(t, "the note is "+to.String(), func() bool {
			job, err := storetest.VertexJob(ctx, r, graph.JobRequest{Op: graph.VertexGet, Vertex: note})
			graphtest.Must(t, err)
			return job.State == to
		})
	}
	graphtest.Must(t, add(1)[0])
	change(graph.VertexHide, graph.VertexHidden)
	for i, err := range add(1, 3, 4) {
		if !errors.Is(err, graph.ErrHidden) {
			t.Errorf("add %d to a remote hidden note: got %v, want ErrHidden", i, err)
		}
	}
	change(graph.VertexUnhide, graph.VertexActive)
	graphtest.Must(t, add(5)[0])
	if _, err := storetest.CountEdges(ctx, r, graph.ReadOptions{Level: graph.Linearizable},
		[]graph.ListKey{{Vertex: note, Type: like, Dir: graph.In}}, graph.AllTime(), []uint64{0}); err != nil {
		t.Error(err)
	}
}

// A note with many likes from all shards is deleted during other writes. Each liker loses one edge.
func TestDeleteHighDegreeVertex(t *testing.T) {
	testscale.SkipRace(t, "the job must be large enough to outlast a restart")
	t.Parallel()
	const likers = 20_000
	node := storetest.NewNode(t, true, func(c *store.Config) { c.JobEdgesPerSecond = 1 << 20 })
	note := graph.Vertex{Type: 2, ID: 5}
	for from := uint64(1); from <= likers; from += 1000 {
		var ms []graph.Mutation
		for u := from; u < from+1000; u++ {
			ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: 1, Src: u, Dst: note.ID, Time: 1},
				graph.Mutation{Op: graph.OpAdd, Type: 1, Src: u, Dst: 100 + u%10, Time: 1})
		}
		node.Mutate(ms...)
	}
	startJob(node, graph.VertexDelete, note)
	seen := []uint64{}
	for n := uint64(1); ; n++ {
		node.Add(2, n%500+1, n, 1)
		job, err := storetest.VertexJob(context.Background(), node.Store,
			graph.JobRequest{Op: graph.VertexGet, Vertex: note})
		graphtest.Must(t, err)
		if job.State == graph.VertexActive {
			break
		}
		if job.Total != likers {
			t.Fatalf("job total = %d, want the number of likers", job.Total)
		}
		seen = append(seen, job.Done)
		if n == 100 {
			node.Reopen()
		}
	}
	if !slices.IsSorted(seen) || len(seen) == 0 {
		t.Errorf("got progress %d, want an increasing sequence", seen)
	}
	waitForDeliveries(t, node)
	if n := node.Count(graph.ListKey{Vertex: note, Type: 1, Dir: graph.In}, graph.AllTime()); n != 0 {
		t.Errorf("got %d likes, want 0", n)
	}
	lists := make([]graph.ListKey, likers)
	for i := range lists {
		lists[i] = graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: uint64(i + 1)}, Type: 1, Dir: graph.Out}
	}
	counts := make([]uint64, likers)
	for part := range slices.Chunk(lists, 10_000) {
		_, err := storetest.CountEdges(context.Background(), node.Store, graph.ReadOptions{}, part, graph.AllTime(),
			counts[:len(part)])
		graphtest.Must(t, err)
		for i, n := range counts[:len(part)] {
			if n != 1 {
				t.Fatalf("%v has %d edges, want 1", part[i], n)
			}
		}
	}
	node.Check()
}
