package tiers

import (
	"context"
	"math"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/shard"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// open returns an in-memory store with one shard and a router for it.
func open(t *testing.T) (*store.Store, *router.Router) {
	t.Helper()
	state, log := kvtest.NewMem(graph.Merger()), kvtest.NewMem(nil)
	node, err := shard.OpenNode(shard.NodeConfig{
		State: state, Log: log, StablePath: filepath.Join(t.TempDir(), "raft.db"), Heartbeat: 20 * time.Millisecond,
	})
	must(t, err)
	g, err := store.Open(store.Config{Node: node, Store: state, Shards: 1, Timeline: 77, PageKey: make([]byte, 16)})
	must(t, err)
	t.Cleanup(func() {
		g.Close()
		_ = node.Close()
		_, _ = state.Close(), log.Close()
	})
	eventually(t, "the shard is ready", func() bool { return g.Ready() == nil })
	return g, router.New(router.Config{Local: g, Self: node.ID(), Replicas: func(uint32) []string { return []string{node.ID()} }})
}

func eventually(t *testing.T, desc string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !ok(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out waiting until %s", desc)
		}
	}
}

func TestLogConvertsChanges(t *testing.T) {
	g, _ := open(t)
	ctx := context.Background()
	like, _ := g.Meta().Schema().EdgeType("like")
	edge := graph.Mutation{Op: graph.OpAdd, Type: like.ID, Src: 1, Dst: 2, Time: 10}
	updated := edge
	updated.Op, updated.Time, updated.Props = graph.OpUpdate, 20, []byte("p")
	deleted := edge
	deleted.Op = graph.OpDelete
	for _, m := range []graph.Mutation{edge, updated, deleted} {
		_, _, err := g.Mutate(ctx, []graph.Mutation{m}, graph.WaitBoth)
		must(t, err)
	}
	views := graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 2}, Metric: 1}
	_, err := storetest.SetCounter(ctx, g, views, 5, 0)
	must(t, err)
	_, err = storetest.SetCounter(ctx, g, views, 6, time.Now().Add(time.Hour).UnixMicro())
	must(t, err)
	_, err = storetest.DeleteCounter(ctx, g, views)
	must(t, err)
	_, err = storetest.SetCounter(ctx, g, graph.CounterRef{Key: "free"}, 5, 0) // Counters with string keys are not cached.
	must(t, err)

	l := NewLog(g)
	leading := l.LeaderShards()
	if len(leading) != 1 || leading[0] != (cache.Shard{Timeline: 77, Last: graph.NumSlots - 1}) {
		t.Fatalf("LeaderShards() = %+v, want one shard with all slots", leading)
	}
	b, err := l.Bounds(0)
	must(t, err)
	var got []cache.Change
	through, err := l.Changes(ctx, 0, b.First-1, 1000, func(c *cache.Change) { got = append(got, *c) })
	must(t, err)
	if through != b.Last {
		t.Errorf("read through position %d, want %d", through, b.Last)
	}
	user, note := graph.Vertex{Type: 1, ID: 1}, graph.Vertex{Type: 2, ID: 2}
	var want []cache.Change
	for _, c := range []cache.Change{
		{Kind: cache.EdgeAdded, Edge: cache.Edge{Time: 10}},
		{Kind: cache.EdgeUpdated, Edge: cache.Edge{Time: 20}, Old: cache.Edge{Time: 10}, HasProps: true},
		{Kind: cache.EdgeDeleted, Edge: cache.Edge{Time: 20}},
	} {
		for _, list := range []graph.ListKey{{Vertex: user, Type: 1}, {Vertex: note, Type: 1, Dir: graph.In}} {
			c.List, c.Slot, c.Edge.Peer = list, graph.SlotOf(list.Vertex), 3-list.Vertex.ID
			if c.Kind == cache.EdgeUpdated {
				c.Old.Peer = c.Edge.Peer
			}
			want = append(want, c)
		}
	}
	metric := cache.Change{Slot: graph.SlotOf(views.Vertex), List: graph.ListKey{Vertex: note}, Metric: 1}
	for _, c := range []cache.Change{{Kind: cache.MetricSet, Value: 5}, {Kind: cache.MetricSet, Value: cache.Unknown}, {Kind: cache.MetricDeleted}} {
		metric.Kind, metric.Value = c.Kind, c.Value
		want = append(want, metric)
	}
	want = append(want, cache.Change{Kind: cache.UncachedChange, Slot: graph.SlotOfKey("free")})
	for i := range got {
		if i > 0 && got[i].Number <= got[i-1].Number {
			t.Errorf("position %d follows %d, want increasing positions", got[i].Number, got[i-1].Number)
		}
	}
	for i := range got {
		got[i].Number = 0
	}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%+v\nwant\n%+v", got, want)
	}
}

// A feeder that kept using the old slot range would skip the child shard's changes.
func TestLogFailsAfterSplitUntilRefreshed(t *testing.T) {
	g, _ := open(t)
	ctx := context.Background()
	l := NewLog(g)
	l.LeaderShards()
	must(t, g.Replicas.Split(ctx, 0, 1, 2048))
	if b, err := l.Bounds(0); err == nil {
		t.Errorf("Bounds() = %+v after a split, want an error", b)
	}
	if through, err := l.Changes(ctx, 0, 0, 10, func(*cache.Change) {}); err == nil {
		t.Errorf("Changes() = %d after a split, want an error", through)
	}
	eventually(t, "the child shard has a leader", func() bool { return len(l.LeaderShards()) == 2 })
	for id := range uint32(2) {
		b, err := l.Bounds(id)
		must(t, err)
		_, err = l.Changes(ctx, id, b.First-1, 10, func(*cache.Change) {})
		must(t, err)
	}
}

func TestRowMarksUncacheableFields(t *testing.T) {
	g, router := open(t)
	ctx := context.Background()
	note := graph.Vertex{Type: 2, ID: 2}
	_, err := storetest.SetCounter(ctx, g, graph.CounterRef{Vertex: note, Metric: 1}, 5, 0)
	must(t, err)
	_, err = storetest.SetCounter(ctx, g, graph.CounterRef{Vertex: note, Metric: 2}, 6, time.Now().Add(time.Hour).UnixMicro())
	must(t, err)
	got := make([]cache.Entry, 1)
	must(t, NewStorage(router).Load(ctx, []cache.Request{{Key: cache.RowKey(graph.SlotOf(note), note)}}, got))
	r := got[0].Row
	if r == nil || got[0].At.Timeline != 77 || got[0].At.Number == 0 {
		t.Fatalf("%+v", got[0])
	}
	likes := cache.CountField(graph.ListKey{Type: 1, Dir: graph.In})
	if f := r.Fields(); f[cache.MetricField(1)] != 5 || f[cache.MetricField(2)] != cache.Unknown || f[cache.MetricField(3)] != cache.Absent || f[likes] != 0 {
		t.Errorf("unexpected fields %v", f)
	}
	high := rowOf(&graph.Fill{Counts: []graph.ListCount{{List: graph.ListKey{Type: 60000}, Count: 3}}})
	if len(high.Fields()) > maxFields {
		t.Errorf("row has %d fields, want at most maxFields", len(high.Fields()))
	}
}

func TestLinearizableReadsAreCounted(t *testing.T) {
	_, router := open(t)
	s := NewStorage(router)
	c := cache.NewReader(s, s, cache.NewPoller(time.Second))
	lists := []graph.ListKey{{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: 1}}
	_, err := storetest.CountEdges(t.Context(), NewReader(router, c), graph.ReadOptions{Level: graph.Linearizable}, lists, graph.Window{Since: math.MinInt64, Until: math.MaxInt64}, make([]uint64, 1))
	must(t, err)
	if n := c.Stats().Linearizable.Load(); n != 1 {
		t.Errorf("got %d linearizable reads, want 1", n)
	}
}

// A gateway can learn of a destination type before the storage node does.
func TestReadOfUnknownVariantIsRetryable(t *testing.T) {
	g, _ := open(t)
	list := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: 1}
	_, listErr := g.ListEdges(t.Context(), graph.ReadOptions{}, graph.ListQuery{List: list, PeerTypes: []graph.VertexType{2, 9}})
	list.Type = 9
	_, countErr := g.Lookup(t.Context(), graph.ReadOptions{}, []graph.Lookup{{Kind: graph.LookupCount, List: list}},
		graph.AllTime(), make([]graph.LookupResult, 1))
	if !graph.CanRetryRead(listErr) || !graph.CanRetryRead(countErr) {
		t.Errorf("got %v and %v, want retryable errors", listErr, countErr)
	}
}
