package store_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// readChanges calls emit for all changes of a shard after a position, and returns the last one read.
func readChanges(
	node *storetest.Node, shard uint32, after graph.Position, emit func(*graph.Change),
) (graph.Position, error) {
	for {
		b, err := node.Store.ReadChanges(context.Background(), graph.ChangesRequest{Shard: shard, After: after})
		if err != nil {
			return after, err
		}
		cursor := changelog.Cursor{After: after}
		if _, _, err := cursor.Advance(b, b.Through); err != nil || cursor.After == after {
			return after, err
		}
		for i := range b.Changes {
			emit(&b.Changes[i])
		}
		after = cursor.After
	}
}

// logReader rebuilds the state from the change log alone.
type logReader struct {
	lists    map[graph.ListKey]map[uint64]edgelist.Edge
	counters map[graph.CounterRef]int64
	through  map[uint32]graph.Position
}

// follow reads the log of each shard to its end.
func (r *logReader) follow(t *testing.T, node *storetest.Node) {
	t.Helper()
	for id := range uint32(len(node.Store.Replicas.All())) {
		for {
			bounds, err := node.Store.ChangeBounds(id)
			graphtest.Must(t, err)
			last := r.through[id]
			r.through[id], err = readChanges(node, id, r.through[id], func(c *graph.Change) {
				if c.Position <= last || c.Position > bounds.Last {
					t.Fatalf("shard %d: change %d after %d, the log ends at %d", id, c.Position, last, bounds.Last)
				}
				if got := node.Store.Meta().ShardOf(c.Slot); got != id {
					t.Fatalf("shard %d returned a change for a slot of shard %d", id, got)
				}
				last = c.Position
				r.apply(t, c)
			})
			graphtest.Must(t, err)
			if r.through[id] == bounds.Last {
				break
			}
		}
	}
}

func (r *logReader) apply(t *testing.T, c *graph.Change) {
	t.Helper()
	if c.Kind == graph.CounterChanged {
		if old := r.counters[c.Counter]; old+c.Delta != c.Value {
			t.Fatalf("the delta of change %+v does not match the previous value %d", *c, old)
		}
		if c.Deleted {
			delete(r.counters, c.Counter)
		} else {
			r.counters[c.Counter] = c.Value
		}
		return
	}
	list := r.lists[c.List]
	if list == nil {
		list = map[uint64]edgelist.Edge{}
		r.lists[c.List] = list
	}
	old, exists := list[c.Edge.Neighbor]
	matches := exists
	switch c.Kind {
	case graph.EdgeAdded:
		matches = !exists
	case graph.EdgeDeleted:
		matches = exists && old.Time == c.Edge.Time
	case graph.EdgeUpdated:
		matches = exists && old.Time == c.OldTime
	}
	if !matches {
		t.Fatalf("change %+v does not match the previous edge %+v (exists: %v)", *c, old, exists)
	}
	e := c.Edge
	e.Props = slices.Clone(e.Props)
	if c.Kind == graph.EdgeDeleted {
		delete(list, e.Neighbor)
	} else {
		list[e.Neighbor] = e
	}
}

// compare verifies that the rebuilt state matches the store.
func (r *logReader) compare(t *testing.T, node *storetest.Node) {
	t.Helper()
	ends := uint64(0)
	for l, list := range r.lists {
		want := node.List(graph.ListQuery{
			List: l, Order: graph.IDAscending, Window: graph.AllTime(), PageSize: graph.MaxPageSize,
		})
		got := make([]edgelist.Edge, 0, len(list))
		for _, e := range list {
			got = append(got, e)
		}
		slices.SortFunc(got, func(a, b edgelist.Edge) int { return cmp.Compare(a.Neighbor, b.Neighbor) })
		if !graphtest.SameEdges(got, want) {
			t.Fatalf("list %v: replay gave %v, want %v", l, got, want)
		}
		ends += uint64(len(got))
	}
	if exists := node.Check().Edges; ends != exists {
		t.Errorf("replay gave %d list entries, want %d", ends, exists)
	}
	for c, v := range r.counters {
		values, _, err := storetest.GetCounters(context.Background(), node.Store, graph.ReadOptions{},
			[]graph.CounterRef{c})
		graphtest.Must(t, err)
		if !values[0].Exists || values[0].Value != v {
			t.Errorf("counter %+v: replay gave %d, want %+v", c, v, values[0])
		}
	}
}

// Replaying the change log reproduces all lists and counters, including inverse and derived ones.
func TestChangeLogReproducesState(t *testing.T) {
	for seed := range int64(4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			rng := rand.New(rand.NewSource(seed))
			node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 + 2*int(seed) })
			types := []graph.EdgeType{node.EdgeType("like"), node.EdgeType("published")}
			f := &logReader{
				map[graph.ListKey]map[uint64]edgelist.Edge{}, map[graph.CounterRef]int64{}, map[uint32]graph.Position{},
			}
			ctx := context.Background()
			for step := range 60 {
				batch := make([]graph.Mutation, 1+rng.Intn(30))
				for i := range batch {
					batch[i] = graphtest.RandomMutation(rng, types)
				}
				node.Mutate(batch...)
				key := graph.CounterRef{Key: fmt.Sprintf("k%d", rng.Intn(5))}
				switch rng.Intn(4) {
				case 3:
					other := graph.CounterRef{Key: "other"}
					_, err := node.Store.EditCounters(ctx, []graph.CounterEdit{
						{Counter: key, Kind: counter.Put, Value: 9}, {Counter: other, Kind: counter.Add, Value: 1},
						{Counter: key, Kind: counter.Add, Value: 2},
					})
					graphtest.Must(t, err)
				case 0:
					_, _, err := storetest.IncrBy(ctx, node.Store, []graph.CounterEdit{
						{Counter: key, Kind: counter.Add, Value: 3}, {Counter: key, Kind: counter.Add, Value: -1},
					}, "")
					graphtest.Must(t, err)
				case 1:
					_, err := storetest.SetCounter(ctx, node.Store, key, int64(step), 0)
					graphtest.Must(t, err)
				default:
					_, err := storetest.DeleteCounter(ctx, node.Store, key)
					graphtest.Must(t, err)
				}
				if step%20 == 19 {
					node.Check()
					poll.Until(t, "the outboxes are empty", func() bool {
						return !slices.ContainsFunc(node.Store.Replicas.Status(),
							func(s replica.Status) bool { return s.OutboxPending > 0 })
					})
					f.follow(t, node)
					f.compare(t, node)
					node.Reopen()
				}
			}
		})
	}
}

// A reader can resume in the middle of a log entry without receiving duplicates.
func TestChangeLogResumesAtAnyPosition(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	ctx := context.Background()
	_, _, err := storetest.IncrBy(ctx, node.Store, []graph.CounterEdit{
		{Counter: graph.CounterRef{Key: "a"}, Kind: counter.Add, Value: 1},
		{Counter: graph.CounterRef{Key: "b"}, Kind: counter.Add, Value: 1},
		{Counter: graph.CounterRef{Key: "c"}, Kind: counter.Add, Value: 1},
	}, "")
	graphtest.Must(t, err)
	node.Add(node.EdgeType("like"), 1, 2, 3)
	var all []graph.Position
	end, err := readChanges(node, 0, 0, func(c *graph.Change) { all = append(all, c.Position) })
	graphtest.Must(t, err)
	if len(all) != 5 {
		t.Fatalf("got changes at positions %d, want 5 changes", all)
	}
	for after := graph.Position(0); after <= end; after++ {
		var got []graph.Position
		_, err := readChanges(node, 0, after, func(c *graph.Change) { got = append(got, c.Position) })
		graphtest.Must(t, err)
		want := slices.DeleteFunc(slices.Clone(all), func(p graph.Position) bool { return p <= after })
		if !slices.Equal(got, want) {
			t.Errorf("after position %d: got %d, want %d", after, got, want)
		}
	}
}

// The Redis cache needs the changes of both lists of an edge, with their slots and former times.
func TestChangeLogDescribesBothLists(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	like, _ := node.Store.Meta().Schema().EdgeType("like")
	edge := graph.Mutation{Op: graph.OpAdd, Type: like.ID, Src: 1, Dst: 2, Time: 10}
	node.Mutate(edge)
	edge.Op, edge.Time, edge.Props = graph.OpUpdate, 20, []byte("p")
	node.Mutate(edge)
	node.Delete(like.ID, 1, 2)
	free := graph.CounterEdit{Counter: graph.CounterRef{Key: "free"}, Kind: counter.Add, Value: 1}
	_, _, err := storetest.IncrBy(t.Context(), node.Store, []graph.CounterEdit{free}, "")
	graphtest.Must(t, err)
	var got, want []string
	_, err = readChanges(node, 0, 0, func(c *graph.Change) {
		got = append(got, fmt.Sprint(c.Kind, c.Slot, c.List, c.Edge, c.OldTime))
	})
	graphtest.Must(t, err)
	for _, c := range []graph.Change{
		{Kind: graph.EdgeAdded, Edge: edgelist.Edge{Time: 10}},
		{Kind: graph.EdgeUpdated, Edge: edgelist.Edge{Time: 20, Props: edge.Props}, OldTime: 10},
		{Kind: graph.EdgeDeleted, Edge: edgelist.Edge{Time: 20}},
	} {
		for _, l := range []graph.ListKey{like.ForwardList(1), like.InverseList(2)} {
			c.Edge.Neighbor = 3 - l.Vertex.ID
			want = append(want, fmt.Sprint(c.Kind, graph.SlotOf(l.Vertex), l, c.Edge, c.OldTime))
		}
	}
	want = append(want, fmt.Sprint(graph.CounterChanged, graph.SlotOfKey("free"), graph.ListKey{}, edgelist.Edge{}, 0))
	if !slices.Equal(got, want) {
		t.Errorf("got\n%q\nwant\n%q", got, want)
	}
}

// Expiration is not recorded in the change log, so each change must include the expiration time.
func TestChangeLogHasExpirationTimes(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	ctx := context.Background()
	a, b := graph.CounterRef{Key: "a"}, graph.CounterRef{Key: "b"}
	expireAt := node.Store.Meta().NowMicros() + 3_600_000_000
	_, _, err := storetest.IncrBy(ctx, node.Store, []graph.CounterEdit{
		{Counter: a, Kind: counter.Add, Value: 1, ExpireAt: expireAt}, {Counter: b, Kind: counter.Add, Value: 1},
	}, "")
	graphtest.Must(t, err)
	// This keeps the expiry.
	_, _, err = storetest.IncrBy(ctx, node.Store, []graph.CounterEdit{{Counter: a, Kind: counter.Add, Value: 1}}, "")
	graphtest.Must(t, err)
	_, err = storetest.SetCounter(ctx, node.Store, a, 9, 0) // This clears the expiry.
	graphtest.Must(t, err)
	_, err = storetest.DeleteCounter(ctx, node.Store, b)
	graphtest.Must(t, err)
	var got []string
	_, err = readChanges(node, 0, 0, func(c *graph.Change) {
		if c.ExpireAt != 0 && c.ExpireAt != expireAt {
			t.Errorf("got expiration time %d, want %d", c.ExpireAt, expireAt)
		}
		got = append(got, fmt.Sprintf("%s=%d expires:%v deleted:%v",
			c.Counter.Key, c.Value, c.ExpireAt != 0, c.Deleted))
	})
	graphtest.Must(t, err)
	want := []string{
		"a=1 expires:true deleted:false", "b=1 expires:false deleted:false", "a=2 expires:true deleted:false",
		"a=9 expires:false deleted:false", "b=0 expires:false deleted:true",
	}
	if !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestTrimmedChangeLog(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) {
		c.Shards = 1
		c.Retention = graph.Retention{Entries: 10}
	})
	poll.Until(t, "the shard has its retention limits", func() bool {
		v, err := node.Store.Replicas.View(0)
		graphtest.Must(t, err)
		defer v.Release()
		return v.Retention.Marks != nil
	})
	for range 4 {
		var batch []graph.CounterEdit
		for j := range 1000 {
			batch = append(batch, graph.CounterEdit{
				Counter: graph.CounterRef{Key: fmt.Sprint(j)}, Kind: counter.Add, Value: 1,
			})
		}
		_, _, err := storetest.IncrBy(context.Background(), node.Store, batch, "")
		graphtest.Must(t, err)
	}
	bounds, err := node.Store.ChangeBounds(0)
	graphtest.Must(t, err)
	if bounds.Trimmed == 0 || bounds.Last < bounds.Trimmed+10 {
		t.Fatalf("bounds %+v", bounds)
	}
	if _, err := readChanges(node, 0, bounds.Trimmed-1, func(*graph.Change) {}); !errors.Is(err, graph.ErrTrimmed) {
		t.Errorf("reading below the floor: got %v, want ErrTrimmed", err)
	}
	n := 0
	through, err := readChanges(node, 0, bounds.Trimmed, func(c *graph.Change) {
		n++
		if c.Position <= bounds.Trimmed {
			t.Errorf("change %d is below the floor", c.Position)
		}
	})
	graphtest.Must(t, err)
	if through != bounds.Last || n == 0 {
		t.Errorf("%d changes, through %d, want %d", n, through, bounds.Last)
	}
	again, err := readChanges(node, 0, through, func(*graph.Change) { t.Error("unexpected change") })
	if err != nil || again != through {
		t.Errorf("at the end of the log: got %d, %v, want the same position", again, err)
	}
}

// Shard IDs come from clients and neighbors, so an out-of-range ID must return an error.
func TestUnknownShardIsRejected(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	ctx := t.Context()
	for _, id := range []uint32{1, graph.MaxShards - 1, graph.MaxShards, 1<<32 - 1} {
		_, changes := readChanges(node, id, 0, func(*graph.Change) {})
		_, bounds := node.Store.ChangeBounds(id)
		_, checksum := node.Store.Checker.Checksum(ctx, id, 1)
		_, sums := node.Store.Checker.SumEdges(ctx, id, 1)
		_, ends := node.Store.Checker.ObserveEdges(ctx, id, 1, nil)
		_, point := node.Store.Replicas.SplitPoint(id)
		for call, err := range map[string]error{
			"changes": changes, "bounds": bounds, "checksum": checksum, "sums": sums, "edges": ends,
			"split point": point,
		} {
			if !errors.Is(err, kv.ErrNotLeader) {
				t.Errorf("%s of shard %d: got %v, want ErrNotLeader", call, id, err)
			}
		}
	}
}

// The leader trims old changes even without writes, and stops once the log is empty.
func TestIdleChangeLogIsTrimmed(t *testing.T) {
	t.Parallel()
	node := storetest.NewNode(t, true, func(c *store.Config) {
		c.Shards = 1
		c.Retention = graph.Retention{Age: time.Second}
	})
	node.Add(node.EdgeType("like"), 1, 2, 3)
	poll.Until(t, "the log is empty", func() bool {
		b, err := node.Store.ChangeBounds(0)
		graphtest.Must(t, err)
		return b.Last > 0 && b.Trimmed == b.Last
	})
	v, err := node.Store.Replicas.View(0)
	graphtest.Must(t, err)
	defer v.Release()
	if at := v.Retention.NextTrimTime(v.Position); at != counter.Never {
		t.Errorf("next trim time of an empty log = %d, want never", at)
	}
}

// A follower can serve a change that its leader has committed but not applied yet. The leader must not tell the
// reader of that change that the shard has lost it.
func TestReaderAheadOfLeaderDoesNotDiverge(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	like := node.EdgeType("like")
	node.Add(like, 1, 1, 1)
	head, err := node.Store.ReadChanges(t.Context(), graph.ChangesRequest{After: graph.ChangesNow})
	graphtest.Must(t, err)
	rep, err := node.Store.Replicas.Lookup(0)
	graphtest.Must(t, err)

	var calls sync.WaitGroup
	var batch *changelog.Batch
	var readErr error
	cursor := changelog.Cursor{After: head.Through + 1}

	// The replica applies nothing during this callback.
	err = rep.Group().Flush(func() {
		committed := rep.Group().Status().Commit
		calls.Go(func() { node.Add(like, 2, 1, 1) })
		poll.Until(t, "the like to commit", func() bool { return rep.Group().Status().Commit > committed })

		returned := make(chan struct{})
		calls.Go(func() {
			defer close(returned)
			batch, readErr = node.Store.ReadChanges(t.Context(), graph.ChangesRequest{After: cursor.After})
		})
		select {
		case <-returned:
		case <-time.After(100 * time.Millisecond): // The read is waiting for the like.
		}
	})
	calls.Wait()

	graphtest.Must(t, errors.Join(err, readErr))
	graphtest.Must(t, cursor.Check(batch))
}
