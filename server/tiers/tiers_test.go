package tiers

import (
	"context"
	"math"
	"path/filepath"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/kv/shard"
)

var poll = polltest.Poller{Interval: time.Millisecond, Timeout: time.Minute}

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
	g, err := store.Open(store.Config{Node: node, Store: state, Shards: 1, PageKey: make([]byte, 16)})
	must(t, err)
	t.Cleanup(func() {
		g.Close()
		_ = node.Close()
		_, _ = state.Close(), log.Close()
	})
	poll.Until(t, "the shard is ready", func() bool { return g.Ready() == nil })
	return g, router.New(router.Config{
		Local: g, Self: node.ID(), Replicas: func(uint32) []string { return []string{node.ID()} },
	})
}

func TestCountsHaveMetricsAndLengths(t *testing.T) {
	g, router := open(t)
	ctx := context.Background()
	note := graph.Vertex{Type: 2, ID: 2}
	_, err := storetest.SetCounter(ctx, g, graph.CounterRef{Vertex: note, Metric: 1}, 5, 0)
	must(t, err)
	got := make([]cache.Entry, 1)
	must(t, NewStorage(router).Load(ctx, []cache.Request{{Key: cache.CountsKey(graph.SlotOf(note), note)}}, got))
	r := cache.Counts(got[0].Data)
	if r == nil || got[0].At == 0 {
		t.Fatalf("%+v", got[0])
	}
	likes := cache.CountField(graph.ListKey{Type: 1, Dir: graph.In})
	f := r.Fields()
	if f[cache.MetricField(1)] != 5 || f[cache.MetricField(3)] != cache.Absent || f[likes] != 0 {
		t.Errorf("unexpected fields %v", f)
	}
	count := graph.ListCount{List: graph.ListKey{Type: 60000}, Count: 3}
	high := countsOf(&graph.Fill{Counts: []graph.FillCount{{ListCount: count}}})
	if len(high.Fields()) > cache.MaxFields {
		t.Errorf("counts entry has %d fields, want at most cache.MaxFields", len(high.Fields()))
	}
}

func TestLinearizableReadsAreCounted(t *testing.T) {
	_, router := open(t)
	s := NewStorage(router)
	c := cache.NewReader(s, s, cache.NewLogFollower(s, time.Second, 0))
	lists := []graph.ListKey{{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: 1}}
	_, err := storetest.CountEdges(t.Context(), NewReader(router, c), graph.ReadOptions{Level: graph.Linearizable},
		lists, graph.Window{Since: math.MinInt64, Until: math.MaxInt64}, make([]uint64, 1))
	must(t, err)
	if n := c.Stats().Linearizable.Load(); n != 1 {
		t.Errorf("got %d linearizable reads, want 1", n)
	}
}

// A gateway can learn of a destination type before the storage node does.
func TestReadOfUnknownVariantIsRetryable(t *testing.T) {
	g, _ := open(t)
	list := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: 1}
	_, listErr := g.ListEdges(t.Context(), graph.ReadOptions{},
		graph.ListQuery{List: list, NeighborTypes: []graph.VertexType{2, 9}})
	list.Type = 9
	_, countErr := g.Lookup(t.Context(), graph.ReadOptions{}, []graph.Lookup{{Kind: graph.LookupCount, List: list}},
		graph.AllTime(), make([]graph.LookupResult, 1))
	if !graph.CanRetryRead(listErr) || !graph.CanRetryRead(countErr) {
		t.Errorf("got %v and %v, want retryable errors", listErr, countErr)
	}
}
