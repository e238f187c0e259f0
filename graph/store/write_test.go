package store_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/snapshot"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// Backpressure must survive a leader change and a split, so a new sender recomputes its backlog.
func TestNewSenderKnowsItsBacklog(t *testing.T) {
	pair := storetest.NewPair(t, func(_ int, c *store.Config) { c.MaxBacklogBytes, c.MaxBacklogAge = 2000, time.Hour })
	ctx, g := context.Background(), pair.Nodes[0].Store
	partitioned := func() error { return fmt.Errorf("partitioned: %w", graph.ErrUnreachable) }
	pair.Fail.Store(&partitioned)
	like, src, n := pair.Nodes[0].EdgeType("like"), pair.UserOn(0), uint64(0)
	from := g.Meta().ShardOf(graph.SlotOf(graph.Vertex{Type: 1, ID: src}))
	add := func() error {
		n++
		for g.Meta().ShardOf(graph.SlotOf(graph.Vertex{Type: 2, ID: n})) != 1 {
			n++
		}
		_, _, err := g.Mutate(ctx, []graph.Mutation{{Op: graph.OpAdd, Type: like, Src: src, Dst: n}}, graph.WaitForward)
		return err
	}
	backlog := func() int {
		stream := g.Replicas.Get(from).Outbox.Stream(1)
		if stream == nil {
			return 0
		}
		bytes, _ := stream.Backlog(time.Now())
		return bytes
	}
	var err error
	for i := 0; err == nil && i < 1000; i++ {
		err = add()
	}
	if !errors.Is(err, graph.ErrBacklogged) {
		t.Fatalf("with a backlog of %d bytes: got %v, want ErrBacklogged", backlog(), err)
	}
	want, rows := backlog(), g.Replicas.Status()[0].OutboxPending
	m := g.Replicas.Get(from)
	graphtest.Must(t, m.Group().Flush(func() {}))
	streams, err := codec.ReadStreams(pair.Nodes[0].State, from)
	graphtest.Must(t, err)
	for what, do := range map[string]func(){
		"a new leader": func() {
			m.Outbox.Stop()
			m.Outbox.Start([]*codec.Stream{streams[1]})
		},
		"a rerouted stream": func() { m.Outbox.Reroute(streams[1], m.Views.Routes().Version) },
	} {
		do()
		poll.Until(t, what+" knows its backlog", func() bool {
			return backlog() == want && g.Replicas.Status()[0].OutboxPending == rows
		})
		if err := add(); !errors.Is(err, graph.ErrBacklogged) {
			t.Errorf("%s: got %v, want ErrBacklogged", what, err)
		}
	}
	pair.Fail.Store(nil)
	poll.Until(t, "the backlog is empty", func() bool {
		return backlog() == 0 && g.Replicas.Status()[0].OutboxPending == 0
	})
	graphtest.Must(t, add())
}

// Many clients add the same edges concurrently, each in a different order.
func TestConcurrentAddsOfSameEdges(t *testing.T) {
	clients, pairs := 16, 1024
	if testscale.Long() {
		clients, pairs = 64, 16384
	}
	node := storetest.NewNode(t, false, nil)
	like := node.EdgeType("like")
	var created, exists atomic.Int64
	var wg sync.WaitGroup
	for c := range clients {
		wg.Go(func() {
			order := rand.New(rand.NewSource(int64(c))).Perm(pairs)
			for len(order) > 0 {
				n := min(len(order), 64)
				ms := make([]graph.Mutation, n)
				for i, p := range order[:n] {
					ms[i] = graph.Mutation{Op: graph.OpAdd, Type: like, Src: uint64(1 + p%128), Dst: uint64(1 + p/128)}
				}
				order = order[n:]
				res, _, err := node.Store.Mutate(context.Background(), ms, graph.WaitBoth)
				if err != nil {
					t.Error(err)
					return
				}
				for _, r := range res {
					switch r.Outcome {
					case graph.Changed:
						created.Add(1)
					case graph.Unchanged:
						exists.Add(1)
					default:
						t.Error(r.Err)
					}
				}
			}
		})
	}
	wg.Wait()
	if created.Load() != int64(pairs) || exists.Load() != int64(pairs*(clients-1)) {
		t.Errorf("got %d created and %d unchanged, want %d and %d",
			created.Load(), exists.Load(), pairs, pairs*(clients-1))
	}
	if r := node.Check(); r.Edges != uint64(2*pairs) {
		t.Errorf("%d edges in all lists, want %d", r.Edges, 2*pairs)
	}
}

// A batch may contain the same edge several times.
func TestBatchAppliesInOrder(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	like := node.EdgeType("like")
	ops := map[string][]graph.Op{
		"add, delete, add":    {graph.OpAdd, graph.OpDelete, graph.OpAdd},
		"delete, add, delete": {graph.OpDelete, graph.OpAdd, graph.OpDelete},
		"twice":               {graph.OpAdd, graph.OpAdd},
	}
	dst := uint64(0)
	for name, seq := range ops {
		for src := uint64(1); src <= 8; src++ { // This covers edges within and between shards.
			dst++
			var ms []graph.Mutation
			want := false
			for _, op := range seq {
				ms = append(ms, graph.Mutation{Op: op, Type: like, Src: src, Dst: dst})
				want = op == graph.OpAdd
			}
			node.Mutate(ms...)
			n := uint64(0)
			if want {
				n = 1
			}
			in := graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: dst}, Type: like, Dir: graph.In}
			if node.Has(like, src, dst) != want || node.Count(in, graph.AllTime()) != n ||
				uint64(len(node.List(graph.ListQuery{List: in, Window: graph.AllTime()}))) != n {
				t.Errorf("%s: the forward or inverse edge is wrong, want exists = %v", name, want)
			}
		}
	}
	node.Check()
}

// Concurrent duplicate adds and deletes take effect once, and so do self-edges.
func TestDuplicateMutations(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	like, follow := node.EdgeType("like"), node.EdgeType("follow")
	parallel := func(n int, m func(i int) graph.Mutation) (changed int64) {
		var c atomic.Int64
		var wg sync.WaitGroup
		for i := range n {
			wg.Go(func() {
				res, _, err := node.Store.Mutate(context.Background(), []graph.Mutation{m(i)}, graph.WaitBoth)
				if err != nil || res[0].Err != nil {
					t.Error(err, res)
				} else if res[0].Changed {
					c.Add(1)
				}
			})
		}
		wg.Wait()
		return c.Load()
	}
	in := graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: 9}, Type: like, Dir: graph.In}
	add := func(int) graph.Mutation { return graph.Mutation{Op: graph.OpAdd, Type: like, Src: 5, Dst: 9} }
	del := func(int) graph.Mutation { return graph.Mutation{Op: graph.OpDelete, Type: like, Src: 5, Dst: 9} }
	if n := parallel(50, add); n != 1 || node.Count(in, graph.AllTime()) != 1 {
		t.Errorf("50 concurrent adds: got %d changes and count %d, want 1 and 1", n, node.Count(in, graph.AllTime()))
	}
	if n := parallel(100, del); n != 1 || node.Count(in, graph.AllTime()) != 0 {
		t.Errorf("100 concurrent deletes: got %d changes and count %d, want 1 and 0",
			n, node.Count(in, graph.AllTime()))
	}
	parallel(200, func(i int) graph.Mutation {
		if i%2 == 0 {
			return add(i)
		}
		return del(i)
	})
	n := node.Count(in, graph.AllTime())
	if n > 1 || node.Has(like, 5, 9) != (n == 1) {
		t.Errorf("after mixed adds and deletes: count %d contradicts exists = %v", n, node.Has(like, 5, 9))
	}
	node.Add(follow, 7, 7, 1)
	out := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 7}, Type: follow}
	back := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 7}, Type: follow, Dir: graph.In}
	if node.Count(out, graph.AllTime()) != 1 || node.Count(back, graph.AllTime()) != 1 {
		t.Error("a self-edge must count once in each direction")
	}
	node.Delete(follow, 7, 7)
	if node.Count(out, graph.AllTime()) != 0 || node.Count(back, graph.AllTime()) != 0 {
		t.Error("a deleted self-edge is still counted")
	}
	node.Check()
}

// An invalid mutation rejects the whole batch, and the error names the field and its limit.
func TestInvalidMutationsAreRejected(t *testing.T) {
	now := time.UnixMicro(1_800_000_000_000_000)
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Now = func() time.Time { return now } })
	like := node.EdgeType("like")
	good := graph.Mutation{Op: graph.OpAdd, Type: like, Src: 1, Dst: 2}
	bad := map[string]struct {
		field  string
		change func(*graph.Mutation)
	}{
		"time in ten years":        {"time", func(m *graph.Mutation) { m.Time = now.AddDate(10, 0, 0).UnixMicro() }},
		"time six minutes ahead":   {"time", func(m *graph.Mutation) { m.Time = now.Add(6 * time.Minute).UnixMicro() }},
		"time -1":                  {"time", func(m *graph.Mutation) { m.Time = -1 }},
		"time at the end of int64": {"time", func(m *graph.Mutation) { m.Time = math.MaxInt64 }},
		"source 2^64-1":            {"src_id", func(m *graph.Mutation) { m.Src = math.MaxUint64 }},
		"destination 2^64-1":       {"dst_id", func(m *graph.Mutation) { m.Dst = math.MaxUint64 }},
		"unknown type":             {"type", func(m *graph.Mutation) { m.Type = 99 }},
		"unknown op":               {"op", func(m *graph.Mutation) { m.Op = 9 }},
		"unknown attribute":        {"properties", func(m *graph.Mutation) { m.Props = []byte{0, 0x40} }},
		"properties": {"properties", func(m *graph.Mutation) {
			m.Props = bytes.Repeat([]byte("p"), graph.MaxProps+1)
		}},
	}
	for name, c := range bad {
		m := good
		c.change(&m)
		_, _, err := node.Store.Mutate(context.Background(), []graph.Mutation{good, m}, graph.WaitBoth)
		var inv *graph.InvalidError
		if !errors.As(err, &inv) || inv.Field != "mutations[1]."+c.field || inv.Limit == "" {
			t.Errorf("%s: %v, want an InvalidError of mutations[1].%s", name, err, c.field)
		}
	}
	for _, n := range []int{0, graph.MaxBatch + 1} {
		if _, _, err := node.Store.Mutate(context.Background(), make([]graph.Mutation, n), graph.WaitBoth); err == nil {
			t.Errorf("a batch of %d mutations was accepted", n)
		}
	}
	if node.Has(like, 1, 2) {
		t.Error("a rejected batch added an edge")
	}
	ok := good
	ok.Time = now.Add(4 * time.Minute).UnixMicro()
	node.Mutate(ok)
	node.Add(like, 1, 3, 0)
	if e := node.List(graph.ListQuery{
		List: graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: like}, Window: graph.AllTime(),
	}); len(e) != 2 || e[1].Time < now.UnixMicro() || e[1].Time > now.UnixMicro()+100 {
		t.Errorf("times: %+v", e)
	}
}

// Edges without a timestamp keep their order of arrival, even within one microsecond.
func TestEdgesWithoutTimeKeepTheirOrder(t *testing.T) {
	now := time.UnixMicro(1_800_000_000_000_000)
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Now = func() time.Time { return now } })
	like := node.EdgeType("like")
	var ms []graph.Mutation
	for i := range 50 {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: like, Src: 1, Dst: uint64(1000 - i)})
	}
	node.Mutate(ms...)
	for i, e := range node.List(graph.ListQuery{
		List: graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: like}, Order: graph.OldestFirst,
		Window: graph.AllTime(),
	}) {
		if e.Neighbor != uint64(1000-i) {
			t.Fatalf("index %d has edge %d, want arrival order", i, e.Neighbor)
		}
	}
}

func TestSymmetricEdges(t *testing.T) {
	s, err := graph.ParseSchema([]byte(`
vertices: [{name: user, id: 1}]
edges: [{name: friend, id: 1, from: user, to: user, symmetric: true}]
`))
	graphtest.Must(t, err)
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Schema = s })
	friend := graph.EdgeType(1)
	for i := uint64(2); i < 20; i++ {
		if !node.Add(friend, i, 1, int64(i)) || node.Add(friend, 1, i, 99) {
			t.Fatal("adding both directions must create exactly one edge")
		}
		if !node.Has(friend, 1, i) || !node.Has(friend, i, 1) {
			t.Fatal("the edge must be visible from both vertices")
		}
		for _, d := range []graph.Direction{graph.Out, graph.In} {
			n := node.Count(graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: i}, Type: friend, Dir: d}, graph.AllTime())
			if n != 1 {
				t.Fatalf("got count %d for user %d, direction %v, want 1", n, i, d)
			}
		}
		def, _ := node.Store.Meta().Schema().EdgeTypeByID(friend)
		qs, e := []graph.Lookup{storetest.EdgeLookup(graph.LookupEdge, def, i, 1)}, make([]graph.LookupResult, 1)
		_, err := node.Router().Lookup(context.Background(), graph.ReadOptions{}, qs, graph.AllTime(), e)
		if err != nil || !e[0].Found || e[0].Time != int64(i) {
			t.Fatalf("Lookup = %+v, %v, want the edge to user 1", e, err)
		}
	}
	if n := node.Count(graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: friend}, graph.AllTime()); n != 18 {
		t.Fatalf("got %d friends, want 18", n)
	}
	if !node.Delete(friend, 3, 1) || node.Has(friend, 1, 3) {
		t.Fatal("deleting the reverse direction did not delete the edge")
	}
	if _, _, err := node.Store.Mutate(context.Background(),
		[]graph.Mutation{{Op: graph.OpAdd, Type: friend, Src: 5, Dst: 5}}, graph.WaitBoth); err == nil {
		t.Fatal("a symmetric self-edge was accepted")
	}
	if exported := len(exportAll(node, 1, snapshot.ExportQuery{}).Edges); exported != 17 {
		t.Fatalf("%d edges exported, want 17", exported)
	}
	node.Check()
}

// Forward and inverse edges agree no matter when a write is canceled.
func TestCanceledWritesStayConsistent(t *testing.T) {
	node := storetest.NewNode(t, false, nil)
	like := node.EdgeType("like")
	n := testscale.RaiseForLong(300, 10_000)
	var acked sync.Map
	var wg sync.WaitGroup
	for c := range 8 {
		wg.Go(func() {
			rng := rand.New(rand.NewSource(int64(c)))
			for i := range n / 8 {
				ctx, cancel := context.WithTimeout(context.Background(), time.Duration(rng.Intn(4000))*time.Microsecond)
				m := graph.Mutation{
					Op: graph.OpAdd, Type: like, Src: uint64(c*1000 + i + 1), Dst: uint64(rng.Intn(20) + 1),
				}
				res, _, err := node.Store.Mutate(ctx, []graph.Mutation{m}, graph.WaitBoth)
				cancel()
				switch {
				case err != nil:
					t.Error(err)
				case res[0].Err == nil || errors.Is(res[0].Err, graph.ErrInversePending):
					acked.Store(m.Src, m.Dst)
				case res[0].Outcome == graph.Failed && !errors.Is(res[0].Err, context.DeadlineExceeded),
					res[0].Outcome == graph.Unknown && !errors.Is(res[0].Err, kv.ErrOutcomeUnknown):
					t.Error(res[0])
				}
			}
		})
	}
	wg.Wait()
	waitForDeliveries(t, node)
	acked.Range(func(src, dst any) bool {
		if !node.Has(like, src.(uint64), dst.(uint64)) {
			t.Errorf("acknowledged edge %v -> %v is missing", src, dst)
		}
		return true
	})
	node.Check()
}

// A new shard has a leader shortly before it is initialized. Writes must not enter its log until then.
func TestWriteBeforeInitializationIsRetryable(t *testing.T) {
	for range 3 {
		node := &storetest.Node{T: t, Dir: t.TempDir(), InMemory: true}
		node.Config = store.Config{Shards: 1, PageKey: graphtest.PageKey}
		graphtest.Must(t, node.TryOpen())
		t.Cleanup(node.Close)
		poll.Until(t, "a write succeeds", func() bool {
			_, err := storetest.SetCounter(t.Context(), node.Store, graph.CounterRef{Key: "k"}, 1, 0)
			if err != nil && !errors.Is(err, kv.ErrNotLeader) {
				t.Fatal(err)
			}
			return err == nil
		})
	}
}
