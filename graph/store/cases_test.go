package store_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/snapshot"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
)

// long makes a test as large as the case was in the field.
func long() bool { return os.Getenv("LIANA_LONG") != "" }

// Case 1: many clients insert the same set at once, each in another order.
func TestCase1SameEdgesFromManyClients(t *testing.T) {
	clients, pairs := 16, 1024
	if long() {
		clients, pairs = 64, 16384
	}
	w := storetest.NewNode(t, false, nil)
	like := w.EdgeType("like")
	var created, there atomic.Int64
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
				res, _, err := w.Store.Mutate(context.Background(), ms, graph.WaitBoth)
				if err != nil {
					t.Error(err)
					return
				}
				for _, r := range res {
					switch r.Outcome {
					case graph.Changed:
						created.Add(1)
					case graph.Unchanged:
						there.Add(1)
					default:
						t.Error(r.Err)
					}
				}
			}
		})
	}
	wg.Wait()
	if created.Load() != int64(pairs) || there.Load() != int64(pairs*(clients-1)) {
		t.Errorf("%d created, %d already there; want %d and %d", created.Load(), there.Load(), pairs, pairs*(clients-1))
	}
	if r := w.Check(); r.Edges != uint64(2*pairs) {
		t.Errorf("%d edges in all lists, want %d", r.Edges, 2*pairs)
	}
}

// Case 2: the same edge several times in one batch.
func TestCase2OneBatchActsInOrder(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	like := w.EdgeType("like")
	ops := map[string][]graph.Op{
		"add, delete, add":    {graph.OpAdd, graph.OpDelete, graph.OpAdd},
		"delete, add, delete": {graph.OpDelete, graph.OpAdd, graph.OpDelete},
		"twice":               {graph.OpAdd, graph.OpAdd},
	}
	dst := uint64(0)
	for name, seq := range ops {
		for src := uint64(1); src <= 8; src++ { // pairs in one shard and across
			dst++
			var ms []graph.Mutation
			want := false
			for _, op := range seq {
				ms = append(ms, graph.Mutation{Op: op, Type: like, Src: src, Dst: dst})
				want = op == graph.OpAdd
			}
			w.Mutate(ms...)
			n := uint64(0)
			if want {
				n = 1
			}
			in := graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: dst}, Type: like, Dir: graph.In}
			if w.Has(like, src, dst) != want || w.Count(in, graph.AllTime()) != n || uint64(len(w.List(graph.ListQuery{List: in, Window: graph.AllTime()}))) != n {
				t.Errorf("%s: the two sides do not agree on %v", name, want)
			}
		}
	}
	w.Check()
}

// Cases 4 and 6: double clicks, alternation, self-likes, deletes that come twice.
func TestCase4And6DoubleClicks(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	like, follow := w.EdgeType("like"), w.EdgeType("follow")
	parallel := func(n int, m func(i int) graph.Mutation) (changed int64) {
		var c atomic.Int64
		var wg sync.WaitGroup
		for i := range n {
			wg.Go(func() {
				res, _, err := w.Store.Mutate(context.Background(), []graph.Mutation{m(i)}, graph.WaitBoth)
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
	if n := parallel(50, add); n != 1 || w.Count(in, graph.AllTime()) != 1 {
		t.Errorf("50 adds at once: %d changed, count %d", n, w.Count(in, graph.AllTime()))
	}
	if n := parallel(100, del); n != 1 || w.Count(in, graph.AllTime()) != 0 {
		t.Errorf("100 deletes at once: %d changed, count %d", n, w.Count(in, graph.AllTime()))
	}
	parallel(200, func(i int) graph.Mutation {
		if i%2 == 0 {
			return add(i)
		}
		return del(i)
	})
	n := w.Count(in, graph.AllTime())
	if n > 1 || w.Has(like, 5, 9) != (n == 1) {
		t.Errorf("after alternation: count %d, has %v", n, w.Has(like, 5, 9))
	}
	w.Add(follow, 7, 7, 1)
	out := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 7}, Type: follow}
	back := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 7}, Type: follow, Dir: graph.In}
	if w.Count(out, graph.AllTime()) != 1 || w.Count(back, graph.AllTime()) != 1 {
		t.Error("a self-edge counts once in each direction")
	}
	w.Delete(follow, 7, 7)
	if w.Count(out, graph.AllTime()) != 0 || w.Count(back, graph.AllTime()) != 0 {
		t.Error("a self-edge is gone from both directions")
	}
	w.Check()
}

// Cases 10 and 12: pages through ties, at page borders, and times a microsecond apart.
func TestCase10And12PagesThroughTies(t *testing.T) {
	n := 1000
	if long() {
		n = 10_000
	}
	w := storetest.NewNode(t, true, nil)
	like := w.EdgeType("like")
	load := func(src uint64, n int, time func(i int) int64) {
		for from := 0; from < n; from += 500 {
			var ms []graph.Mutation
			for i := from; i < min(n, from+500); i++ {
				ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: like, Src: src, Dst: uint64(n - i), Time: time(i)})
			}
			w.Mutate(ms...)
		}
	}
	load(1, n, func(int) int64 { return 1000 })
	load(2, n, func(i int) int64 { return 1_700_000_000_000_000 + int64(i) })
	for src := uint64(1); src <= 2; src++ {
		q := graph.ListQuery{List: graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: src}, Type: like}, PageSize: 7, Window: graph.AllTime()}
		newest := w.List(q)
		q.Order = graph.OldestFirst
		oldest := w.List(q)
		if len(newest) != n || len(oldest) != n {
			t.Fatalf("%d and %d edges, want %d", len(newest), len(oldest), n)
		}
		for i := range oldest {
			if oldest[i].Peer != newest[n-1-i].Peer {
				t.Fatal("the two directions are not mirrors of each other")
			}
			if src == 2 && oldest[i].Peer != uint64(n-i) {
				t.Fatal("order is that of the likes' times, not of the ids")
			}
		}
	}
	for i, size := range []int{0, 1, 7, 14} {
		src := uint64(10 + i)
		if size > 0 {
			load(src, size, func(int) int64 { return 5 })
		}
		calls, q := 0, graph.ListQuery{List: graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: src}, Type: like}, PageSize: 7, Window: graph.AllTime()}
		for got := 0; ; calls++ {
			p, err := w.Store.ListEdges(context.Background(), graph.ReadOptions{}, q)
			graphtest.Must(t, err)
			got += len(p.Edges)
			if q.PageToken = p.Next; p.Next == "" {
				if got != size {
					t.Errorf("%d edges, want %d", got, size)
				}
				break
			}
		}
		if calls > (size+6)/7 {
			t.Errorf("a list of %d takes %d calls", size, calls+1)
		}
	}
}

// Case 11: page sizes and page tokens that were never given out.
func TestCase11BadPagesAreRefused(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	like := w.EdgeType("like")
	for i := range 20 {
		w.Add(like, 1, uint64(i+1), int64(i+1))
		w.Add(like, 2, uint64(i+1), int64(i+1))
	}
	q := graph.ListQuery{List: graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: like}, PageSize: 3, Window: graph.AllTime()}
	page, err := w.Store.ListEdges(context.Background(), graph.ReadOptions{}, q)
	graphtest.Must(t, err)
	flipped := []byte(page.Next)
	flipped[len(flipped)/2] ^= 1
	other := q
	other.List.Vertex.ID = 2
	foreign, err := graph.ParsePageCursor(graphtest.PageKey, &graph.ListQuery{List: q.List, Window: graph.AllTime(), PageToken: page.Next})
	graphtest.Must(t, err)
	bad := map[string]func(*graph.ListQuery){
		"page_size -1":        func(q *graph.ListQuery) { q.PageSize = -1 },
		"page_size 2^31-1":    func(q *graph.ListQuery) { q.PageSize = math.MaxInt32 },
		"random bytes":        func(q *graph.ListQuery) { q.PageToken = "AAAA" },
		"not base64":          func(q *graph.ListQuery) { q.PageToken = "\x00\xff" },
		"cut":                 func(q *graph.ListQuery) { q.PageToken = page.Next[:len(page.Next)-1] },
		"altered":             func(q *graph.ListQuery) { q.PageToken = string(flipped) },
		"other vertex":        func(q *graph.ListQuery) { q.List.Vertex.ID = 2; q.PageToken = page.Next },
		"other order":         func(q *graph.ListQuery) { q.Order = graph.OldestFirst; q.PageToken = page.Next },
		"other window":        func(q *graph.ListQuery) { q.Window.Since = 1; q.PageToken = page.Next },
		"other cluster":       func(q *graph.ListQuery) { q.PageToken = foreign.Encode([]byte("another key of sufficient length"), q) },
		"very long":           func(q *graph.ListQuery) { q.PageToken = string(make([]byte, 1<<20)) },
		"skip with token":     func(q *graph.ListQuery) { q.PageToken, q.Skip = page.Next, 1 },
		"window with by id":   func(q *graph.ListQuery) { q.Order = graph.IDAscending; q.Window.Since = 1 },
		"window turned round": func(q *graph.ListQuery) { q.Window = graph.Window{Since: 5, Until: 4} },
		"unknown order":       func(q *graph.ListQuery) { q.Order = 9 },
		"unknown type":        func(q *graph.ListQuery) { q.List.Type = 99 },
		"wrong vertex type":   func(q *graph.ListQuery) { q.List.Vertex.Type = 2 },
		"id 0":                func(q *graph.ListQuery) { q.List.Vertex.ID = 0 },
		"id 2^64-1":           func(q *graph.ListQuery) { q.List.Vertex.ID = math.MaxUint64 },
	}
	for name, change := range bad {
		query := q
		change(&query)
		_, err := w.Store.ListEdges(context.Background(), graph.ReadOptions{}, query)
		var inv *graph.InvalidError
		if !errors.As(err, &inv) || inv.Field == "" {
			t.Errorf("%s: %v, want an InvalidError", name, err)
		}
	}
	// A valid token after the list has shrunk to nothing is an empty last page.
	for i := range 20 {
		w.Delete(like, 1, uint64(i+1))
	}
	q.PageToken = page.Next
	page, err = w.Store.ListEdges(context.Background(), graph.ReadOptions{}, q)
	if err != nil || len(page.Edges) != 0 || page.Next != "" {
		t.Errorf("after the list has shrunk: %+v, %v", page, err)
	}
}

// P7: an edge that is there during the whole listing appears exactly once.
func TestListingIsStableWhileTheListChanges(t *testing.T) {
	opt := edgelist.DefaultOptions()
	opt.SplitEntries, opt.MaxChildren = 8, 5
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Lists = opt })
	like := w.EdgeType("like")
	rng := rand.New(rand.NewSource(1))
	for i := uint64(1); i <= 200; i++ {
		w.Add(like, 1, i*2, int64(rng.Intn(20)+1))
	}
	for _, order := range []graph.Order{graph.NewestFirst, graph.OldestFirst, graph.IDAscending, graph.IDDescending} {
		seen := map[uint64]int{}
		q := graph.ListQuery{List: graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: like}, Order: order, PageSize: 7, Window: graph.AllTime()}
		for {
			p, err := w.Store.ListEdges(context.Background(), graph.ReadOptions{}, q)
			graphtest.Must(t, err)
			for _, e := range p.Edges {
				seen[e.Peer]++
			}
			if q.PageToken = p.Next; p.Next == "" {
				break
			}
			var ms []graph.Mutation
			for range 10 { // odd ids come and go
				id := uint64(rng.Intn(200))*2 + 1
				ms = append(ms, graph.Mutation{Op: graph.Op(1 + rng.Intn(2)), Type: like, Src: 1, Dst: id, Time: int64(rng.Intn(20) + 1)})
			}
			w.Mutate(ms...)
		}
		for i := uint64(1); i <= 200; i++ {
			if seen[i*2] != 1 {
				t.Errorf("order %d: edge %d appeared %d times", order, i*2, seen[i*2])
			}
		}
	}
}

// Case 40, and the bad input of writes: refused with field and limit, nothing changed.
func TestCase40BadMutationsAreRefused(t *testing.T) {
	now := time.UnixMicro(1_800_000_000_000_000)
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Now = func() time.Time { return now } })
	like := w.EdgeType("like")
	good := graph.Mutation{Op: graph.OpAdd, Type: like, Src: 1, Dst: 2}
	bad := map[string]struct {
		field  string
		change func(*graph.Mutation)
	}{
		"time in ten years":        {"time", func(m *graph.Mutation) { m.Time = now.AddDate(10, 0, 0).UnixMicro() }},
		"time six minutes ahead":   {"time", func(m *graph.Mutation) { m.Time = now.Add(6 * time.Minute).UnixMicro() }},
		"time -1":                  {"time", func(m *graph.Mutation) { m.Time = -1 }},
		"time at the end of int64": {"time", func(m *graph.Mutation) { m.Time = math.MaxInt64 }},
		"source 0":                 {"src_id", func(m *graph.Mutation) { m.Src = 0 }},
		"source 2^64-1":            {"src_id", func(m *graph.Mutation) { m.Src = math.MaxUint64 }},
		"destination 0":            {"dst_id", func(m *graph.Mutation) { m.Dst = 0 }},
		"destination 2^64-1":       {"dst_id", func(m *graph.Mutation) { m.Dst = math.MaxUint64 }},
		"unknown type":             {"type", func(m *graph.Mutation) { m.Type = 99 }},
		"unknown op":               {"op", func(m *graph.Mutation) { m.Op = 9 }},
		"properties":               {"properties", func(m *graph.Mutation) { m.Props = make([]byte, graph.MaxProps+1) }},
	}
	for name, c := range bad {
		m := good
		c.change(&m)
		_, _, err := w.Store.Mutate(context.Background(), []graph.Mutation{good, m}, graph.WaitBoth)
		var inv *graph.InvalidError
		if !errors.As(err, &inv) || inv.Field != "mutations[1]."+c.field || inv.Limit == "" {
			t.Errorf("%s: %v, want an InvalidError of mutations[1].%s", name, err, c.field)
		}
	}
	for _, n := range []int{0, graph.MaxBatch + 1} {
		if _, _, err := w.Store.Mutate(context.Background(), make([]graph.Mutation, n), graph.WaitBoth); err == nil {
			t.Errorf("a batch of %d was taken", n)
		}
	}
	if w.Has(like, 1, 2) {
		t.Error("a refused batch changed something")
	}
	ok := good
	ok.Time = now.Add(4 * time.Minute).UnixMicro()
	w.Mutate(ok)
	w.Add(like, 1, 3, 0)
	if e := w.List(graph.ListQuery{List: graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: like}, Window: graph.AllTime()}); len(e) != 2 || e[1].Time < now.UnixMicro() || e[1].Time > now.UnixMicro()+100 {
		t.Errorf("times: %+v", e)
	}
}

// Edges without a time keep their order of arrival, also within one microsecond.
func TestEdgesWithoutTimeKeepTheirOrder(t *testing.T) {
	now := time.UnixMicro(1_800_000_000_000_000)
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Now = func() time.Time { return now } })
	like := w.EdgeType("like")
	var ms []graph.Mutation
	for i := range 50 {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: like, Src: 1, Dst: uint64(1000 - i)})
	}
	w.Mutate(ms...)
	for i, e := range w.List(graph.ListQuery{List: graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: like}, Order: graph.OldestFirst, Window: graph.AllTime()}) {
		if e.Peer != uint64(1000-i) {
			t.Fatalf("place %d has edge %d", i, e.Peer)
		}
	}
}

func TestSymmetricEdgesAreOneFact(t *testing.T) {
	s, err := graph.ParseSchema([]byte(`
vertices: [{name: user, id: 1}]
edges: [{name: friend, id: 1, from: user, to: user, symmetric: true}]
`))
	graphtest.Must(t, err)
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Schema = s })
	friend := graph.EdgeType(1)
	for i := uint64(2); i < 20; i++ {
		if !w.Add(friend, i, 1, int64(i)) || w.Add(friend, 1, i, 99) {
			t.Fatal("the edge and its mirror are one")
		}
		if !w.Has(friend, 1, i) || !w.Has(friend, i, 1) {
			t.Fatal("seen from both ends")
		}
		for _, d := range []graph.Direction{graph.Out, graph.In} {
			if n := w.Count(graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: i}, Type: friend, Dir: d}, graph.AllTime()); n != 1 {
				t.Fatalf("count %d at %d, %v", n, i, d)
			}
		}
		e, _, err := w.Store.GetEdge(context.Background(), graph.ReadOptions{}, friend, i, 1)
		if err != nil || e.Peer != 1 || e.Time != int64(i) {
			t.Fatalf("get: %+v, %v", e, err)
		}
	}
	if n := w.Count(graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: friend}, graph.AllTime()); n != 18 {
		t.Fatalf("18 friends, count %d", n)
	}
	if !w.Delete(friend, 3, 1) || w.Has(friend, 1, 3) {
		t.Fatal("deleted from the other end")
	}
	if _, _, err := w.Store.Mutate(context.Background(), []graph.Mutation{{Op: graph.OpAdd, Type: friend, Src: 5, Dst: 5}}, graph.WaitBoth); err == nil {
		t.Fatal("a symmetric self-edge was taken")
	}
	if exported := len(exportAll(w, 1, snapshot.ExportQuery{}).Edges); exported != 17 {
		t.Fatalf("%d edges exported, want 17", exported)
	}
	w.Check()
}

// Cases 7 and 18: callers give up at any time; whatever took effect, both sides agree.
func TestCase7CancelledWritesLeaveBothSidesAlike(t *testing.T) {
	w := storetest.NewNode(t, false, nil)
	like := w.EdgeType("like")
	n := 300
	if long() {
		n = 10_000
	}
	var acked sync.Map
	var wg sync.WaitGroup
	for c := range 8 {
		wg.Go(func() {
			rng := rand.New(rand.NewSource(int64(c)))
			for i := range n / 8 {
				ctx, cancel := context.WithTimeout(context.Background(), time.Duration(rng.Intn(4000))*time.Microsecond)
				m := graph.Mutation{Op: graph.OpAdd, Type: like, Src: uint64(c*1000 + i + 1), Dst: uint64(rng.Intn(20) + 1)}
				res, _, err := w.Store.Mutate(ctx, []graph.Mutation{m}, graph.WaitBoth)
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
	waitForDeliveries(t, w)
	acked.Range(func(src, dst any) bool {
		if !w.Has(like, src.(uint64), dst.(uint64)) {
			t.Errorf("acknowledged edge %v -> %v is not there", src, dst)
		}
		return true
	})
	w.Check()
}

// Case 9: overflow is refused with the value unchanged, and amounts are exact.
func TestCase9CounterOverflow(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	ctx := context.Background()
	views := graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 1}
	free := graph.CounterRef{Key: "any key {x}\x00\xff"}
	for _, c := range []graph.CounterRef{views, free} {
		incr := func(delta int64) graph.IncrResult {
			t.Helper()
			res, _, err := incrBy(ctx, w, []graph.Increment{{Counter: c, Delta: delta}}, "")
			graphtest.Must(t, err)
			return res[0]
		}
		for _, d := range []int64{3_000_000_000, 17_179_869_184, -3_000_000_000, -17_179_869_184} {
			incr(d)
		}
		if r := incr(9_223_372_036_854_775_800); r.Err != nil || r.Value != 9_223_372_036_854_775_800 {
			t.Fatalf("%+v", r)
		}
		if r := incr(100); !errors.Is(r.Err, graph.ErrOverflow) || r.Changed {
			t.Errorf("past the top: %+v", r)
		}
		if v := w.Counter(c); v != 9_223_372_036_854_775_800 {
			t.Errorf("value %d after a refused increment", v)
		}
		_, err := w.Store.SetCounter(ctx, c, math.MinInt64, 0)
		graphtest.Must(t, err)
		if r := incr(-1); !errors.Is(r.Err, graph.ErrOverflow) {
			t.Errorf("past the bottom: %+v", r)
		}
		if v := w.Counter(c); v != math.MinInt64 {
			t.Errorf("value %d", v)
		}
	}
	w.Reopen()
	if v := w.Counter(free); v != math.MinInt64 {
		t.Errorf("value %d after a restart", v)
	}
}

// A daily limit: a cap and an expiry at the day's end.
func TestDailyLikeLimit(t *testing.T) {
	var passed atomic.Int64 // of the day, on all clocks
	begun := time.Now()
	now := func() time.Time { return begun.Add(time.Duration(passed.Load())) }
	w := &storetest.Node{
		T: t, Dir: t.TempDir(), InMemory: true, Config: store.Config{Timeline: 77, PageKey: graphtest.PageKey, Now: now},
		Clock: func() (time.Time, time.Duration) { return now(), time.Duration(passed.Load()) },
	}
	w.Open()
	defer w.Close()
	ctx := context.Background()
	c := graph.CounterRef{Key: "likes today of user 42"}
	end := begun.Add(24 * time.Hour).UnixMicro()
	for i := range 8 {
		res, _, err := incrBy(ctx, w, []graph.Increment{{Counter: c, Delta: 1, Max: 5, HasMax: true, ExpireAt: end}}, "")
		graphtest.Must(t, err)
		want := min(int64(i+1), 5)
		if res[0].Value != want || res[0].Changed != (i < 5) {
			t.Errorf("increment %d: %+v", i, res[0])
		}
	}
	passed.Store(int64(24*time.Hour + time.Second))
	got, _, err := w.Store.GetCounters(ctx, graph.ReadOptions{}, []graph.CounterRef{c})
	graphtest.Must(t, err)
	if got[0].Value != 0 || got[0].Exists {
		t.Errorf("after the day: %+v", got[0])
	}
}

func TestRequestIDsApplyOnce(t *testing.T) {
	w := storetest.NewNode(t, false, nil)
	ctx := context.Background()
	ins := []graph.Increment{
		{Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 1}, Delta: 5},
		{Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 8}, Metric: 1}, Delta: 6},
		{Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 1}, Delta: 5},
	}
	first, _, err := incrBy(ctx, w, ins, "req-1")
	graphtest.Must(t, err)
	for i := range 3 {
		again, _, err := incrBy(ctx, w, ins, "req-1")
		graphtest.Must(t, err)
		if fmt.Sprint(again) != fmt.Sprint(first) {
			t.Errorf("retry %d: %v, want %v", i, again, first)
		}
		w.Reopen()
	}
	if v := w.Counter(ins[0].Counter); v != 10 {
		t.Errorf("value %d, want 10", v)
	}
	ins[0].Delta = 99
	other, _, err := incrBy(ctx, w, ins[:1], "req-1")
	graphtest.Must(t, err)
	if !errors.Is(other[0].Err, graph.ErrRequestIDReused) {
		t.Errorf("other arguments: %+v", other[0])
	}
}

// A request gives a lasting counter one more, and comes again when the expiry that it asked for
// has passed: the counter is there still, and so is the answer.
func TestARequestIsKnownPastItsExpiry(t *testing.T) {
	var ahead atomic.Int64
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Now = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) } })
	ctx, c, soon := context.Background(), graph.CounterRef{Key: "k"}, time.Now().Add(time.Hour).UnixMicro()
	_, err := w.Store.SetCounter(ctx, c, 10, 2*soon)
	graphtest.Must(t, err)
	ins := []graph.Increment{{Counter: c, Delta: 1, ExpireAt: soon}}
	for range 2 {
		got, _, err := w.Router().IncrBy(ctx, ins, "once")
		graphtest.Must(t, err)
		if got[0] != (graph.IncrResult{Value: 11, Changed: true}) {
			t.Errorf("%+v", got[0])
		}
		ahead.Store(int64(2 * time.Hour))
	}
	if _, _, err := incrBy(ctx, w, ins, ""); !errors.As(err, new(*graph.InvalidError)) {
		t.Errorf("without an id: %v", err)
	}
}

func TestDerivedMetricsCannotBeWritten(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	ctx := context.Background()
	c := graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 7}, Metric: 1}
	_, _, err := incrBy(ctx, w, []graph.Increment{{Counter: c, Delta: 1}}, "")
	if !errors.Is(err, graph.ErrDerived) {
		t.Errorf("incr: %v", err)
	}
	if _, err := w.Store.SetCounter(ctx, c, 1, 0); !errors.Is(err, graph.ErrDerived) {
		t.Errorf("set: %v", err)
	}
	if _, _, err := w.Store.DeleteCounter(ctx, c); !errors.Is(err, graph.ErrDerived) {
		t.Errorf("delete: %v", err)
	}
}

// An export is of one moment: of writes that followed each other, on any shards, it has the
// first ones and none behind a gap.
func TestExportIsOfOneMoment(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() {
		for i := uint64(1); ctx.Err() == nil; i++ {
			if _, _, err := w.Store.Mutate(context.Background(), []graph.Mutation{{Op: graph.OpAdd, Type: 1, Src: i, Dst: 1, Time: 1}}, graph.WaitForward); err != nil {
				done <- err
				return
			}
		}
		done <- nil
	}()
	for name := range uint64(100) {
		var n, last uint64
		for _, e := range exportAll(w, name, snapshot.ExportQuery{Edges: 1}).Edges {
			n, last = n+1, max(last, e.Src)
		}
		if n != last {
			t.Errorf("%d edges, the last of them is the %dth written", n, last)
		}
	}
	stop()
	graphtest.Must(t, <-done)
}
