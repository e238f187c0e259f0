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

func readFill(w *storetest.Node, want graph.FillRequest) graph.Fill {
	w.T.Helper()
	got := make([]graph.Fill, 1)
	graphtest.Must(w.T, w.Store.ReadFills(context.Background(), []graph.FillRequest{want}, got))
	return got[0]
}

// Excerpts of random lists say what reads of these lists say.
func TestExcerptsSayWhatReadsSay(t *testing.T) {
	w := storetest.NewNode(t, true, func(c *store.Config) {
		c.Lists = edgelist.Options{SplitEntries: 32, MaxPageBytes: 4960, MaxDeltas: 4, MaxChildren: 4}
	})
	rng := rand.New(rand.NewSource(1))
	like := w.EdgeType("like")
	const user, base = 7, 40000
	for i := range 1500 {
		w.Add(like, user, base+uint64(rng.Intn(3000)), int64(1+i/2))
	}
	for range 300 {
		w.Delete(like, user, base+uint64(rng.Intn(3000)))
	}
	l := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: user}, Type: like}
	want := w.List(graph.ListQuery{List: l, PageSize: graph.MaxPageSize, Window: graph.AllTime()})

	e := readFill(w, graph.FillRequest{Kind: graph.FillNewest, List: l, Edges: 500})
	if e.Total != uint64(len(want)) || e.Props || e.Timeline != 77 || !slices.EqualFunc(e.Edges, want[:500], func(a, b edgelist.Edge) bool {
		return a.Peer == b.Peer && a.Time == b.Time
	}) {
		t.Errorf("the newest edges: %d of %d, want 500 of %d", len(e.Edges), e.Total, len(want))
	}
	for _, first := range []uint64{0, 32768, base - base%8, 65536} {
		e = readFill(w, graph.FillRequest{Kind: graph.FillPeers, List: l, First: first, Span: graph.MaxFillSpan, MinPeers: 1})
		n := 0
		for _, edge := range want {
			if edge.Peer >= first && edge.Peer < first+graph.MaxFillSpan {
				n++
				if i := edge.Peer - first; e.Bits[i/8]&(0x80>>(i%8)) == 0 {
					t.Fatalf("peers from %d on: %d is missing", first, edge.Peer)
				}
			}
		}
		if ones(e.Bits) != n || (n == 0) != (e.Timeline == 0) {
			t.Errorf("peers from %d on: %d, want %d", first, ones(e.Bits), n)
		}
	}
	if e := readFill(w, graph.FillRequest{Kind: graph.FillPeers, List: l, First: 32768, Span: graph.MaxFillSpan, MinPeers: uint64(len(want)) + 1}); e.Timeline != 0 {
		t.Error("a range with few peers was told")
	}
}

func ones(b []byte) (n int) {
	for _, x := range b {
		for ; x != 0; x &= x - 1 {
			n++
		}
	}
	return n
}

func TestAnExcerptOfCountsHasAllMetricsAndLists(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	note := graph.Vertex{Type: 2, ID: 5}
	views, replies := graph.CounterRef{Vertex: note, Metric: 1}, graph.CounterRef{Vertex: note, Metric: 2}
	ctx := context.Background()
	_, err := w.Store.SetCounter(ctx, views, -3, 0)
	graphtest.Must(t, err)
	later := time.Now().Add(time.Hour).UnixMicro()
	_, err = w.Store.SetCounter(ctx, replies, 8, later)
	graphtest.Must(t, err)
	w.Add(w.EdgeType("like"), 1, note.ID, 10)
	w.Add(w.EdgeType("like"), 2, note.ID, 10)
	w.Add(w.EdgeType("published"), 3, note.ID, 10)
	e := readFill(w, graph.FillRequest{Kind: graph.FillCounts, List: graph.ListKey{Vertex: note}})
	if want := []graph.CounterValue{
		{Counter: views, Value: -3, Exists: true}, {Counter: replies, Value: 8, Exists: true, ExpireAt: later}, {Counter: graph.CounterRef{Vertex: note, Metric: 3}},
	}; !slices.Equal(e.Metrics, want) {
		t.Errorf("metrics %+v, want %+v", e.Metrics, want)
	}
	lengths := map[string]uint64{}
	for _, c := range e.Counts {
		def, _ := w.Store.Meta().Schema().EdgeTypeByID(c.List.Type)
		lengths[def.Name+" "+c.List.Dir.String()] = c.Count
	}
	if len(lengths) != 3 || lengths["like in"] != 2 || lengths["published in"] != 1 || lengths["favorite in"] != 0 {
		t.Errorf("lengths of lists: %v", lengths)
	}
}

// An excerpt is at its position at least, also where its shard's view was taken for one
// before.
func TestAnExcerptWaitsForItsPosition(t *testing.T) {
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards, c.TokenWaitTimeout = 1, 10*time.Millisecond })
	w.Add(w.EdgeType("like"), 1, 2, 3)
	now := lastChange(w, graph.SlotOf(graph.Vertex{Type: 1, ID: 1}))
	l := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: w.EdgeType("like")}
	wants := []graph.FillRequest{{Kind: graph.FillNewest, List: l, Edges: 1}, {Kind: graph.FillNewest, List: l, Edges: 1, MinPosition: now + 100}}
	err := w.Store.ReadFills(context.Background(), wants, make([]graph.Fill, 2))
	if !errors.Is(err, graph.ErrNotFresh) {
		t.Errorf("error %v, want %v", err, graph.ErrNotFresh)
	}
}

// What LastChanges says covers what was acknowledged before it, and of a slot that did
// not change it goes on to say the same.
func TestLastChanges(t *testing.T) {
	pair := storetest.NewPair(t)
	like := pair.Nodes[0].EdgeType("like")
	ctx := context.Background()
	for i := range uint64(50) {
		src := graph.Vertex{Type: 1, ID: i + 1}
		_, text, err := pair.Routers[0].Mutate(ctx, []graph.Mutation{{Op: graph.OpAdd, Type: like, Src: src.ID, Dst: 9, Time: 1}}, graph.WaitBoth)
		graphtest.Must(t, err)
		tok, err := graph.ParseToken(text)
		graphtest.Must(t, err)
		for _, r := range pair.Routers {
			got := lastChanges(t, r, graph.SlotOf(src), graph.SlotOf(graph.Vertex{Type: 2, ID: 9}))
			for _, s := range tok.Seen {
				if got[s.Slot] < s.Pos {
					t.Fatalf("slot %d: last change %d, acknowledged %d", s.Slot, got[s.Slot], s.Pos)
				}
			}
		}
	}
	quiet := graph.SlotOf(graph.Vertex{Type: 1, ID: 1})
	before := lastChanges(t, pair.Routers[1], quiet)[quiet]
	for i := range uint64(20) {
		src := i + 1000
		if graph.SlotOf(graph.Vertex{Type: 1, ID: src}) != quiet {
			_, _, err := pair.Routers[0].Mutate(ctx, []graph.Mutation{{Op: graph.OpAdd, Type: like, Src: src, Dst: src, Time: 1}}, graph.WaitBoth)
			graphtest.Must(t, err)
		}
	}
	if after := lastChanges(t, pair.Routers[1], quiet)[quiet]; after != before {
		t.Errorf("a slot without changes went from %d to %d", before, after)
	}
}

func lastChanges(t *testing.T, r *router.Router, slots ...graph.Slot) map[graph.Slot]uint64 {
	t.Helper()
	type said struct {
		slot          graph.Slot
		timeline, pos uint64
	}
	told := make(chan said, len(slots))
	graphtest.Must(t, r.LastChanges(context.Background(), slots, func(s graph.Slot, timeline, pos uint64) { told <- said{s, timeline, pos} }))
	close(told)
	got := map[graph.Slot]uint64{}
	for s := range told {
		if s.timeline != 77 {
			t.Errorf("timeline %d", s.timeline)
		}
		got[s.slot] = s.pos
	}
	return got
}

// A shard that does not answer holds up no other, and what a router believes of owners is
// put right.
func TestLastChangesOfAShardThatIsAway(t *testing.T) {
	pair := storetest.NewPair(t)
	unreachable := func() error { return graph.ErrUnreachable }
	pair.Fail.Store(&unreachable)
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour) // with a deadline it has no patience of its own
	defer cancel()
	var slots []graph.Slot
	for s := range graph.Slot(graph.NumSlots) {
		slots = append(slots, s)
	}
	var told atomic.Int64
	err := pair.Routers[0].LastChanges(ctx, slots, func(graph.Slot, uint64, uint64) {
		if told.Add(1) == graph.NumSlots/2 { // all of the other shards: who asks waits no longer
			cancel()
		}
	})
	if err == nil {
		t.Error("no error")
	}
	if n := told.Load(); n != graph.NumSlots/2 {
		t.Errorf("%d slots told", n)
	}
}

// After the majority was lost, no slot is where it was before: what lies in caches may
// be of the state that was lost. Nor does the change log go on from there, however long it is.
func TestLastChangesAfterARecovery(t *testing.T) {
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards, c.Retention = 1, graph.Retention{Entries: 2 * codec.RecoveryGap} })
	w.Add(w.EdgeType("like"), 1, 2, 3)
	old := lastChange(w, graph.SlotOf(graph.Vertex{Type: 1, ID: 1}))
	slots, at := []graph.Slot{0, graph.SlotOf(graph.Vertex{Type: 1, ID: 1}), graph.NumSlots - 1}, make([]uint64, 3)
	recoverShard(w, 0)
	_, err := w.Store.LastChanges(context.Background(), 0, slots, at)
	graphtest.Must(t, err)
	for i, pos := range at {
		if pos < codec.RecoveryGap {
			t.Errorf("slot %d is at %d", slots[i], pos)
		}
	}
	if _, err := w.Store.ReadChanges(context.Background(), 0, old+7, 1, func(*graph.Change) {}); !errors.Is(err, graph.ErrTrimmed) {
		t.Errorf("changes past one that was lost: %v", err)
	}
}

// A node that does not own a slot (any more) says who does.
func TestLastChangesOfASplitShard(t *testing.T) {
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	graphtest.Must(t, w.Store.Replicas.Split(context.Background(), 0, 1, 2048))
	for end := time.Now().Add(time.Minute); !w.Store.IsLeader(1); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the child has no leader")
		}
	}
	at := make([]uint64, 1)
	_, err := w.Store.LastChanges(context.Background(), 0, []graph.Slot{3000}, at)
	var moved *graph.MovedError
	if !errors.As(err, &moved) || len(moved.Owners) != 2 {
		t.Errorf("error %v, want claims", err)
	}
	_, err = w.Store.LastChanges(context.Background(), 1, []graph.Slot{3000}, at)
	graphtest.Must(t, err)
	b, err := w.Store.ChangeBounds(1)
	graphtest.Must(t, err)
	if at[0] < b.Floor || b.Descriptor.First != 2048 || len(w.Store.Replicas.LeaderShards()) != 2 {
		t.Errorf("the child stands at %d, its log begins past %d, it owns %+v; led %+v", at[0], b.Floor, b.Descriptor, w.Store.Replicas.LeaderShards())
	}
}
