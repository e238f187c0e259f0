package router_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/shard"
)

func TestRoutersMatchModel(t *testing.T) {
	pair := storetest.NewPair(t)
	ctx := context.Background()
	rng := rand.New(rand.NewSource(5))
	like, follow := pair.Nodes[0].EdgeType("like"), pair.Nodes[0].EdgeType("follow")
	m := graphtest.Model{}
	for step := range 80 {
		r := pair.Routers[step%2]
		ms := make([]graph.Mutation, 1+rng.Intn(30))
		want := make([]graph.Outcome, len(ms))
		for i := range ms {
			ms[i] = graphtest.RandomMutation(rng, []graph.EdgeType{like, follow})
			want[i] = m.Apply(ms[i])
		}
		res, token, err := r.Mutate(ctx, ms, graph.WaitBoth)
		graphtest.Must(t, err)
		for i := range res {
			if res[i].Outcome != want[i] || res[i].Err != nil {
				t.Fatalf("step %d, %+v: %+v, want %v", step, ms[i], res[i], want[i])
			}
		}
		// The other router must see both the forward and the inverse edges.
		ro := graph.ReadOptions{Token: token}
		compareWithModel(t, pair.Routers[1-step%2], m, ms, ro)
	}
}

// compareWithModel compares the lists at both endpoints of each mutation with the model.
func compareWithModel(t *testing.T, r *router.Router, m graphtest.Model, ms []graph.Mutation, ro graph.ReadOptions) {
	t.Helper()
	ctx := context.Background()
	var lists []graph.ListKey
	for _, mu := range ms {
		def, _ := r.Meta().Schema().EdgeTypeByID(mu.Type)
		lists = append(lists, def.ForwardList(mu.Src), def.InverseList(mu.Dst))
		exists := make([]bool, 1)
		_, err := storetest.HasEdges(ctx, r, ro, mu.Type, []uint64{mu.Src}, []uint64{mu.Dst}, exists)
		graphtest.Must(t, err)
		if _, want := m[graphtest.EdgeKey{Type: mu.Type, Src: mu.Src, Dst: mu.Dst}]; exists[0] != want {
			t.Fatalf("%+v: HasEdges = %v, want the opposite", mu, exists[0])
		}
	}
	counts := make([]uint64, len(lists))
	_, err := storetest.CountEdges(ctx, r, ro, lists, graph.AllTime(), counts)
	graphtest.Must(t, err)
	for i, l := range lists {
		want := m.List(l)
		page, err := r.ListEdges(ctx, ro,
			graph.ListQuery{List: l, Order: graph.OldestFirst, PageSize: 1000, Window: graph.AllTime()})
		graphtest.Must(t, err)
		if !graphtest.SameEdges(page.Edges, want) || counts[i] != uint64(len(want)) {
			t.Fatalf("list %v: %d edges, counted %d, want %d", l, len(page.Edges), counts[i], len(want))
		}
	}
}

// A write is retried if it never reached the other node, but not if its response was lost.
func TestAmbiguousWriteIsNotRetried(t *testing.T) {
	pair := storetest.NewPair(t)
	ctx := context.Background()
	like := pair.Nodes[0].EdgeType("like")
	src := pair.UserOn(1)
	var calls atomic.Int64 // also counts outbox deliveries
	unreachable := func() error {
		if calls.Add(1) <= 3 {
			return fmt.Errorf("refused: %w", graph.ErrUnreachable)
		}
		return nil
	}
	pair.Fail.Store(&unreachable)
	res, _, err := pair.Routers[0].Mutate(ctx, []graph.Mutation{{Op: graph.OpAdd, Type: like, Src: src, Dst: 1}},
		graph.WaitForward)
	graphtest.Must(t, err)
	if res[0].Outcome != graph.Changed || calls.Load() < 4 {
		t.Fatalf("got %+v after %d calls, want Changed after at least 4", res[0], calls.Load())
	}
	lost := func() error { return graph.ErrConnectionLost }
	pair.Fail.Store(&lost)
	res, _, err = pair.Routers[0].Mutate(ctx, []graph.Mutation{{Op: graph.OpAdd, Type: like, Src: src, Dst: 2}},
		graph.WaitForward)
	graphtest.Must(t, err)
	if res[0].Outcome != graph.Unknown {
		t.Fatalf("%+v, want an unknown outcome", res[0])
	}
}

func TestRetriedIncrementsApplyOnce(t *testing.T) {
	pair := storetest.NewPair(t)
	ctx := context.Background()
	var ins []graph.CounterEdit
	for i := range 40 {
		ins = append(ins, graph.CounterEdit{
			Counter: graph.CounterRef{Key: fmt.Sprint("k", i)}, Kind: counter.Add, Value: 1,
		})
	}
	var calls atomic.Int64
	flaky := func() error {
		if calls.Add(1) <= 2 {
			return graph.ErrConnectionLost
		}
		return nil
	}
	pair.Fail.Store(&flaky)
	res, _, err := storetest.IncrBy(ctx, pair.Routers[0], ins, "id-1")
	graphtest.Must(t, err)
	again, _, err := storetest.IncrBy(ctx, pair.Routers[1], ins, "id-1")
	graphtest.Must(t, err)
	for i := range ins {
		if res[i].Err != nil || res[i].Value != 1 || again[i].Value != 1 || again[i].Err != nil {
			t.Fatalf("increment %d: got %+v, then %+v; want value 1 both times", i, res[i], again[i])
		}
	}
	if calls.Load() < 3 {
		t.Fatal("no response was lost")
	}
	// If a response is lost and the retry is rejected, the outcome remains unknown.
	rejected := func() error {
		if calls.Add(1) == 1 {
			return graph.ErrConnectionLost
		}
		return shard.ErrBusy
	}
	pair.Fail.Store(&rejected)
	for n := range 2 { // First use counters on both nodes, then one on the remote node.
		calls.Store(0)
		some := ins
		for n == 1 && len(some) > 1 {
			if some = some[1:]; pair.Nodes[0].Store.Meta().ShardOf(some[0].Counter.Slot())%2 == 1 {
				some = some[:1]
			}
		}
		res, _, err := storetest.IncrBy(ctx, pair.Routers[0], some, fmt.Sprint("id-2", n))
		for i := range res {
			if e := res[i].Err; e != nil && !graph.IsOutcomeUnknown(e) {
				t.Errorf("%d of %d: %v, want an unknown outcome", i, len(some), e)
			}
		}
		definiteFailure := err != nil && !graph.IsOutcomeUnknown(err)
		if definiteFailure || calls.Load() < 2 {
			t.Errorf("%d counters: %v after %d calls", len(some), err, calls.Load())
		}
	}
}

func TestCancellationStopsRetries(t *testing.T) {
	pair := storetest.NewPair(t)
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	defer cancel()
	var calls atomic.Int64
	unreachable := func() error {
		if calls.Add(1) == 5 {
			cancel()
		}
		return fmt.Errorf("refused: %w", graph.ErrUnreachable)
	}
	pair.Fail.Store(&unreachable)
	_, _, err := pair.Routers[0].Mutate(ctx, []graph.Mutation{
		{Op: graph.OpAdd, Type: pair.Nodes[0].EdgeType("like"), Src: pair.UserOn(1), Dst: 1},
	}, graph.WaitForward)
	if !errors.Is(err, graph.ErrUnreachable) {
		t.Fatalf("%v", err)
	}
}

// The leader assigns default edge times, so a router whose clock is an hour ahead causes no
// rejections.
func TestRouterClockSkewDoesNotRejectWrites(t *testing.T) {
	pair := storetest.NewPair(t, func(node int, c *store.Config) {
		if node == 0 {
			c.Now = func() time.Time { return time.Now().Add(time.Hour) }
		}
	})
	like := pair.Nodes[0].EdgeType("like")
	for src := range uint64(16) { // enough sources to cover all shards
		res, _, err := pair.Routers[0].Mutate(t.Context(),
			[]graph.Mutation{{Op: graph.OpAdd, Type: like, Src: src + 1, Dst: 1}}, graph.WaitForward)
		graphtest.Must(t, err)
		if res[0].Outcome != graph.Changed {
			t.Errorf("edge from %d: got %+v, want Changed", src+1, res[0])
		}
	}
}
