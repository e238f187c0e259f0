package store_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/counter"
)

func TestInvalidEditsAreRejected(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	ok := graph.CounterEdit{Counter: graph.CounterRef{Key: "k"}, Kind: counter.Add, Value: 1}
	for field, bad := range map[string]graph.CounterEdit{
		"edits[1].counter.metric": {
			Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 99}, Kind: counter.Read,
		},
		"edits[1].kind":        {Counter: graph.CounterRef{Key: "k"}, Kind: 9},
		"edits[1].expire_at":   {Counter: graph.CounterRef{Key: "k"}, Kind: counter.Put, ExpireAt: -1},
		"edits[1].counter.key": {Counter: graph.CounterRef{Key: string(make([]byte, 513))}, Kind: counter.Read},
	} {
		_, err := node.Store.EditCounters(context.Background(), []graph.CounterEdit{ok, bad})
		var inv *graph.InvalidError
		if !errors.As(err, &inv) || inv.Field != field {
			t.Errorf("%v does not name %s", err, field)
		}
	}
	derived := graph.CounterEdit{
		Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 7}, Metric: 1}, Kind: counter.Put, Value: 1,
	}
	if _, err := node.Store.EditCounters(context.Background(), []graph.CounterEdit{ok, derived}); !errors.Is(err,
		graph.ErrDerived) {
		t.Errorf("writing a derived metric: got %v, want ErrDerived", err)
	}
	derived.Kind = counter.Read
	res, err := node.Store.EditCounters(context.Background(), []graph.CounterEdit{derived, ok})
	graphtest.Must(t, err)
	if res[0].Err != nil || res[0].Before.Exists || res[1].Value != 1 { // The rejected batches had no effect.
		t.Errorf("reading a derived metric: unexpected results %+v", res)
	}
}

// A batch of edits routed across two nodes gives the same results as applying them one at a time.
func TestEditsApplyInOrder(t *testing.T) {
	seed := rand.Int63()
	t.Logf("seed %d", seed)
	rnd := rand.New(rand.NewSource(seed))
	one := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	pair := storetest.NewPair(t)
	kinds := []counter.EditKind{counter.Read, counter.Add, counter.Put, counter.Remove, counter.Expire}
	for round := range 60 {
		es := make([]graph.CounterEdit, 1+rnd.Intn(40))
		for i := range es {
			es[i] = graph.CounterEdit{
				Counter: graph.CounterRef{Key: fmt.Sprint("k", rnd.Intn(8))}, Kind: kinds[rnd.Intn(len(kinds))],
				If: counter.Condition(rnd.Intn(2)) * counter.IfPresent, Value: int64(rnd.Intn(9)),
			}
		}
		batched, err := pair.Routers[round%2].EditCounters(context.Background(), es)
		graphtest.Must(t, err)
		for i := range es {
			single, err := one.Store.EditCounters(context.Background(), es[i:i+1])
			graphtest.Must(t, err)
			if single[0].EditResult != batched[i].EditResult {
				t.Fatalf("edit %d, %+v: got %+v in a batch, want %+v", i, es[i], batched[i], single[0])
			}
			if batched[i].Changed && batched[i].Position == 0 {
				t.Fatalf("edit %d has no position", i)
			}
		}
	}
}

// Every read path sees counter updates that are acknowledged but still buffered in memory.
func TestBufferedCountersAreVisible(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	ctx := context.Background()
	c := graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 1}
	count := int64(0)
	// bufferUpdate increments the counter until an update is visible without having been flushed.
	bufferUpdate := func() {
		t.Helper()
		for end := time.Now().Add(time.Minute); ; {
			_, _, err := storetest.IncrBy(ctx, node.Store,
				[]graph.CounterEdit{{Counter: c, Kind: counter.Add, Value: 1}}, "")
			graphtest.Must(t, err)
			count++
			v, err := node.Store.Replicas.Get(0).Views.Acquire()
			graphtest.Must(t, err)
			buffered := v.Overlay != nil
			v.Release()
			if buffered {
				return
			}
			if time.Now().After(end) {
				t.Fatal("no update was buffered")
			}
		}
	}
	bufferUpdate()
	if got := node.Counter(c); got != count {
		t.Errorf("GetCounters: got %d, want %d", got, count)
	}
	fills := make([]graph.Fill, 1)
	graphtest.Must(t, node.Store.ReadFills(ctx,
		[]graph.FillRequest{{Kind: graph.FillCounts, List: graph.ListKey{Vertex: c.Vertex}}}, fills))
	if got := fills[0].Metrics[0].Value; got != count {
		t.Errorf("ReadFills: got %d, want %d", got, count)
	}
	emitted := int64(0)
	_, err := readChanges(node, 0, 0, func(ch *graph.Change) { emitted = ch.Value })
	graphtest.Must(t, err)
	if emitted != count {
		t.Errorf("ReadChanges: got %d, want %d", emitted, count)
	}
	bufferUpdate()
	rows, err := node.Store.ChangeRows(ctx, graph.ChangesRequest{Shard: 0})
	graphtest.Must(t, err)
	changes, err := decodeAll(rows.Rows)
	graphtest.Must(t, err)
	if last := changes[len(changes)-1]; last.Value != count {
		t.Errorf("ChangeRows: got %d, want %d", last.Value, count)
	}
	bufferUpdate()
	v, err := node.Store.Replicas.View(0)
	graphtest.Must(t, err)
	found := int64(0)
	graphtest.Must(t, v.Scan(ctx, func(r *view.StoredRow) error {
		if r.Kind == codec.FamilyCounter {
			row, err := counter.ParseRow(r.Value)
			graphtest.Must(t, err)
			found = row.Get(0, v.Now).Value
		}
		return nil
	}))
	v.Release()
	if found != count {
		t.Errorf("Scan: got %d, want %d", found, count)
	}
	bufferUpdate()
	node.Reopen()
	if got := node.Counter(c); got != count {
		t.Errorf("after a restart: %d, want %d", got, count)
	}
	node.Check()
}

func decodeAll(rows [][]byte) (out []graph.Change, err error) {
	for _, row := range rows {
		if err = codec.ForEachChange(row, 0, func(c *graph.Change) { out = append(out, *c) }); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// Clients control the first bytes of a counter row. The row must survive a restart even if those
// bytes equal the magic prefix with which the storage engine marks unmerged values.
func TestCounterValueEqualToEngineMarker(t *testing.T) {
	node := storetest.NewNode(t, false, func(c *store.Config) { c.Shards = 1 })
	magic := []byte("\xfdliana.unfolded\x01")
	for i := range 2 {
		_, err := storetest.SetCounter(t.Context(), node.Store, graph.CounterRef{
			Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: graph.Metric(i + 1),
		}, int64(binary.BigEndian.Uint64(magic[8*i:])), 0)
		graphtest.Must(t, err)
	}
	node.Add(node.EdgeType("like"), 1, 7, 1) // An edge write flushes the counters.
	node.Reopen()
	got := node.Counter(graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 2})
	if got != 0x6e666f6c64656401 {
		t.Error(got)
	}
}

// Large increments are exact, and one that would overflow leaves the value unchanged.
func TestCounterOverflow(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	ctx := context.Background()
	views := graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 1}
	free := graph.CounterRef{Key: "any key {x}\x00\xff"}
	for _, c := range []graph.CounterRef{views, free} {
		incr := func(delta int64) graph.EditResult {
			t.Helper()
			res, _, err := storetest.IncrBy(ctx, node.Store,
				[]graph.CounterEdit{{Counter: c, Kind: counter.Add, Value: delta}}, "")
			graphtest.Must(t, err)
			return res[0]
		}
		for _, d := range []int64{3_000_000_000, 17_179_869_184, -3_000_000_000, -17_179_869_184} {
			incr(d)
		}
		if r := incr(9_223_372_036_854_775_800); r.Err != nil || r.Value != 9_223_372_036_854_775_800 {
			t.Fatalf("unexpected result %+v", r)
		}
		if r := incr(100); !errors.Is(r.Err, graph.ErrOverflow) || r.Changed {
			t.Errorf("above the maximum: got %+v, want ErrOverflow", r)
		}
		if v := node.Counter(c); v != 9_223_372_036_854_775_800 {
			t.Errorf("a rejected increment changed the value to %d", v)
		}
		_, err := storetest.SetCounter(ctx, node.Store, c, math.MinInt64, 0)
		graphtest.Must(t, err)
		if r := incr(-1); !errors.Is(r.Err, graph.ErrOverflow) {
			t.Errorf("below the minimum: got %+v, want ErrOverflow", r)
		}
		if v := node.Counter(c); v != math.MinInt64 {
			t.Errorf("got %d, want MinInt64", v)
		}
	}
	node.Reopen()
	if v := node.Counter(free); v != math.MinInt64 {
		t.Errorf("got %d after a restart, want MinInt64", v)
	}
}

// A counter with a maximum and an expiry implements a daily limit.
func TestDailyLikeLimit(t *testing.T) {
	var passed atomic.Int64 // nanoseconds that have elapsed on the fake clocks
	start := time.Now()
	now := func() time.Time { return start.Add(time.Duration(passed.Load())) }
	node := &storetest.Node{
		T: t, Dir: t.TempDir(), InMemory: true,
		Config: store.Config{PageKey: graphtest.PageKey, Now: now},
		Clock:  func() (time.Time, time.Duration) { return now(), time.Duration(passed.Load()) },
	}
	node.Open()
	defer node.Close()
	ctx := context.Background()
	c := graph.CounterRef{Key: "likes today of user 42"}
	end := start.Add(24 * time.Hour).UnixMicro()
	for i := range 8 {
		res, _, err := storetest.IncrBy(ctx, node.Store, []graph.CounterEdit{
			{Counter: c, Kind: counter.Add, Value: 1, Bounds: counter.Bounds{Max: 5, HasMax: true}, ExpireAt: end},
		}, "")
		graphtest.Must(t, err)
		want := min(int64(i+1), 5)
		if res[0].Value != want || res[0].Changed != (i < 5) {
			t.Errorf("increment %d: %+v", i, res[0])
		}
	}
	passed.Store(int64(24*time.Hour + time.Second))
	got, _, err := storetest.GetCounters(ctx, node.Store, graph.ReadOptions{}, []graph.CounterRef{c})
	graphtest.Must(t, err)
	if got[0].Value != 0 || got[0].Exists {
		t.Errorf("got %+v on the next day, want an expired counter", got[0])
	}
}

func TestRequestIDsApplyOnce(t *testing.T) {
	t.Parallel()
	node := storetest.NewNode(t, false, nil)
	ctx := context.Background()
	ins := []graph.CounterEdit{
		{Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 1}, Kind: counter.Add, Value: 5},
		{Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 8}, Metric: 1}, Kind: counter.Add, Value: 6},
		{Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 1}, Kind: counter.Add, Value: 5},
	}
	first, _, err := storetest.IncrBy(ctx, node.Store, ins, "req-1")
	graphtest.Must(t, err)
	for i := range 3 {
		again, _, err := storetest.IncrBy(ctx, node.Store, ins, "req-1")
		graphtest.Must(t, err)
		if fmt.Sprint(again) != fmt.Sprint(first) {
			t.Errorf("retry %d: %v, want %v", i, again, first)
		}
		node.Reopen()
	}
	if v := node.Counter(ins[0].Counter); v != 10 {
		t.Errorf("value %d, want 10", v)
	}
	ins[0].Value = 99
	other, _, err := storetest.IncrBy(ctx, node.Store, ins[:1], "req-1")
	graphtest.Must(t, err)
	if !errors.Is(other[0].Err, graph.ErrRequestIDReused) {
		t.Errorf("different arguments: got %+v, want ErrRequestIDReused", other[0])
	}
}

// A retry returns the original result even if the expiry time in the request has since passed.
func TestRetryAfterRequestedExpiry(t *testing.T) {
	var ahead atomic.Int64
	node := storetest.NewNode(t, true, func(c *store.Config) {
		c.Now = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	})
	ctx, c, soon := context.Background(), graph.CounterRef{Key: "k"}, time.Now().Add(time.Hour).UnixMicro()
	_, err := storetest.SetCounter(ctx, node.Store, c, 10, 2*soon)
	graphtest.Must(t, err)
	ins := []graph.CounterEdit{{Counter: c, Kind: counter.Add, Value: 1, ExpireAt: soon}}
	for range 2 {
		got, _, err := storetest.IncrBy(ctx, node.Router(), ins, "once")
		graphtest.Must(t, err)
		if got[0].Err != nil || got[0].Value != 11 || !got[0].Changed {
			t.Errorf("unexpected result %+v", got[0])
		}
		ahead.Store(int64(2 * time.Hour))
	}
	if _, _, err := storetest.IncrBy(ctx, node.Store, ins, ""); !errors.As(err, new(*graph.InvalidError)) {
		t.Errorf("without a request ID: got %v, want an InvalidError", err)
	}
}

func TestDerivedMetricsCannotBeWritten(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	ctx := context.Background()
	c := graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 7}, Metric: 1}
	_, _, err := storetest.IncrBy(ctx, node.Store, []graph.CounterEdit{{Counter: c, Kind: counter.Add, Value: 1}}, "")
	if !errors.Is(err, graph.ErrDerived) {
		t.Errorf("incr: %v", err)
	}
	if _, err := storetest.SetCounter(ctx, node.Store, c, 1, 0); !errors.Is(err, graph.ErrDerived) {
		t.Errorf("set: %v", err)
	}
	if _, err := storetest.DeleteCounter(ctx, node.Store, c); !errors.Is(err, graph.ErrDerived) {
		t.Errorf("delete: %v", err)
	}
}

// With one expire command per second, this backlog would last two minutes.
func TestSweepRemovesRequestIDBacklog(t *testing.T) {
	t.Parallel()
	var ahead atomic.Int64
	node, start := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 }), time.Now()
	node.Clock = func() (time.Time, time.Duration) {
		elapsed := time.Since(start) + time.Duration(ahead.Load())
		return start.Add(elapsed), elapsed
	}
	node.Reopen()
	ins := make([]graph.CounterEdit, 1000)
	for i := range ins {
		ins[i] = graph.CounterEdit{Counter: graph.CounterRef{Key: fmt.Sprint(i % 10)}, Kind: counter.Add, Value: 1}
	}
	for i := range 30 {
		_, _, err := storetest.IncrBy(t.Context(), node.Store, ins, fmt.Sprint("r", i))
		graphtest.Must(t, err)
	}
	empty := func() bool { return node.Store.Replicas.Get(0).Views.Peek().NextRequestIDExpiry == math.MaxInt64 }
	if empty() {
		t.Fatal("no request IDs were stored")
	}
	ahead.Store(int64(time.Hour))
	_, _, err := storetest.IncrBy(t.Context(), node.Store, ins[:1], "") // Only a log entry advances the shard's clock.
	graphtest.Must(t, err)
	poll.Until(t, "the request IDs are removed", empty)
}

// A counter row that readers have cached follows the writes to the store.
func TestCachedCountersFollowWrites(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	for _, c := range []graph.CounterRef{{Key: "k"}, {Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 1}} {
		for _, want := range []int64{0, 1, 2, 0, 3} {
			edit := graph.CounterEdit{Counter: c, Kind: counter.Put, Value: want}
			if want == 0 {
				edit.Kind = counter.Remove
			}
			_, err := node.Store.EditCounters(t.Context(), []graph.CounterEdit{edit})
			graphtest.Must(t, err)
			before := node.Counter(c)
			v, err := node.Store.Replicas.Get(0).AcquireFlushed()
			graphtest.Must(t, err)
			v.Release()
			if after := node.Counter(c); before != want || after != want {
				t.Fatalf("%v = %d before the flush and %d after it, want %d", c, before, after, want)
			}
		}
	}
}
