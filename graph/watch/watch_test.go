package watch_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/graph/watch"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest/polltest"
)

var poll = polltest.Poller{Interval: 5 * time.Millisecond, Timeout: time.Minute}

// replay rebuilds the graph from a watch. It fails on duplicate or reordered changes.
type replay struct {
	t testing.TB

	mu         sync.Mutex
	edges      graphtest.Model
	counters   map[graph.CounterRef]int64
	last       map[graph.Slot]graph.Position
	token      string
	changes    int
	heartbeats int
}

func newReplay(t testing.TB) *replay {
	return &replay{
		t: t, edges: graphtest.Model{}, counters: map[graph.CounterRef]int64{}, last: map[graph.Slot]graph.Position{},
	}
}

func (r *replay) applyBatch(w watch.Batch) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range w.Changes {
		if err := r.apply(&w.Changes[i]); err != nil {
			r.t.Error(err)
			return err
		}
	}
	if len(w.Changes) == 0 {
		r.heartbeats++
	}
	r.changes += len(w.Changes)
	r.token = w.Token
	return nil
}

func (r *replay) apply(c *graph.Change) error {
	slot := c.Slot
	last := r.last[slot]
	repeated := c.Position == last && c.Kind != graph.CounterChanged
	if c.Position < last || repeated {
		return fmt.Errorf("slot %d: position %d after %d", slot, c.Position, last)
	}
	r.last[slot] = c.Position
	if c.CommitTime == 0 {
		return fmt.Errorf("change %+v has no commit time", *c)
	}
	if c.Kind == graph.CounterChanged {
		r.counters[c.Counter] = c.Value
		if c.Deleted {
			delete(r.counters, c.Counter)
		}
		return nil
	}
	k := graphtest.EdgeKey{Type: c.List.Type, Src: c.List.Vertex.ID, Dst: c.Edge.Neighbor}
	old, exists := r.edges[k]
	applies := exists
	switch c.Kind {
	case graph.EdgeAdded:
		applies = !exists
	case graph.EdgeDeleted:
		applies = exists && old.Time == c.Edge.Time
	case graph.EdgeUpdated:
		applies = exists && old.Time == c.OldTime && string(old.Props) == string(c.OldProps)
	}
	if !applies {
		return fmt.Errorf("change %+v does not apply to edge %+v (exists: %v)", *c, old, exists)
	}
	if c.Kind == graph.EdgeDeleted {
		delete(r.edges, k)
	} else {
		r.edges[k] = edgelist.Edge{Time: c.Edge.Time, Props: append([]byte(nil), c.Edge.Props...)}
	}
	return nil
}

func (r *replay) size() (edges, received int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.edges), r.changes
}

// equals reports whether the replayed edges match the model.
func (r *replay) equals(m graphtest.Model) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.edges) != len(m) {
		return false
	}
	for k, e := range m {
		if got, ok := r.edges[k]; !ok || got.Time != e.Time || string(got.Props) != string(e.Props) {
			return false
		}
	}
	return true
}

type watcher interface {
	Watch(ctx context.Context, q watch.Query, emit func(watch.Batch) error) error
}

// follow watches until ctx is done. It disconnects at random and resumes on the next watcher.
func (r *replay) follow(ctx context.Context, rng *rand.Rand, q watch.Query, from ...watcher) {
	for n := 0; ctx.Err() == nil; n++ {
		limit := 100 + 5*n // The timeout grows so that a slow machine makes progress.
		short, cancel := context.WithTimeout(ctx, time.Duration(1+rng.Intn(limit))*time.Millisecond)
		r.mu.Lock()
		q.Token = r.token
		r.mu.Unlock()
		err := from[n%len(from)].Watch(short, q, r.applyBatch)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, context.Canceled) && !graph.CanRetryRead(err) {
			r.t.Errorf("watch: %v", err)
			return
		}
	}
}

// Replaying a watch reproduces the graph, however often it resumes and on whichever node. That also
// holds for a watch that starts after the writes.
func TestReplayedWatchMatchesModel(t *testing.T) {
	g := storetest.NewRandomGraph(t, 0, 31)
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	f := newReplay(t)
	wg.Go(func() {
		f.follow(ctx, rand.New(rand.NewSource(1)), watch.Query{Start: watch.StartOldest}, g.Routers[0], g.Routers[1])
	})
	views, _ := g.Nodes[0].Store.Meta().Schema().Metric(g.Vertex("note", 1).Type, "views")
	want := map[graph.CounterRef]int64{}
	for step := range 60 {
		ms := make([]graph.Mutation, 1+g.Rand.Intn(40))
		for i := range ms {
			ms[i] = graphtest.RandomMutation(g.Rand, []graph.EdgeType{g.Like, g.Follow})
			g.Model.Apply(ms[i])
		}
		_, _, err := g.Routers[step%2].Mutate(ctx, ms, graph.WaitForward)
		graphtest.Must(t, err)
		c := graph.CounterRef{Vertex: g.Vertex("note", 1+uint64(g.Rand.Intn(9))), Metric: views.ID}
		_, _, err = storetest.IncrBy(ctx, g.Routers[step%2],
			[]graph.CounterEdit{{Counter: c, Kind: counter.Add, Value: 3}}, "")
		graphtest.Must(t, err)
		want[c] += 3
	}
	late := newReplay(t)
	wg.Go(func() {
		late.follow(ctx, rand.New(rand.NewSource(2)), watch.Query{Start: watch.StartOldest}, g.Routers[1], g.Routers[0])
	})
	for _, f := range []*replay{f, late} {
		poll.Until(t, "the replayed edges match the model", func() bool { return f.equals(g.Model) })
		poll.Until(t, "the replayed counters match the model", func() bool {
			f.mu.Lock()
			defer f.mu.Unlock()
			for c, v := range want {
				if f.counters[c] != v {
					return false
				}
			}
			return true
		})
	}
}

// A watch with UntilCaughtUp ends with all earlier changes, although each of its batches causes
// more writes and the shards split before and during the watch.
func TestWatchEndsWhenCaughtUp(t *testing.T) {
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 2 })
	rng := rand.New(rand.NewSource(1))
	like, written, shards := node.EdgeType("like"), 0, uint32(2)
	write := func() {
		for range 20 {
			written++
			m := graph.Mutation{Op: graph.OpAdd, Type: like, Src: uint64(written), Dst: 7, Time: 1}
			_, _, err := node.Router().Mutate(t.Context(), []graph.Mutation{m}, graph.WaitForward)
			graphtest.Must(t, err)
		}
		if shards < 8 {
			node.SplitRandomShard(rng, shards)
			shards++
		}
	}
	f := newReplay(t)
	for range 4 {
		write()
		before := written
		q := watch.Query{Start: watch.StartOldest, Token: f.token, UntilCaughtUp: true}
		graphtest.Must(t, node.Router().Watch(t.Context(), q, func(b watch.Batch) error {
			write()
			return f.applyBatch(b)
		}))
		for user := 1; user <= before; user++ {
			if _, ok := f.edges[graphtest.EdgeKey{Type: like, Src: uint64(user), Dst: 7}]; !ok {
				t.Fatalf("the watch ended without like %d of %d", user, before)
			}
		}
	}
}

// Watches follow repeated splits, both live and when they resume from an old token.
func TestWatchContinuesAcrossSplits(t *testing.T) {
	for seed := range int64(3) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { watchOverSplits(t, seed) })
	}
}

func watchOverSplits(t *testing.T, seed int64) {
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 + int(seed) })
	r := w.Router()
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	rng := rand.New(rand.NewSource(seed))
	live, late := newReplay(t), newReplay(t)
	wg.Go(func() {
		live.follow(ctx, rand.New(rand.NewSource(seed)), watch.Query{Start: watch.StartOldest}, r)
	})
	types := []graph.EdgeType{w.EdgeType("like"), w.EdgeType("follow")}
	m := graphtest.Model{}
	write := func(n int) {
		for range n {
			ms := make([]graph.Mutation, 1+rng.Intn(30))
			for i := range ms {
				ms[i] = graphtest.RandomMutation(rng, types)
				m.Apply(ms[i])
			}
			_, _, err := r.Mutate(ctx, ms, graph.WaitForward)
			graphtest.Must(t, err)
		}
	}
	// The late watch gets its token before any split.
	half, stop := context.WithCancel(ctx)
	wantCanceled := func(err error) {
		if !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
	}
	wantCanceled(r.Watch(half, watch.Query{}, func(x watch.Batch) error { stop(); return late.applyBatch(x) }))
	for child := uint32(w.Config.Shards); child < uint32(w.Config.Shards)+6; child++ {
		write(10)
		w.SplitRandomShard(rng, child)
		write(5)
	}
	wg.Go(func() { late.follow(ctx, rand.New(rand.NewSource(seed+9)), watch.Query{}, r) })
	fresh := newReplay(t) // This watch begins after all splits and reads the whole history.
	wg.Go(func() {
		fresh.follow(ctx, rand.New(rand.NewSource(seed+19)), watch.Query{Start: watch.StartOldest}, r)
	})
	for _, f := range []*replay{live, late, fresh} {
		poll.Until(t, "the replayed edges match the model", func() bool { return f.equals(m) })
	}
}

func TestFilter(t *testing.T) {
	g := storetest.NewRandomGraph(t, 400, 32)
	one := g.Vertex("user", 2)
	note := g.Vertex("note", 1).Type
	for name, c := range map[string]struct {
		f    watch.Filter
		want func(k graphtest.EdgeKey) bool
	}{
		"type": {
			watch.Filter{EdgeTypes: []graph.EdgeType{g.Like}},
			func(k graphtest.EdgeKey) bool { return k.Type == g.Like },
		},
		"vertex": {watch.Filter{Vertex: &one}, func(k graphtest.EdgeKey) bool {
			followsUser := k.Type == g.Follow && k.Dst == 2
			return k.Src == 2 || followsUser
		}},
		"ends": {
			watch.Filter{VertexTypes: []graph.VertexType{note}},
			func(k graphtest.EdgeKey) bool { return k.Type == g.Like },
		},
		"nobody": {
			watch.Filter{Kinds: []graph.ChangeKind{graph.CounterChanged}},
			func(graphtest.EdgeKey) bool { return false },
		},
	} {
		want := graphtest.Model{}
		for k, e := range g.Model {
			if c.want(k) {
				want[k] = e
			}
		}
		f := newReplay(t)
		ctx, cancel := context.WithCancel(context.Background())
		var wg sync.WaitGroup
		wg.Go(func() {
			q := watch.Query{Start: watch.StartOldest, Filter: c.f, Heartbeat: 100 * time.Millisecond}
			if err := g.Routers[0].Watch(ctx, q, f.applyBatch); !errors.Is(err, context.Canceled) {
				t.Errorf("%s: %v", name, err)
			}
		})
		poll.Until(t, name, func() bool { return f.equals(want) })
		poll.Until(t, "a heartbeat arrives", func() bool {
			f.mu.Lock()
			defer f.mu.Unlock()
			return f.heartbeats > 1
		})
		cancel()
		wg.Wait()
	}
}

// An edge of a symmetric type that is declared during the watch is emitted only once.
func TestWatchUsesCurrentSchema(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	f := newReplay(t)
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() {
		err := w.Router().Watch(ctx, watch.Query{Heartbeat: 100 * time.Millisecond}, f.applyBatch)
		if !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})
	poll.Until(t, "the watch starts", func() bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		return f.heartbeats > 0
	})
	w.Store.Meta().ObserveSchema(graphtest.WithFriends())
	add := []graph.Mutation{{Op: graph.OpAdd, Type: graphtest.FriendType, Src: 1, Dst: 2, Time: 1}}
	poll.Until(t, "the shards have the schema", func() bool {
		res, _, err := w.Store.Mutate(ctx, add, graph.WaitForward)
		return err == nil && res[0].Err == nil
	})
	w.Mutate(add...) // Repeating the write waits for its inverse edge.
	w.Mutate(graph.Mutation{Op: graph.OpAdd, Type: 2, Src: 1, Dst: 9, Time: 1},
		graph.Mutation{Op: graph.OpAdd, Type: 2, Src: 2, Dst: 9, Time: 1})
	poll.Until(t, "the last edges arrive", func() bool { edges, _ := f.size(); return edges >= 3 })
	if edges, received := f.size(); edges != 3 || received != 3 {
		t.Errorf("got %d edges from %d changes, want 3 of each", edges, received)
	}
}

func TestUnusableResumeTokensAreRejected(t *testing.T) {
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1; c.Retention = graph.Retention{Entries: 10} })
	follow := w.EdgeType("follow")
	token := ""
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	err := w.Router().Watch(ctx, watch.Query{}, func(x watch.Batch) error {
		token = x.Token
		return errors.New("enough")
	})
	if err == nil || token == "" {
		t.Fatal(err)
	}
	dst := uint64(1)
	poll.Until(t, "trimmed", func() bool {
		ms := make([]graph.Mutation, 100)
		for i := range ms {
			dst++
			ms[i] = graph.Mutation{Op: graph.OpAdd, Type: follow, Src: 1, Dst: dst, Time: 1}
		}
		w.Mutate(ms...)
		b, err := w.Store.ChangeBounds(0)
		graphtest.Must(t, err)
		return b.Trimmed > 0
	})
	b, err := w.Store.ChangeBounds(0)
	graphtest.Must(t, err)
	err = w.Router().Watch(ctx, watch.Query{Token: token}, func(watch.Batch) error { return nil })
	var trimmed *graph.TrimmedError
	if !errors.As(err, &trimmed) || !errors.Is(err, graph.ErrTrimmed) || trimmed.Oldest != b.Trimmed {
		t.Errorf("got %v, want a TrimmedError with oldest position %d", err, b.Trimmed)
	}
	// Tokens of another cluster and malformed tokens are rejected too.
	other := watch.ResumeToken{{Last: graph.NumSlots - 1}}
	if err := w.Router().Watch(ctx, watch.Query{Token: other.Encode(1)}, nil); !errors.Is(err, graph.ErrWrongCluster) {
		t.Error(err)
	}
	var invalid *graph.InvalidError
	var slots watch.ResumeToken
	for s := range graph.Slot(graph.NumSlots) {
		slots = append(slots, changelog.Cursor{First: s, Last: s, After: 1 << 40})
	}
	err = w.Router().Watch(ctx, watch.Query{Token: slots.Encode(0)}, nil)
	if !errors.As(err, &invalid) || invalid.Field != "resume_token" {
		t.Errorf("token with one range per slot: got %v, want an invalid resume_token", err)
	}
	err = w.Router().Watch(ctx, watch.Query{Token: token[1:]}, nil)
	if !errors.As(err, &invalid) || invalid.Field != "resume_token" {
		t.Error(err)
	}
}

// A stalled watch blocks neither writes nor other watches, and misses nothing when it continues.
func TestStalledWatchDoesNotBlockOthers(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	resume := make(chan struct{})
	stalled, healthy := newReplay(t), newReplay(t)
	wg.Go(func() {
		_ = w.Router().Watch(ctx, watch.Query{Start: watch.StartOldest}, func(x watch.Batch) error {
			if len(x.Changes) > 0 {
				<-resume
			}
			return stalled.applyBatch(x)
		})
	})
	wg.Go(func() { _ = w.Router().Watch(ctx, watch.Query{Start: watch.StartOldest}, healthy.applyBatch) })
	like := w.EdgeType("like")
	m := graphtest.Model{}
	for i := range 20 {
		ms := make([]graph.Mutation, 1000)
		for j := range ms {
			ms[j] = graph.Mutation{
				Op: graph.OpAdd, Type: like, Src: uint64(1 + i*1000 + j), Dst: uint64(1 + j%7), Time: int64(1 + i),
			}
			m.Apply(ms[j])
		}
		w.Mutate(ms...)
	}
	poll.Until(t, "the healthy watch has all edges", func() bool { return healthy.equals(m) })
	if n, _ := stalled.size(); n > 0 {
		t.Errorf("the stalled watch received %d edges, want 0", n)
	}
	close(resume)
	poll.Until(t, "the stalled watch catches up", func() bool { return stalled.equals(m) })
}

// A lagging watch receives every change even if the shard splits while the watch is catching up.
func TestSplitDuringCatchUp(t *testing.T) {
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	r := w.Router()
	like := w.EdgeType("like")
	const calls, each = 10, 200
	for i := range calls {
		ms := make([]graph.Mutation, each)
		for j := range ms {
			ms[j] = graph.Mutation{
				Op: graph.OpAdd, Type: like, Src: uint64(1 + i*each + j), Dst: 1, Time: 1,
				Props: bytes.Repeat([]byte("p"), 200),
			}
		}
		w.Mutate(ms...)
	}
	var once sync.Once
	h := watch.NewHub(t.Context(), w.Store.Meta(),
		func(ctx context.Context, want graph.ChangesRequest) (graph.ChangeRows, error) {
			if want.After != graph.ChangesNow {
				once.Do(func() { graphtest.Must(t, w.Store.Replicas.Split(ctx, 0, 1, graphtest.HalfSlot)) })
			}
			return r.ChangeRows(ctx, want)
		}, w.Router().Dictionary())
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	received := 0
	_ = h.Watch(ctx, watch.Query{Start: watch.StartOldest}, func(p watch.Batch) error {
		received += len(p.Changes)
		if received >= calls*each {
			cancel()
		}
		return nil
	})
	if received != calls*each {
		t.Errorf("got %d changes, want %d", received, calls*each)
	}
}

// A watch must retry an empty read from a lagging replica, even if no later write wakes the watch.
func TestCatchUpRetriesLaggingReplica(t *testing.T) {
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	w.Add(w.EdgeType("like"), 1, 2, 3)
	var late sync.Once
	h := watch.NewHub(t.Context(), w.Store.Meta(),
		func(ctx context.Context, want graph.ChangesRequest) (graph.ChangeRows, error) {
			rows, err := w.Store.ChangeRows(ctx, want)
			if want.After == 0 {
				late.Do(func() { rows.Rows, rows.Through = nil, 0 })
			}
			return rows, err
		}, w.Router().Dictionary())
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	received := 0
	_ = h.Watch(ctx, watch.Query{Start: watch.StartOldest}, func(p watch.Batch) error {
		received += len(p.Changes)
		if received > 0 {
			cancel()
		}
		return nil
	})
	if received != 1 {
		t.Errorf("got %d changes, want 1", received)
	}
}

// A gateway and its feeds can outlive the disks of the storage nodes.
func TestWatchStopsWhenItsShardLosesChanges(t *testing.T) {
	for _, laterLikes := range []uint64{1, 3, 9} {
		newHistory := func(note, likes uint64) *storetest.Node {
			n := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
			for user := range likes {
				n.Add(n.EdgeType("like"), user, note, 1)
			}
			return n
		}
		lost := newHistory(1, 3)
		reverted := newHistory(2, laterLikes)

		var current atomic.Pointer[store.Store]
		current.Store(lost.Store)
		source := func(ctx context.Context, req graph.ChangesRequest) (graph.ChangeRows, error) {
			req.Wait /= 100
			return current.Load().ChangeRows(ctx, req)
		}
		h := watch.NewHub(t.Context(), lost.Store.Meta(), source, lost.Router().Dictionary())
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		seen := newReplay(t)
		err := h.Watch(ctx, watch.Query{Start: watch.StartOldest}, func(b watch.Batch) error {
			if seen.changes+len(b.Changes) == 3 {
				current.Store(reverted.Store)
			}
			return seen.applyBatch(b)
		})
		if !errors.Is(err, graph.ErrDiverged) || seen.changes != 3 {
			t.Fatalf("%d later likes: got %d changes and %v, want 3 and ErrDiverged", laterLikes, seen.changes, err)
		}

		if err := h.Watch(ctx, watch.Query{Token: seen.token}, seen.applyBatch); !errors.Is(err, graph.ErrDiverged) {
			t.Errorf("%d later likes: resuming returned %v, want ErrDiverged", laterLikes, err)
		}
	}
}

// A follower can serve a change that its leader has committed but not applied yet.
func TestWatchResumesAheadOfItsLeader(t *testing.T) {
	n := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	n.Add(n.EdgeType("like"), 1, 1, 1)
	lagging, err := n.Store.ChangeRows(ctx, graph.ChangesRequest{After: graph.ChangesNow})
	graphtest.Must(t, err)

	n.Add(n.EdgeType("like"), 2, 1, 1)
	seen := newReplay(t)
	query := watch.Query{Start: watch.StartOldest, UntilCaughtUp: true}
	h := watch.NewHub(ctx, n.Store.Meta(), n.Store.ChangeRows, n.Router().Dictionary())
	graphtest.Must(t, h.Watch(ctx, query, seen.applyBatch))

	source := func(ctx context.Context, req graph.ChangesRequest) (graph.ChangeRows, error) {
		if req.After == graph.ChangesNow && !req.Tick {
			return lagging, nil
		}
		return n.Store.ChangeRows(ctx, req)
	}
	h = watch.NewHub(ctx, n.Store.Meta(), source, n.Router().Dictionary())
	err = h.Watch(ctx, watch.Query{Token: seen.token, UntilCaughtUp: true}, seen.applyBatch)
	if err != nil || seen.changes != 2 {
		t.Errorf("got %d changes and %v, want 2 and no error", seen.changes, err)
	}
}
