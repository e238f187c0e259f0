package store_test

import (
	"context"
	"errors"
	"math/rand"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

func readFill(node *storetest.Node, want graph.FillRequest) graph.Fill {
	node.T.Helper()
	got := make([]graph.Fill, 1)
	graphtest.Must(node.T, node.Store.ReadFills(context.Background(), []graph.FillRequest{want}, got))
	return got[0]
}

func TestFillsMatchReads(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) {
		c.Lists = edgelist.Options{SplitEntries: 32, MaxPageBytes: 4960, MaxDeltas: 4, MaxChildren: 4}
	})
	rng := rand.New(rand.NewSource(1))
	like := node.EdgeType("like")
	const user, base = 7, 40000
	for i := range 1500 {
		node.Add(like, user, base+uint64(rng.Intn(3000)), int64(1+i/2))
	}
	for range 300 {
		node.Delete(like, user, base+uint64(rng.Intn(3000)))
	}
	l := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: user}, Type: like}
	want := node.List(graph.ListQuery{List: l, PageSize: graph.MaxPageSize, Window: graph.AllTime()})

	e := readFill(node, graph.FillRequest{Kind: graph.FillNewest, List: l, Edges: 500})
	if e.Total != uint64(len(want)) || !e.Present ||
		!slices.EqualFunc(e.Edges, want[:500], func(a, b edgelist.Edge) bool {
			return a.Neighbor == b.Neighbor && a.Time == b.Time && len(a.Props) == 0
		}) {
		t.Errorf("the newest edges: %d of %d, want 500 of %d", len(e.Edges), e.Total, len(want))
	}
	for _, first := range []uint64{0, 32768, base - base%8, 65536} {
		e = readFill(node, graph.FillRequest{
			Kind: graph.FillNeighbors, List: l, First: first, Span: graph.MaxFillSpan, MinNeighbors: 1,
		})
		n := 0
		for _, edge := range want {
			if edge.Neighbor >= first && edge.Neighbor < first+graph.MaxFillSpan {
				n++
				if i := edge.Neighbor - first; e.Bits[i/8]&(0x80>>(i%8)) == 0 {
					t.Fatalf("neighbors starting at %d: %d is missing", first, edge.Neighbor)
				}
			}
		}
		if countBits(e.Bits) != n || (n > 0) != e.Present {
			t.Errorf("neighbors starting at %d: got %d, want %d", first, countBits(e.Bits), n)
		}
	}
	if e := readFill(node, graph.FillRequest{
		Kind: graph.FillNeighbors, List: l, First: 32768, Span: graph.MaxFillSpan, MinNeighbors: uint64(len(want)) + 1,
	}); e.Present {
		t.Error("got a fill for a range with fewer than MinNeighbors neighbors")
	}
}

func countBits(b []byte) (n int) {
	for _, x := range b {
		for ; x != 0; x &= x - 1 {
			n++
		}
	}
	return n
}

func TestCountsFillHasAllMetricsAndLists(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	note := graph.Vertex{Type: 2, ID: 5}
	views, replies := graph.CounterRef{Vertex: note, Metric: 1}, graph.CounterRef{Vertex: note, Metric: 2}
	ctx := context.Background()
	_, err := storetest.SetCounter(ctx, node.Store, views, -3, 0)
	graphtest.Must(t, err)

	_, err = storetest.SetCounter(ctx, node.Store, replies, 8, 0)
	graphtest.Must(t, err)
	node.Add(node.EdgeType("like"), 1, note.ID, 10)
	node.Add(node.EdgeType("like"), 2, note.ID, 10)
	node.Add(node.EdgeType("published"), 3, note.ID, 10)
	e := readFill(node, graph.FillRequest{Kind: graph.FillCounts, List: graph.ListKey{Vertex: note}})
	if want := []graph.CounterValue{
		{Counter: views, Value: -3, Exists: true}, {Counter: replies, Value: 8, Exists: true},
		{Counter: graph.CounterRef{Vertex: note, Metric: 3}},
	}; !slices.Equal(e.Metrics, want) {
		t.Errorf("metrics %+v, want %+v", e.Metrics, want)
	}
	lengths := map[string]uint64{}
	for _, c := range e.Counts {
		def, _ := node.Store.Meta().Schema().EdgeTypeByID(c.List.Type)
		lengths[def.Name+" "+c.List.Dir.String()] = c.Count
	}
	if len(lengths) != 3 || lengths["like in"] != 2 || lengths["published in"] != 1 || lengths["favorite in"] != 0 {
		t.Errorf("unexpected list lengths %v", lengths)
	}
}

// A fill waits for its minimum position even if an earlier fill has already acquired a view.
func TestFillWaitsForPosition(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards, c.TokenWaitTimeout = 1, 10*time.Millisecond })
	node.Add(node.EdgeType("like"), 1, 2, 3)
	now := lastChange(node, graph.SlotOf(graph.Vertex{Type: 1, ID: 1}))
	l := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: node.EdgeType("like")}
	requests := []graph.FillRequest{
		{Kind: graph.FillNewest, List: l, Edges: 1},
		{Kind: graph.FillNewest, List: l, Edges: 1, MinPosition: now + 100},
	}
	err := node.Store.ReadFills(context.Background(), requests, make([]graph.Fill, 2))
	if !errors.Is(err, graph.ErrNotFresh) {
		t.Errorf("error %v, want %v", err, graph.ErrNotFresh)
	}
}

// LastChanges covers all acknowledged writes, and stays the same for a slot that does not change.
func TestLastChanges(t *testing.T) {
	pair := storetest.NewPair(t)
	like := pair.Nodes[0].EdgeType("like")
	ctx := context.Background()
	for i := range uint64(50) {
		src := graph.Vertex{Type: 1, ID: i + 1}
		_, text, err := pair.Routers[0].Mutate(ctx,
			[]graph.Mutation{{Op: graph.OpAdd, Type: like, Src: src.ID, Dst: 9, Time: 1}}, graph.WaitBoth)
		graphtest.Must(t, err)
		tok, err := graph.ParseToken(text.Encode())
		graphtest.Must(t, err)
		for _, r := range pair.Routers {
			got := lastChanges(t, r, graph.SlotOf(src), graph.SlotOf(graph.Vertex{Type: 2, ID: 9}))
			for _, s := range tok.Seen {
				if got[s.Slot] < s.Position {
					t.Fatalf("slot %d: last change %d, acknowledged %d", s.Slot, got[s.Slot], s.Position)
				}
			}
		}
	}
	idle := graph.SlotOf(graph.Vertex{Type: 1, ID: 1})
	before := lastChanges(t, pair.Routers[1], idle)[idle]
	for i := range uint64(20) {
		src := i + 1000
		if graph.SlotOf(graph.Vertex{Type: 1, ID: src}) != idle {
			_, _, err := pair.Routers[0].Mutate(ctx,
				[]graph.Mutation{{Op: graph.OpAdd, Type: like, Src: src, Dst: src, Time: 1}}, graph.WaitBoth)
			graphtest.Must(t, err)
		}
	}
	if after := lastChanges(t, pair.Routers[1], idle)[idle]; after != before {
		t.Errorf("a slot without changes went from %d to %d", before, after)
	}
}

func lastChanges(t *testing.T, r *router.Router, slots ...graph.Slot) map[graph.Slot]graph.Position {
	t.Helper()
	emitted := make(chan graph.SlotPosition, len(slots))
	graphtest.Must(t,
		r.LastChanges(context.Background(), slots, func(s graph.Slot, _ graph.ShardHead, pos graph.Position) {
			emitted <- graph.SlotPosition{Slot: s, Position: pos}
		}))
	close(emitted)
	got := map[graph.Slot]graph.Position{}
	for s := range emitted {
		got[s.Slot] = s.Position
	}
	return got
}

// An unreachable shard does not delay the results of other shards.
func TestLastChangesWithUnreachableShard(t *testing.T) {
	pair := storetest.NewPair(t)
	unreachable := func() error { return graph.ErrUnreachable }
	pair.Fail.Store(&unreachable)
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour) // The deadline overrides the router's timeout.
	defer cancel()
	var slots []graph.Slot
	for s := range graph.Slot(graph.NumSlots) {
		slots = append(slots, s)
	}
	var emitted atomic.Int64
	err := pair.Routers[0].LastChanges(ctx, slots, func(graph.Slot, graph.ShardHead, graph.Position) {
		if emitted.Add(1) == graph.NumSlots/2 { // All reachable shards have responded.
			cancel()
		}
	})
	if err == nil {
		t.Error("got no error for the unreachable shards")
	}
	if n := emitted.Load(); n != graph.NumSlots/2 {
		t.Errorf("got results for %d slots, want half of all slots", n)
	}
}

// After recovery from quorum loss, caches may hold writes that the shard has lost. Every slot must
// therefore count as changed, and the change log cannot be resumed from an earlier position.
func TestLastChangesAfterARecovery(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) {
		c.Shards = 1
		c.Retention = graph.Retention{Entries: 2 * codec.RecoveryGap}
	})
	node.Add(node.EdgeType("like"), 1, 2, 3)
	old := lastChange(node, graph.SlotOf(graph.Vertex{Type: 1, ID: 1}))
	slots, at := []graph.Slot{
		0, graph.SlotOf(graph.Vertex{Type: 1, ID: 1}), graph.NumSlots - 1,
	}, make([]graph.Position, 3)
	recoverShard(node, 0)
	_, err := node.Store.LastChanges(context.Background(), graph.ReadOptions{Level: graph.Linearizable}, 0, slots, at)
	graphtest.Must(t, err)
	for i, pos := range at {
		if pos < codec.RecoveryGap {
			t.Errorf("slot %d is at position %d, want at least the recovery gap", slots[i], pos)
		}
	}
	if _, err := readChanges(node, 0, old+7, func(*graph.Change) {}); !errors.Is(err, graph.ErrTrimmed) {
		t.Errorf("reading from a lost position: got %v, want ErrTrimmed", err)
	}
}

// A shard that no longer owns a slot returns the new owners.
func TestLastChangesOfASplitShard(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	graphtest.Must(t, node.Store.Replicas.Split(context.Background(), 0, 1, 2048))
	poll.Until(t, "the child has a leader", func() bool { return node.Store.IsLeader(1) })
	at := make([]graph.Position, 1)
	_, err := node.Store.LastChanges(context.Background(), graph.ReadOptions{Level: graph.Linearizable},
		0, []graph.Slot{3000}, at)
	var moved *graph.MovedError
	if !errors.As(err, &moved) || len(moved.Owners) != 2 {
		t.Errorf("got %v, want a MovedError with two owners", err)
	}
	_, err = node.Store.LastChanges(context.Background(), graph.ReadOptions{Level: graph.Linearizable},
		1, []graph.Slot{3000}, at)
	graphtest.Must(t, err)
	b, err := node.Store.ChangeBounds(1)
	graphtest.Must(t, err)
	if at[0] < b.Trimmed || b.Descriptor.First != 2048 || len(node.Store.Replicas.LeaderShards()) != 2 {
		t.Errorf("unexpected child: position %d, trimmed position %d, descriptor %+v, leader shards %+v",
			at[0], b.Trimmed, b.Descriptor, node.Store.Replicas.LeaderShards())
	}
}
