package store_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/graph/snapshot"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// An export contains each edge and counter once, even if a list spans several pages.
func TestExportContainsEverythingOnce(t *testing.T) {
	t.Parallel()
	node := storetest.NewNode(t, testscale.Race, func(c *store.Config) { c.Shards = 3 })
	like, follow := node.EdgeType("like"), node.EdgeType("follow")
	var ms []graph.Mutation
	long := mustPropsOf(t, map[string]string{"text": strings.Repeat("x", 900)})
	for n := uint64(1); n <= 4000; n++ { // The list of user 7 is a tree that spans several export pages.
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: like, Src: 7, Dst: n, Time: int64(n), Props: long},
			graph.Mutation{Op: graph.OpAdd, Type: follow, Src: n, Dst: 7, Time: int64(n)})
	}
	node.Mutate(ms...)
	ctx := context.Background()
	soon := time.Now().Add(time.Hour).UnixMicro()
	counters := []graph.CounterEdit{
		{Counter: graph.CounterRef{Key: "views"}, Kind: counter.Add, Value: 5, ExpireAt: soon},
		{Counter: graph.CounterRef{Key: "no\xfftext"}, Kind: counter.Add, Value: -1},
		{Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 1}, Kind: counter.Add, Value: 3},
		{Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 3}, Kind: counter.Add, Value: 4},
	}
	_, _, err := storetest.IncrBy(ctx, node.Store, counters, "")
	graphtest.Must(t, err)

	all := exportAll(node, 1, snapshot.ExportQuery{})
	if len(all.Edges) != len(ms) || len(all.Counters) != 0 {
		t.Fatalf("%d edges and %d counters, want %d and none", len(all.Edges), len(all.Counters), len(ms))
	}
	seen := map[string]int{}
	for _, e := range all.Edges {
		seen[fmt.Sprint(e.Type, e.Src, e.Dst, e.Time, len(e.Props))]++
	}
	for _, m := range ms {
		if seen[fmt.Sprint(m.Type, m.Src, m.Dst, m.Time, len(m.Props))] != 1 {
			t.Fatalf("edge %+v was not exported exactly once", m)
		}
	}
	some := exportAll(node, 2, snapshot.ExportQuery{Edges: follow}).Edges
	if len(some) != 4000 || slices.ContainsFunc(some, func(e snapshot.ExportedEdge) bool { return e.Type != follow }) {
		t.Fatalf("%d edges of one type, want 4000", len(some))
	}
	got := exportAll(node, 3, snapshot.ExportQuery{Counters: true}).Counters
	for _, in := range counters {
		want := graph.CounterValue{Counter: in.Counter, Value: in.Value, Exists: true, ExpireAt: in.ExpireAt}
		if !slices.Contains(got, want) {
			t.Errorf("%+v is not in %+v", want, got)
		}
	}
	if len(got) != len(counters) {
		t.Errorf("%d counters, want %d", len(got), len(counters))
	}
	if _, err := node.Store.Snapshots.ReadExport(ctx, snapshot.ID{Backup: 3, Shard: 0}, snapshot.ExportQuery{},
		snapshot.ExportCursor{}); !errors.Is(err, graph.ErrSnapshotExpired) {
		t.Errorf("released snapshot: got %v, want ErrSnapshotExpired", err)
	}
}

// The row key of a counter can have the same length and marker byte as the key of a list page.
func TestExportOfCounterKeysThatResemblePages(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	ins := make([]graph.CounterEdit, 200)
	for i := range ins {
		ins[i] = graph.CounterEdit{
			Counter: graph.CounterRef{Key: fmt.Sprintf("%08d\x10and more", i)}, Kind: counter.Add, Value: 1,
		}
	}
	_, _, err := storetest.IncrBy(context.Background(), node.Store, ins, "")
	graphtest.Must(t, err)
	got := exportAll(node, 1, snapshot.ExportQuery{Counters: true}).Counters
	slices.SortFunc(got, func(a, b graph.CounterValue) int { return strings.Compare(a.Counter.Key, b.Counter.Key) })
	if !slices.EqualFunc(got, ins,
		func(c graph.CounterValue, in graph.CounterEdit) bool { return c.Counter == in.Counter }) {
		t.Errorf("%d counters, want %d", len(got), len(ins))
	}
}

// The last row of a shard may be a list that spans several export pages.
func TestExportCompletesLastList(t *testing.T) {
	t.Parallel()
	node := storetest.NewNode(t, false, func(c *store.Config) { c.Shards = 1 })
	follow, user := node.EdgeType("follow"), uint64(1)
	for id := uint64(1); id < 100_000; id++ { // Find a user in the last slot.
		if graph.SlotOf(graph.Vertex{Type: 1, ID: id}) > graph.SlotOf(graph.Vertex{Type: 1, ID: user}) {
			user = id
		}
	}
	var ms []graph.Mutation
	long := mustPropsOf(t, map[string]string{"text": strings.Repeat("x", 900)})
	for n := uint64(1); len(ms) < 3000; n++ {
		if graph.SlotOf(graph.Vertex{Type: 1, ID: n}) < graph.SlotOf(graph.Vertex{Type: 1, ID: user}) {
			ms = append(ms, graph.Mutation{
				Op: graph.OpAdd, Type: follow, Src: user, Dst: n, Time: int64(n), Props: long,
			})
		}
	}
	node.Mutate(ms...)
	if all := exportAll(node, 1, snapshot.ExportQuery{}); len(all.Edges) != len(ms) {
		t.Fatalf("%d edges, want %d", len(all.Edges), len(ms))
	}
}

// Writes pause while any backup holds the barrier, and only a holder may pin a snapshot.
func TestWriteBarrierIsHeldPerBackup(t *testing.T) {
	node := storetest.NewNode(t, false, nil)
	ctx := context.Background()
	if _, err := node.Store.Snapshots.PinSnapshot(ctx, snapshot.ID{Backup: 1, Shard: 0}); !errors.Is(err,
		snapshot.ErrWritesNotPaused) {
		t.Fatalf("PinSnapshot = %v, want ErrWritesNotPaused", err)
	}
	graphtest.Must(t, node.Store.Snapshots.PauseWrites(ctx, 1, replica.MaxPause))
	graphtest.Must(t, node.Store.Snapshots.PauseWrites(ctx, 2, replica.MaxPause))
	graphtest.Must(t, node.Store.Snapshots.PauseWrites(ctx, 2, 0))
	if !node.Store.Barrier().HeldBy(1) || node.Store.Barrier().HeldBy(2) {
		t.Fatal("want the barrier to be held by backup 1 only")
	}
	short, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
	defer cancel()
	if _, _, err := storetest.IncrBy(short, node.Store, []graph.CounterEdit{
		{Counter: graph.CounterRef{Key: "k"}, Kind: counter.Add, Value: 1},
	}, ""); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("write behind the barrier: got %v, want DeadlineExceeded", err)
	}
	graphtest.Must(t, node.Store.Snapshots.PauseWrites(ctx, 1, 0))
	_, _, err := storetest.IncrBy(ctx, node.Store,
		[]graph.CounterEdit{{Counter: graph.CounterRef{Key: "k"}, Kind: counter.Add, Value: 1}}, "")
	graphtest.Must(t, err)
}

// An export contains a prefix of any sequence of writes, even if they go to different shards.
func TestExportIsPointInTime(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() {
		for i := uint64(1); ctx.Err() == nil; i++ {
			if _, _, err := node.Store.Mutate(context.Background(),
				[]graph.Mutation{{Op: graph.OpAdd, Type: 1, Src: i, Dst: 1, Time: 1}}, graph.WaitForward); err != nil {
				done <- err
				return
			}
		}
		done <- nil
	}()
	for name := range uint64(100) {
		var n, last uint64
		for _, e := range exportAll(node, name, snapshot.ExportQuery{Edges: 1}).Edges {
			n, last = n+1, max(last, e.Src)
		}
		if n != last {
			t.Errorf("the export has a gap: it has %d edges, but includes write %d", n, last)
		}
	}
	stop()
	graphtest.Must(t, <-done)
}

// Every list starts with a large edge to neighbor 0, so the export must resume right after that neighbor.
func TestExportResumesAfterNeighborZero(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	long := mustPropsOf(t, map[string]string{"text": strings.Repeat("x", 900)})
	var ms []graph.Mutation
	for src := range uint64(1200) {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: 1, Src: src, Props: long},
			graph.Mutation{Op: graph.OpAdd, Type: 1, Src: src, Dst: 1})
	}
	node.Mutate(ms...)
	if got := len(exportAll(node, 1, snapshot.ExportQuery{}).Edges); got != len(ms) {
		t.Errorf("exported %d edges, want %d", got, len(ms))
	}
}

// A page of an export ends after 20,000 rows, so it can cover this store only if it skips the lists of the notes.
func TestExportSkipsOtherVertexTypes(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	like, follow := node.EdgeType("like"), node.EdgeType("follow")
	ms := []graph.Mutation{{Op: graph.OpAdd, Type: follow, Src: 1, Dst: 2}}
	for note := range uint64(21_000) {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: like, Src: note % 3, Dst: note})
	}
	node.MutateAll(ms)

	pinSnapshots(node, 1, snapshot.CheckCut)
	page, err := node.Store.Snapshots.ReadExport(t.Context(), snapshot.ID{Backup: 1},
		snapshot.ExportQuery{Edges: follow}, snapshot.ExportCursor{})
	graphtest.Must(t, err)
	if !page.Done || len(page.Edges) != 1 {
		t.Errorf("the first page has %d edges and ends in slot %d, want the whole export of one edge",
			len(page.Edges), page.Next.Slot())
	}
}

// An import exports a type to find out whether it is empty. This store has more users than one page may visit.
func TestExportOfEmptyTypeVisitsNoVertex(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	var ms []graph.Mutation
	for user := range uint64(21_000) {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: node.EdgeType("like"), Src: user, Dst: 1})
	}
	node.MutateAll(ms)

	pinSnapshots(node, 1, snapshot.CheckCut)
	q := snapshot.ExportQuery{Edges: node.EdgeType("follow"), WithHiddenEdges: true}
	page, err := node.Store.Snapshots.ReadExport(t.Context(), snapshot.ID{Backup: 1}, q, snapshot.ExportCursor{})
	graphtest.Must(t, err)
	if !page.Done || len(page.Edges) != 0 {
		t.Errorf("the first page has %d edges and ends in slot %d, want an empty, complete export",
			len(page.Edges), page.Next.Slot())
	}
}
