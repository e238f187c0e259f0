package store_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
)

// logReader is what somebody who reads the change log alone makes of it.
type logReader struct {
	lists    map[graph.ListKey]map[uint64]edgelist.Edge
	counters map[graph.CounterRef]int64
	through  map[uint32]uint64
}

// follow reads all shards to their ends, in steps of random size.
func (f *logReader) follow(t *testing.T, w *storetest.Node, rng *rand.Rand) {
	t.Helper()
	for id := range uint32(len(w.Store.Replicas.All())) {
		for {
			bounds, err := w.Store.ChangeBounds(id)
			graphtest.Must(t, err)
			last := f.through[id]
			f.through[id], err = w.Store.ReadChanges(context.Background(), id, f.through[id], 1+rng.Intn(50), func(c *graph.Change) {
				if c.Position <= last || c.Position > bounds.Last {
					t.Fatalf("shard %d: change %d after %d, the log ends at %d", id, c.Position, last, bounds.Last)
				}
				if got := w.Store.Meta().ShardOf(c.Slot()); got != id {
					t.Fatalf("shard %d tells of a slot of shard %d", id, got)
				}
				last = c.Position
				f.take(t, c)
			})
			graphtest.Must(t, err)
			if f.through[id] == bounds.Last {
				break
			}
		}
	}
}

func (f *logReader) take(t *testing.T, c *graph.Change) {
	t.Helper()
	if c.Kind == graph.CounterChanged {
		if c.Deleted {
			delete(f.counters, c.Counter)
		} else {
			f.counters[c.Counter] = c.Value
		}
		return
	}
	list := f.lists[c.List]
	if list == nil {
		list = map[uint64]edgelist.Edge{}
		f.lists[c.List] = list
	}
	old, there := list[c.Edge.Peer]
	if there == (c.Kind == graph.EdgeAdded) || there && c.Kind == graph.EdgeDeleted && old.Time != c.Edge.Time ||
		there && c.Kind == graph.EdgeUpdated && old.Time != c.OldTime {
		t.Fatalf("%+v told of a list with %+v (%v)", *c, old, there)
	}
	e := c.Edge
	e.Props = slices.Clone(e.Props)
	if c.Kind == graph.EdgeDeleted {
		delete(list, e.Peer)
	} else {
		list[e.Peer] = e
	}
}

// compare looks whether the logReader knows what the graph has.
func (f *logReader) compare(t *testing.T, w *storetest.Node) {
	t.Helper()
	ends := uint64(0)
	for l, list := range f.lists {
		want := w.List(graph.ListQuery{List: l, Order: graph.IDAscending, Window: graph.AllTime(), PageSize: graph.MaxPageSize})
		got := make([]edgelist.Edge, 0, len(list))
		for _, e := range list {
			got = append(got, e)
		}
		slices.SortFunc(got, func(a, b edgelist.Edge) int { return graphtest.CompareUint(a.Peer, b.Peer) })
		if !graphtest.SameEdges(got, want) {
			t.Fatalf("list %v: followed %v, want %v", l, got, want)
		}
		ends += uint64(len(got))
	}
	if there := w.Check().Edges; ends != there {
		t.Errorf("%d ends of edges followed, there are %d", ends, there)
	}
	for c, v := range f.counters {
		values, _, err := w.Store.GetCounters(context.Background(), graph.ReadOptions{}, []graph.CounterRef{c})
		graphtest.Must(t, err)
		if !values[0].Exists || values[0].Value != v {
			t.Errorf("counter %+v: followed %d, is %+v", c, v, values[0])
		}
	}
}

// Who reads the change log from its beginning ends with the state: all lists in both
// directions, all counters, derived ones too.
func TestTheChangeLogTellsTheState(t *testing.T) {
	for seed := range int64(4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			rng := rand.New(rand.NewSource(seed))
			w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 + 2*int(seed) })
			types := []graph.EdgeType{w.EdgeType("like"), w.EdgeType("published")}
			f := &logReader{map[graph.ListKey]map[uint64]edgelist.Edge{}, map[graph.CounterRef]int64{}, map[uint32]uint64{}}
			ctx := context.Background()
			for step := range 60 {
				batch := make([]graph.Mutation, 1+rng.Intn(30))
				for i := range batch {
					batch[i] = graphtest.RandomMutation(rng, types)
				}
				w.Mutate(batch...)
				key := graph.CounterRef{Key: fmt.Sprintf("k%d", rng.Intn(5))}
				switch rng.Intn(3) {
				case 0:
					_, _, err := incrBy(ctx, w, []graph.Increment{{Counter: key, Delta: 3}, {Counter: key, Delta: -1}}, "")
					graphtest.Must(t, err)
				case 1:
					_, err := w.Store.SetCounter(ctx, key, int64(step), 0)
					graphtest.Must(t, err)
				default:
					_, _, err := w.Store.DeleteCounter(ctx, key)
					graphtest.Must(t, err)
				}
				if step%20 == 19 {
					w.Check()
					storetest.Eventually(t, "derived counters have come", func() bool {
						return !slices.ContainsFunc(w.Store.Replicas.Status(), func(s replica.Status) bool { return s.OutboxPending > 0 })
					})
					f.follow(t, w, rng)
					f.compare(t, w)
					w.Reopen()
				}
			}
		})
	}
}

// A reader may go on within a log entry: who was told of a part of it is not told again.
func TestTheChangeLogIsReadFromAnywhere(t *testing.T) {
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	ctx := context.Background()
	_, _, err := incrBy(ctx, w, []graph.Increment{{Counter: graph.CounterRef{Key: "a"}, Delta: 1}, {Counter: graph.CounterRef{Key: "b"}, Delta: 1}, {Counter: graph.CounterRef{Key: "c"}, Delta: 1}}, "")
	graphtest.Must(t, err)
	w.Add(w.EdgeType("like"), 1, 2, 3)
	var all []uint64
	end, err := w.Store.ReadChanges(ctx, 0, 0, 100, func(c *graph.Change) { all = append(all, c.Position) })
	graphtest.Must(t, err)
	if len(all) != 5 {
		t.Fatalf("changes at %d, want 5", all)
	}
	for past := uint64(0); past <= end; past++ {
		var got []uint64
		_, err := w.Store.ReadChanges(ctx, 0, past, 100, func(c *graph.Change) { got = append(got, c.Position) })
		graphtest.Must(t, err)
		want := slices.DeleteFunc(slices.Clone(all), func(p uint64) bool { return p <= past })
		if !slices.Equal(got, want) {
			t.Errorf("past %d: %d, want %d", past, got, want)
		}
	}
}

// A counter that expires is told as such: no change tells that its time has come.
func TestTheChangeLogTellsOfExpiries(t *testing.T) {
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	ctx := context.Background()
	a, b := graph.CounterRef{Key: "a"}, graph.CounterRef{Key: "b"}
	far := w.Store.Meta().NowMicros() + 3_600_000_000
	_, _, err := incrBy(ctx, w, []graph.Increment{{Counter: a, Delta: 1, ExpireAt: far}, {Counter: b, Delta: 1}}, "")
	graphtest.Must(t, err)
	_, _, err = incrBy(ctx, w, []graph.Increment{{Counter: a, Delta: 1}}, "") // keeps its expiry
	graphtest.Must(t, err)
	_, err = w.Store.SetCounter(ctx, a, 9, 0) // has none any more
	graphtest.Must(t, err)
	_, _, err = w.Store.DeleteCounter(ctx, b)
	graphtest.Must(t, err)
	var got []string
	_, err = w.Store.ReadChanges(ctx, 0, 0, 100, func(c *graph.Change) {
		got = append(got, fmt.Sprintf("%s=%d expires:%v gone:%v", c.Counter.Key, c.Value, c.Expires, c.Deleted))
	})
	graphtest.Must(t, err)
	want := []string{"a=1 expires:true gone:false", "b=1 expires:false gone:false", "a=2 expires:true gone:false", "a=9 expires:false gone:false", "b=0 expires:false gone:true"}
	if !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestATrimmedChangeLogSaysSo(t *testing.T) {
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards, c.Retention = 1, graph.Retention{Entries: 10} })
	storetest.Eventually(t, "the shard has its bounds", func() bool {
		v, err := w.Store.Replicas.View(0)
		graphtest.Must(t, err)
		defer v.Release()
		return v.Retention.Marks != nil
	})
	for range 4 {
		var batch []graph.Increment
		for j := range 1000 {
			batch = append(batch, graph.Increment{Counter: graph.CounterRef{Key: fmt.Sprint(j)}, Delta: 1})
		}
		_, _, err := incrBy(context.Background(), w, batch, "")
		graphtest.Must(t, err)
	}
	bounds, err := w.Store.ChangeBounds(0)
	graphtest.Must(t, err)
	if bounds.Floor == 0 || bounds.Last < bounds.Floor+10 {
		t.Fatalf("bounds %+v", bounds)
	}
	if _, err := w.Store.ReadChanges(context.Background(), 0, bounds.Floor-1, 10, func(*graph.Change) {}); !errors.Is(err, graph.ErrTrimmed) {
		t.Errorf("changes before the floor: %v", err)
	}
	n := 0
	through, err := w.Store.ReadChanges(context.Background(), 0, bounds.Floor, 1<<30, func(c *graph.Change) {
		n++
		if c.Position <= bounds.Floor {
			t.Errorf("change %d lies below the floor", c.Position)
		}
	})
	graphtest.Must(t, err)
	if through != bounds.Last || n == 0 {
		t.Errorf("%d changes, through %d, want %d", n, through, bounds.Last)
	}
	if again, err := w.Store.ReadChanges(context.Background(), 0, through, 10, func(*graph.Change) { t.Error("told") }); err != nil || again != through {
		t.Errorf("at the end: %d, %v", again, err)
	}
}

// The number of a shard comes from another node, or from a caller: no number is too large
// to be answered.
func TestAShardOfAnyNumberIsRefused(t *testing.T) {
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	ctx := t.Context()
	for _, id := range []uint32{1, graph.MaxShards - 1, graph.MaxShards, 1<<32 - 1} {
		_, changes := w.Store.ReadChanges(ctx, id, 0, 1, func(*graph.Change) {})
		_, bounds := w.Store.ChangeBounds(id)
		_, digest := w.Store.Checker.Checksum(ctx, id, 1)
		_, sums := w.Store.Checker.SumEdges(ctx, id, 1)
		_, ends := w.Store.Checker.ObserveEdges(ctx, id, 1, nil)
		_, point := w.Store.Replicas.SplitPoint(id)
		for call, err := range map[string]error{"changes": changes, "bounds": bounds, "digest": digest, "sums": sums, "ends": ends, "split point": point} {
			if !errors.Is(err, kv.ErrNotLeader) {
				t.Errorf("%s of shard %d: %v", call, id, err)
			}
		}
	}
}
