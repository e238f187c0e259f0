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
)

// An export has each edge and each counter once, whatever the form of their lists, and however
// many parts it comes in.
func TestAnExportHasEverythingOnce(t *testing.T) {
	w := storetest.NewNode(t, false, func(c *store.Config) { c.Shards = 3 })
	like, follow := w.EdgeType("like"), w.EdgeType("follow")
	var ms []graph.Mutation
	long := mustPropsOf(t, map[string]string{"text": strings.Repeat("x", 900)})
	for n := uint64(1); n <= 4000; n++ { // the list of user 7 is a tree of several parts
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: like, Src: 7, Dst: n, Time: int64(n), Props: long},
			graph.Mutation{Op: graph.OpAdd, Type: follow, Src: n, Dst: 7, Time: int64(n)})
	}
	w.Mutate(ms...)
	ctx := context.Background()
	soon := time.Now().Add(time.Hour).UnixMicro()
	counters := []graph.Increment{
		{Counter: graph.CounterRef{Key: "views"}, Delta: 5, ExpireAt: soon},
		{Counter: graph.CounterRef{Key: "no\xfftext"}, Delta: -1},
		{Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 1}, Delta: 3},
		{Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 3}, Delta: 4},
	}
	_, _, err := incrBy(ctx, w, counters, "")
	graphtest.Must(t, err)

	all := exportAll(w, 1, snapshot.ExportQuery{})
	if len(all.Edges) != len(ms) || len(all.Counters) != 0 {
		t.Fatalf("%d edges and %d counters, want %d and none", len(all.Edges), len(all.Counters), len(ms))
	}
	seen := map[string]int{}
	for _, e := range all.Edges {
		seen[fmt.Sprint(e.Type, e.Src, e.Dst, e.Time, len(e.Props))]++
	}
	for _, m := range ms {
		if seen[fmt.Sprint(m.Type, m.Src, m.Dst, m.Time, len(m.Props))] != 1 {
			t.Fatalf("edge %+v does not come once", m)
		}
	}
	if some := exportAll(w, 2, snapshot.ExportQuery{Edges: follow}).Edges; len(some) != 4000 || slices.ContainsFunc(some, func(e snapshot.ExportedEdge) bool { return e.Type != follow }) {
		t.Fatalf("%d edges of one type, want 4000", len(some))
	}
	got := exportAll(w, 3, snapshot.ExportQuery{Counters: true}).Counters
	for _, in := range counters {
		want := graph.CounterValue{Counter: in.Counter, Value: in.Delta, Exists: true, ExpireAt: in.ExpireAt}
		if !slices.Contains(got, want) {
			t.Errorf("%+v is not in %+v", want, got)
		}
	}
	if len(got) != len(counters) {
		t.Errorf("%d counters, want %d", len(got), len(counters))
	}
	if _, err := w.Store.Snapshots.ReadExport(ctx, snapshot.ID{Backup: 3, Shard: 0}, snapshot.ExportQuery{}, snapshot.ExportCursor{}); !errors.Is(err, graph.ErrSnapshotExpired) {
		t.Errorf("a state that was let go: %v", err)
	}
}

// Some keys of counters are as long as those of a list's pages, and have their mark in its place.
func TestAnExportPassesNothingByForAKey(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	ins := make([]graph.Increment, 200)
	for i := range ins {
		ins[i] = graph.Increment{Counter: graph.CounterRef{Key: fmt.Sprintf("%08d\x10and more", i)}, Delta: 1}
	}
	_, _, err := incrBy(context.Background(), w, ins, "")
	graphtest.Must(t, err)
	got := exportAll(w, 1, snapshot.ExportQuery{Counters: true}).Counters
	slices.SortFunc(got, func(a, b graph.CounterValue) int { return strings.Compare(a.Counter.Key, b.Counter.Key) })
	if !slices.EqualFunc(got, ins, func(c graph.CounterValue, in graph.Increment) bool { return c.Counter == in.Counter }) {
		t.Errorf("%d counters, want %d", len(got), len(ins))
	}
}

// The last row of a shard may be a list that takes several parts.
func TestAnExportEndsBehindTheLastList(t *testing.T) {
	w := storetest.NewNode(t, false, func(c *store.Config) { c.Shards = 1 })
	follow, user := w.EdgeType("follow"), uint64(1)
	for id := uint64(1); id < 100_000; id++ { // of the users with the last slot
		if graph.SlotOf(graph.Vertex{Type: 1, ID: id}) > graph.SlotOf(graph.Vertex{Type: 1, ID: user}) {
			user = id
		}
	}
	var ms []graph.Mutation
	long := mustPropsOf(t, map[string]string{"text": strings.Repeat("x", 900)})
	for n := uint64(1); len(ms) < 3000; n++ {
		if graph.SlotOf(graph.Vertex{Type: 1, ID: n}) < graph.SlotOf(graph.Vertex{Type: 1, ID: user}) {
			ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: follow, Src: user, Dst: n, Time: int64(n), Props: long})
		}
	}
	w.Mutate(ms...)
	if all := exportAll(w, 1, snapshot.ExportQuery{}); len(all.Edges) != len(ms) {
		t.Fatalf("%d edges, want %d", len(all.Edges), len(ms))
	}
}

// Writes rest as long as any backup needs it, and a view is only taken for one that they rest for.
func TestWritesRestForEachBackup(t *testing.T) {
	w := storetest.NewNode(t, false, nil)
	ctx := context.Background()
	if _, err := w.Store.Snapshots.PinSnapshot(ctx, snapshot.ID{Backup: 1, Shard: 0}); !errors.Is(err, snapshot.ErrWritesNotPaused) {
		t.Fatalf("a view while writes go on: %v", err)
	}
	graphtest.Must(t, w.Store.Snapshots.PauseWrites(ctx, 1, replica.MaxPause))
	graphtest.Must(t, w.Store.Snapshots.PauseWrites(ctx, 2, replica.MaxPause))
	graphtest.Must(t, w.Store.Snapshots.PauseWrites(ctx, 2, 0))
	if !w.Store.Barrier().HeldBy(1) || w.Store.Barrier().HeldBy(2) {
		t.Fatal("the end of one backup's rest ended that of another")
	}
	short, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
	defer cancel()
	if _, _, err := incrBy(short, w, []graph.Increment{{Counter: graph.CounterRef{Key: "k"}, Delta: 1}}, ""); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("a write that rests: %v", err)
	}
	graphtest.Must(t, w.Store.Snapshots.PauseWrites(ctx, 1, 0))
	_, _, err := incrBy(ctx, w, []graph.Increment{{Counter: graph.CounterRef{Key: "k"}, Delta: 1}}, "")
	graphtest.Must(t, err)
}
