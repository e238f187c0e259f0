package store_test

import (
	"context"
	"errors"
	"math"
	"math/rand"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

func TestDestroyedReplicaIsNotLeader(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	g := node.Store
	replicaID, err := node.Raft.ReplicaOf(0)
	if err != nil {
		t.Fatal(err)
	}
	if err := g.Replicas.DestroyReplica(0, replicaID); err != nil {
		t.Fatal(err)
	}
	_, err = g.Replicas.Lookup(0)
	if !errors.Is(err, kv.ErrNotLeader) {
		t.Fatalf("unexpected error: %v", err)
	}
}

// A router may send a read to any replica, so the replica itself must enforce the staleness limit.
func TestStaleReplicaRejectsMinimizeLatencyReads(t *testing.T) {
	g := store.OpenWithoutRaft(t, 1, nil)
	m := g.Replicas.Get(0).Machine
	graphtest.MustApply(t, m, 1,
		graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 1, Dst: 2, Time: 3}))
	var exists [1]bool
	_, err := storetest.HasEdges(t.Context(), g, graph.ReadOptions{}, 1, []uint64{1}, []uint64{2}, exists[:])
	if !errors.Is(err, kv.ErrNotLeader) {
		t.Errorf("Lookup = %v, %v, want a retryable error", exists, err)
	}

	satisfied := graph.ReadOptions{Token: &graph.Token{}}
	_, err = storetest.HasEdges(t.Context(), g, satisfied, 1, []uint64{1}, []uint64{2}, exists[:])
	if !errors.Is(err, kv.ErrNotLeader) {
		t.Errorf("Lookup with a token = %v, %v, want a retryable error", exists, err)
	}
}

// Only ReadIndex shows that a replica has every acknowledged write, and it needs a running Raft group.
func TestLinearizableReadNeedsReadIndex(t *testing.T) {
	g := store.OpenWithoutRaft(t, 1, nil)
	graphtest.MustApply(t, g.Replicas.Get(0).Machine, 1,
		graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 1, Dst: 2, Time: 3}))

	var exists [1]bool
	opts := graph.ReadOptions{Level: graph.Linearizable}
	_, err := storetest.HasEdges(t.Context(), g, opts, 1, []uint64{1}, []uint64{2}, exists[:])
	if !errors.Is(err, kv.ErrNotLeader) {
		t.Errorf("HasEdges = %v, %v, want ErrNotLeader", exists, err)
	}
}

func TestReplicaBehindTokenRejectsRead(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	g := node.Store
	g.SetTokenWaitTimeout(time.Millisecond)
	node.Add(1, 1, 2, 3)
	m := g.Replicas.Get(0).Machine

	// The token describes a write that only other replicas have applied so far.
	written := graph.SlotPosition{
		Slot:     graph.SlotOf(graph.Vertex{Type: 1, ID: 1}),
		Position: m.Views().Peek().Position + 1,
	}
	opts := graph.ReadOptions{
		Token: &graph.Token{Seen: []graph.SlotPosition{written}},
	}
	var exists [1]bool
	_, err := storetest.HasEdges(t.Context(), g, opts, 1, []uint64{1}, []uint64{3}, exists[:])
	if !errors.Is(err, graph.ErrNotFresh) {
		t.Fatalf("before the write: HasEdges = %v, %v, want ErrNotFresh", exists, err)
	}

	node.Add(1, 1, 3, 4)
	_, err = storetest.HasEdges(t.Context(), g, opts, 1, []uint64{1}, []uint64{3}, exists[:])
	if err != nil || !exists[0] {
		t.Errorf("after the write: HasEdges = %v, %v, want true", exists, err)
	}
}

// A replica may close just after a read has found it, for example because it moves to another node.
func TestReadOfClosedReplicaIsRetryable(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	g := node.Store
	node.Add(1, 1, 2, 3)
	g.Replicas.Get(0).Views.Close()

	var exists [1]bool
	if _, err := storetest.HasEdges(t.Context(), g, graph.ReadOptions{}, 1, []uint64{1},
		[]uint64{2}, exists[:]); !graph.CanRetryRead(err) {
		t.Errorf("Lookup = %v, %v, want a retryable error", exists, err)
	}
}

// Installing a Raft snapshot removes rows from open views. A read must not report them as absent.
func TestReadDuringSnapshotInstallIsRetryable(t *testing.T) {
	node := storetest.NewNode(t, false, func(c *store.Config) { c.Shards = 1 })
	node.Add(1, 1, 2, 1)
	graphtest.Must(t, node.WrittenState().Flush())
	m := node.Store.Replicas.Get(0).Machine
	r := node.Store.NewReadTxn(graph.ReadOptions{}, nil)
	defer r.Close()
	_, err := store.SlotView(r, t.Context(), graph.SlotOf(graph.Vertex{Type: 1, ID: 1}), graph.HotKey{})
	graphtest.Must(t, err)
	m.BeforeReplace()
	next, err := node.State.Replace(m.Parts())
	graphtest.Must(t, err)
	graphtest.Must(t, next.Commit(nil))
	def, _ := node.Store.Meta().Schema().EdgeTypeByID(1)
	exists := make([]graph.LookupResult, 1)
	_, err = store.Lookup(r, t.Context(), []graph.Lookup{storetest.EdgeLookup(graph.LookupExists, def, 1, 2)},
		graph.AllTime(), exists)
	if !graph.CanRetryRead(err) {
		t.Errorf("Lookup = %v, %v, want a retryable error", exists, err)
	}
	err = store.ReadFills(r, t.Context(), []graph.FillRequest{
		{Kind: graph.FillNewest, List: graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: 1}, Edges: 10},
	}, make([]graph.Fill, 1))
	if !graph.CanRetryRead(err) {
		t.Errorf("ReadFills = %v, want a retryable error", err)
	}
}

// ReadChanges must not advance past rows that a snapshot removed, or caches would miss those
// changes.
func TestReadChangesDuringSnapshotInstallIsRetryable(t *testing.T) {
	node := storetest.NewNode(t, false, func(c *store.Config) {
		c.Shards = 1
		c.Retention = graph.Retention{Entries: 1000}
	})
	node.Add(1, 1, 2, 1)
	b, err := node.Store.ChangeBounds(0)
	graphtest.Must(t, err)
	ctx := hookedContext{t.Context(), sync.OnceFunc(node.Store.Replicas.Get(0).Machine.BeforeReplace)}
	batch, err := node.Store.ReadChanges(ctx, graph.ChangesRequest{After: b.Trimmed})
	if batch != nil || !graph.CanRetryRead(err) {
		t.Errorf("got %+v and error %v, want no progress and a retryable error", batch, err)
	}
}

// hookedContext calls onCheck whenever a read checks for cancellation, which it does after each row.
type hookedContext struct {
	context.Context
	onCheck func()
}

func (c hookedContext) Err() error {
	c.onCheck()
	return c.Context.Err()
}

func TestLongReadsStopWhenCanceled(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	follow := node.EdgeType("follow")
	user, _ := node.Store.Meta().Schema().VertexType("user")
	var ms []graph.Mutation
	for k := range uint64(3000) {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: follow, Src: 1, Dst: 2 + k, Time: int64(k + 1)})
	}
	node.MutateAll(ms)
	ctx := &countdownContext{Context: context.Background(), left: 3}
	reads := []graph.ListRead{
		{
			List:   graph.ListKey{Vertex: graph.Vertex{Type: user, ID: 1}, Type: follow, Dir: graph.Out},
			Window: graph.AllTime(), Limit: 3000,
		},
	}
	runs := make([]graph.ListRun, 1)
	_, err := node.Store.ReadLists(ctx, graph.ReadOptions{}, reads, runs)
	if !errors.Is(err, context.Canceled) || len(runs[0].Neighbors) > 3*store.EdgesPerCancelCheck {
		t.Errorf("ReadLists returned %v after %d edges, want an early cancellation", err, len(runs[0].Neighbors))
	}
	neighbors := make([]uint64, 3000)
	for i := range neighbors {
		neighbors[i] = uint64(i + 1)
	}
	ctx.left = 2
	found := make([]graph.FoundNeighbors, 1)
	_, err = node.Store.FindNeighbors(ctx, graph.ReadOptions{}, []graph.ListKey{reads[0].List}, neighbors, found)
	if !errors.Is(err, context.Canceled) || len(found[0].Indexes) > 2*store.EdgesPerCancelCheck {
		t.Errorf("FindNeighbors returned %v after %d neighbors, want an early cancellation", err, len(found[0].Indexes))
	}
}

// countdownContext reports cancellation after a given number of calls to Err.
type countdownContext struct {
	context.Context
	left int
}

func (c *countdownContext) Err() error {
	c.left--
	if c.left < 0 {
		return context.Canceled
	}
	return nil
}

func TestHotKeyAndListStats(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	s := node.Store.Meta().Schema()
	def, _ := s.EdgeType("like")
	var ms []graph.Mutation
	for i := uint64(1); i <= 300; i++ {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: def.ID, Src: i, Dst: 7})
	}
	_, _, err := node.Store.Mutate(context.Background(), ms, graph.WaitBoth)
	graphtest.Must(t, err)
	note := def.InverseList(7)
	isNote := func(l graph.HotKeyLoad) bool { return l.Vertex == note.Vertex && l.Writes > 0 }
	if hot := node.Store.TakeHotKeys(); !slices.ContainsFunc(hot, isNote) {
		t.Errorf("TakeHotKeys = %+v, want writes to the note", hot)
	}

	// A blind write does not learn the length of its list, so only a read is sure to record it.
	_, err = storetest.CountEdges(t.Context(), node.Store, graph.ReadOptions{Level: graph.Linearizable},
		[]graph.ListKey{note}, graph.AllTime(), make([]uint64, 1))
	graphtest.Must(t, err)
	long := node.Store.LongestLists(10)
	if len(long) != 1 || long[0].List != note || long[0].Count != 300 {
		t.Errorf("LongestLists = %+v, want one list of 300 edges", long)
	}
	shape, err := node.Store.ListShape(context.Background(), note)
	if err != nil || shape.Count != 300 || shape.Pages() < 1 {
		t.Errorf("ListShape = %+v, %v, want 300 edges", shape, err)
	}

	poll.Until(t, "the note is hidden", func() bool {
		hide := graph.JobRequest{Op: graph.VertexHide, Vertex: note.Vertex}
		job, err := storetest.VertexJob(t.Context(), node.Store, hide)
		graphtest.Must(t, err)
		return job.State == graph.VertexHidden
	})
	if long := node.Store.LongestLists(10); len(long) != 0 {
		t.Errorf("LongestLists = %+v, want no list of a hidden vertex", long)
	}

	if _, err := node.Store.ListShape(context.Background(), graph.ListKey{Type: 999}); err == nil {
		t.Error("ListShape accepted an unknown edge type")
	}
}

// Pagination handles equal timestamps, adjacent timestamps and lists that end at a page boundary.
func TestPaginationWithEqualTimes(t *testing.T) {
	n := testscale.RaiseForLong(1000, 10_000)
	node := storetest.NewNode(t, true, nil)
	like := node.EdgeType("like")
	load := func(src uint64, n int, time func(i int) int64) {
		for from := 0; from < n; from += 500 {
			var ms []graph.Mutation
			for i := from; i < min(n, from+500); i++ {
				ms = append(ms, graph.Mutation{
					Op: graph.OpAdd, Type: like, Src: src, Dst: uint64(n - i), Time: time(i),
				})
			}
			node.Mutate(ms...)
		}
	}
	load(1, n, func(int) int64 { return 1000 })
	load(2, n, func(i int) int64 { return 1_700_000_000_000_000 + int64(i) })
	for src := uint64(1); src <= 2; src++ {
		q := graph.ListQuery{
			List: graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: src}, Type: like}, PageSize: 7,
			Window: graph.AllTime(),
		}
		newest := node.List(q)
		q.Order = graph.OldestFirst
		oldest := node.List(q)
		if len(newest) != n || len(oldest) != n {
			t.Fatalf("%d and %d edges, want %d", len(newest), len(oldest), n)
		}
		for i := range oldest {
			if oldest[i].Neighbor != newest[n-1-i].Neighbor {
				t.Fatal("NewestFirst is not the reverse of OldestFirst")
			}
			if src == 2 && oldest[i].Neighbor != uint64(n-i) {
				t.Fatal("edges are not ordered by time")
			}
		}
	}
	for i, size := range []int{0, 1, 7, 14} {
		src := uint64(10 + i)
		if size > 0 {
			load(src, size, func(int) int64 { return 5 })
		}
		calls, q := 0, graph.ListQuery{
			List: graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: src}, Type: like}, PageSize: 7,
			Window: graph.AllTime(),
		}
		for got := 0; ; calls++ {
			p, err := node.Store.ListEdges(context.Background(), graph.ReadOptions{}, q)
			graphtest.Must(t, err)
			got += len(p.Edges)
			q.PageToken = p.Next
			if p.Next == "" {
				if got != size {
					t.Errorf("%d edges, want %d", got, size)
				}
				break
			}
		}
		if calls > (size+6)/7 {
			t.Errorf("listing %d edges took too many calls: %d", size, calls+1)
		}
	}
}

func TestInvalidListQueriesAreRejected(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	like := node.EdgeType("like")
	for i := range 20 {
		node.Add(like, 1, uint64(i+1), int64(i+1))
		node.Add(like, 2, uint64(i+1), int64(i+1))
	}
	q := graph.ListQuery{
		List: graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: like}, PageSize: 3, Window: graph.AllTime(),
	}
	page, err := node.Store.ListEdges(context.Background(), graph.ReadOptions{}, q)
	graphtest.Must(t, err)
	flipped := []byte(page.Next)
	flipped[len(flipped)/2] ^= 1
	other := q
	other.List.Vertex.ID = 2
	foreign, err := graph.ParsePageCursor(graphtest.PageKey,
		&graph.ListQuery{List: q.List, Window: graph.AllTime(), PageToken: page.Next})
	graphtest.Must(t, err)
	bad := map[string]func(*graph.ListQuery){
		"page_size -1":     func(q *graph.ListQuery) { q.PageSize = -1 },
		"page_size 2^31-1": func(q *graph.ListQuery) { q.PageSize = math.MaxInt32 },
		"random bytes":     func(q *graph.ListQuery) { q.PageToken = "AAAA" },
		"not base64":       func(q *graph.ListQuery) { q.PageToken = "\x00\xff" },
		"truncated":        func(q *graph.ListQuery) { q.PageToken = page.Next[:len(page.Next)-1] },
		"altered":          func(q *graph.ListQuery) { q.PageToken = string(flipped) },
		"other vertex":     func(q *graph.ListQuery) { q.List.Vertex.ID = 2; q.PageToken = page.Next },
		"other order":      func(q *graph.ListQuery) { q.Order = graph.OldestFirst; q.PageToken = page.Next },
		"other window":     func(q *graph.ListQuery) { q.Window.Since = 1; q.PageToken = page.Next },
		"other cluster": func(q *graph.ListQuery) {
			q.PageToken = foreign.Encode([]byte("another key of sufficient length"), q)
		},
		"very long":            func(q *graph.ListQuery) { q.PageToken = string(make([]byte, 1<<20)) },
		"skip with token":      func(q *graph.ListQuery) { q.PageToken, q.Skip = page.Next, 1 },
		"window with ID order": func(q *graph.ListQuery) { q.Order = graph.IDAscending; q.Window.Since = 1 },
		"reversed window":      func(q *graph.ListQuery) { q.Window = graph.Window{Since: 5, Until: 4} },
		"unknown order":        func(q *graph.ListQuery) { q.Order = 9 },
		"unknown type":         func(q *graph.ListQuery) { q.List.Type = 99 },
		"wrong vertex type":    func(q *graph.ListQuery) { q.List.Vertex.Type = 2 },
		"reserved id":          func(q *graph.ListQuery) { q.List.Vertex.ID = graph.MaxID + 1 },
		"id 2^64-1":            func(q *graph.ListQuery) { q.List.Vertex.ID = math.MaxUint64 },
	}
	for name, change := range bad {
		query := q
		change(&query)
		_, err := node.Store.ListEdges(context.Background(), graph.ReadOptions{}, query)
		var inv *graph.InvalidError
		if !errors.As(err, &inv) || inv.Field == "" {
			t.Errorf("%s: %v, want an InvalidError", name, err)
		}
	}
	// A valid token for a list that has become empty yields an empty last page.
	for i := range 20 {
		node.Delete(like, 1, uint64(i+1))
	}
	q.PageToken = page.Next
	page, err = node.Store.ListEdges(context.Background(), graph.ReadOptions{}, q)
	if err != nil || len(page.Edges) != 0 || page.Next != "" {
		t.Errorf("got %+v, %v, want an empty last page", page, err)
	}
}

// An edge that exists throughout a listing appears exactly once.
func TestListingIsStableWhileTheListChanges(t *testing.T) {
	opt := edgelist.DefaultOptions()
	opt.SplitEntries, opt.MaxChildren = 8, 5
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Lists = opt })
	like := node.EdgeType("like")
	rng := rand.New(rand.NewSource(1))
	for i := uint64(1); i <= 200; i++ {
		node.Add(like, 1, i*2, int64(rng.Intn(20)+1))
	}
	for _, order := range []graph.Order{graph.NewestFirst, graph.OldestFirst, graph.IDAscending, graph.IDDescending} {
		seen := map[uint64]int{}
		q := graph.ListQuery{
			List: graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: like}, Order: order, PageSize: 7,
			Window: graph.AllTime(),
		}
		for {
			p, err := node.Store.ListEdges(context.Background(), graph.ReadOptions{}, q)
			graphtest.Must(t, err)
			for _, e := range p.Edges {
				seen[e.Neighbor]++
			}
			q.PageToken = p.Next
			if p.Next == "" {
				break
			}
			var ms []graph.Mutation
			for range 10 { // Add and delete odd IDs.
				id := uint64(rng.Intn(200))*2 + 1
				ms = append(ms, graph.Mutation{
					Op: graph.Op(1 + rng.Intn(2)), Type: like, Src: 1, Dst: id, Time: int64(rng.Intn(20) + 1),
				})
			}
			node.Mutate(ms...)
		}
		for i := uint64(1); i <= 200; i++ {
			if seen[i*2] != 1 {
				t.Errorf("order %d: edge %d appeared %d times", order, i*2, seen[i*2])
			}
		}
	}
}
