package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/watch"
)

// replay puts what a watch tells into a copy. It is strict: nothing may come twice, or out
// of order.
type replay struct {
	t testing.TB

	mu       sync.Mutex
	edges    graphtest.Model
	counters map[graph.CounterRef]int64
	last     map[graph.Slot]uint64
	token    string
	told     int
	beats    int
}

func newReplay(t testing.TB) *replay {
	return &replay{t: t, edges: graphtest.Model{}, counters: map[graph.CounterRef]int64{}, last: map[graph.Slot]uint64{}}
}

func (f *replay) take(w watch.Batch) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range w.Changes {
		if err := f.put(&w.Changes[i]); err != nil {
			f.t.Error(err)
			return err
		}
	}
	if len(w.Changes) == 0 {
		f.beats++
	}
	f.told += len(w.Changes)
	f.token = w.Token
	return nil
}

func (f *replay) put(c *graph.Change) error {
	slot := c.Slot()
	if last := f.last[slot]; c.Position < last || c.Position == last && c.Kind != graph.CounterChanged {
		return fmt.Errorf("slot %d: position %d after %d", slot, c.Position, last)
	}
	f.last[slot] = c.Position
	if c.Kind == graph.CounterChanged {
		f.counters[c.Counter] = c.Value
		if c.Gone {
			delete(f.counters, c.Counter)
		}
		return nil
	}
	k := graphtest.EdgeKey{Type: c.List.Type, Src: c.List.Vertex.ID, Dst: c.Edge.Peer}
	old, there := f.edges[k]
	if there == (c.Kind == graph.EdgeAdded) || there && c.Kind == graph.EdgeDeleted && old.Time != c.Edge.Time || c.Kind == graph.EdgeUpdated && old.Time != c.OldTime {
		return fmt.Errorf("%+v is told of %+v (%v)", *c, old, there)
	}
	if c.Kind == graph.EdgeDeleted {
		delete(f.edges, k)
	} else {
		f.edges[k] = edgelist.Edge{Time: c.Edge.Time, Props: append([]byte(nil), c.Edge.Props...)}
	}
	return nil
}

func (f *replay) size() (edges, told int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.edges), f.told
}

// same reports whether the copy is the model.
func (f *replay) same(m graphtest.Model) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.edges) != len(m) {
		return false
	}
	for k, e := range m {
		if got, ok := f.edges[k]; !ok || got.Time != e.Time || string(got.Props) != string(e.Props) {
			return false
		}
	}
	return true
}

// eventually waits for a condition.
func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !ok(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("never: %s", what)
		}
	}
}

type watcher interface {
	Watch(ctx context.Context, q watch.Query, tell func(watch.Batch) error) error
}

// follow watches with one of several watchers, is cut at random and goes on with the token,
// until stop.
func (f *replay) follow(ctx context.Context, rng *rand.Rand, q watch.Query, from ...watcher) {
	for n := 0; ctx.Err() == nil; n++ {
		most := 100 + 5*n // a busy machine needs longer for what there is
		short, cancel := context.WithTimeout(ctx, time.Duration(1+rng.Intn(most))*time.Millisecond)
		f.mu.Lock()
		q.Token = f.token
		f.mu.Unlock()
		err := from[n%len(from)].Watch(short, q, f.take)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, context.Canceled) && !graph.CanRetryRead(err) {
			f.t.Errorf("watch: %v", err)
			return
		}
	}
}

// A watch replayed into an empty model gives the state, from either node, over any number of
// resumptions; so does one that began with the oldest changes later.
func TestAWatchTellsTheState(t *testing.T) {
	wd := newWander(t, 0, 31)
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	f := newReplay(t)
	wg.Go(func() {
		f.follow(ctx, rand.New(rand.NewSource(1)), watch.Query{Start: watch.StartOldest}, wd.routers[0], wd.routers[1])
	})
	views, _ := wd.nodes[0].g.Schema().Metric(wd.vertex("note", 1).Type, "views")
	want := map[graph.CounterRef]int64{}
	for step := range 60 {
		ms := make([]graph.Mutation, 1+wd.rng.Intn(40))
		for i := range ms {
			ms[i] = graphtest.RandomMutation(wd.rng, []graph.EdgeType{wd.like, wd.follow})
			wd.model.Apply(ms[i])
		}
		_, _, err := wd.routers[step%2].Mutate(ctx, ms, graph.WaitForward)
		graphtest.Must(t, err)
		c := graph.CounterRef{Vertex: wd.vertex("note", 1+uint64(wd.rng.Intn(9))), Metric: views.ID}
		_, _, err = wd.routers[step%2].IncrBy(ctx, []graph.Increment{{Counter: c, Delta: 3}}, "")
		graphtest.Must(t, err)
		want[c] += 3
	}
	late := newReplay(t)
	wg.Go(func() {
		late.follow(ctx, rand.New(rand.NewSource(2)), watch.Query{Start: watch.StartOldest}, wd.routers[1], wd.routers[0])
	})
	for _, f := range []*replay{f, late} {
		eventually(t, "the copy is the model", func() bool { return f.same(wd.model) })
		eventually(t, "the counters are", func() bool {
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

// Splits, also of what was split off, and watches that come to them late with old tokens.
func TestWatchesGoOnOverSplits(t *testing.T) {
	for seed := range int64(3) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { watchOverSplits(t, seed) })
	}
}

func watchOverSplits(t *testing.T, seed int64) {
	w := newWorld(t, true, func(c *Config) { c.Shards = 1 + int(seed) })
	r := w.router()
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	rng := rand.New(rand.NewSource(seed))
	live, late := newReplay(t), newReplay(t)
	wg.Go(func() {
		live.follow(ctx, rand.New(rand.NewSource(seed)), watch.Query{Start: watch.StartOldest}, r)
	})
	types := []graph.EdgeType{w.edgeType("like"), w.edgeType("follow")}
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
	// The late one has a token of before all splits.
	half, stop := context.WithCancel(ctx)
	must1 := func(err error) {
		if !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
	}
	must1(r.Watch(half, watch.Query{}, func(x watch.Batch) error { stop(); return late.take(x) }))
	for child := uint32(w.cfg.Shards); child < uint32(w.cfg.Shards)+6; child++ {
		write(10)
		w.halve(rng, child)
		write(5)
	}
	wg.Go(func() { late.follow(ctx, rand.New(rand.NewSource(seed+9)), watch.Query{}, r) })
	fresh := newReplay(t) // it has no token, and wants all that there is
	wg.Go(func() {
		fresh.follow(ctx, rand.New(rand.NewSource(seed+19)), watch.Query{Start: watch.StartOldest}, r)
	})
	for _, f := range []*replay{live, late, fresh} {
		eventually(t, "the copy is the model", func() bool { return f.same(m) })
	}
}

func TestAWatchHeedsItsFilter(t *testing.T) {
	wd := newWander(t, 400, 32)
	one := wd.vertex("user", 2)
	note := wd.vertex("note", 1).Type
	for name, c := range map[string]struct {
		f    watch.Filter
		want func(k graphtest.EdgeKey) bool
	}{
		"type":   {watch.Filter{EdgeTypes: []graph.EdgeType{wd.like}}, func(k graphtest.EdgeKey) bool { return k.Type == wd.like }},
		"vertex": {watch.Filter{Vertex: &one}, func(k graphtest.EdgeKey) bool { return k.Src == 2 || k.Dst == 2 && k.Type == wd.follow }},
		"ends":   {watch.Filter{VertexTypes: []graph.VertexType{note}}, func(k graphtest.EdgeKey) bool { return k.Type == wd.like }},
		"nobody": {watch.Filter{Kinds: []graph.ChangeKind{graph.CounterChanged}}, func(graphtest.EdgeKey) bool { return false }},
	} {
		want := graphtest.Model{}
		for k, e := range wd.model {
			if c.want(k) {
				want[k] = e
			}
		}
		f := newReplay(t)
		ctx, cancel := context.WithCancel(context.Background())
		var wg sync.WaitGroup
		wg.Go(func() {
			q := watch.Query{Start: watch.StartOldest, Filter: c.f, Heartbeat: 100 * time.Millisecond}
			if err := wd.routers[0].Watch(ctx, q, f.take); !errors.Is(err, context.Canceled) {
				t.Errorf("%s: %v", name, err)
			}
		})
		eventually(t, name, func() bool { return f.same(want) })
		eventually(t, "a heartbeat", func() bool { f.mu.Lock(); defer f.mu.Unlock(); return f.beats > 1 })
		cancel()
		wg.Wait()
	}
}

// An edge of a type that is declared while somebody watches is told once, too.
func TestAWatchHeedsTheSchemaOfNow(t *testing.T) {
	w := newWorld(t, true, nil)
	f := newReplay(t)
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() {
		if err := w.router().Watch(ctx, watch.Query{Heartbeat: 100 * time.Millisecond}, f.take); !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})
	eventually(t, "the watch begins", func() bool { f.mu.Lock(); defer f.mu.Unlock(); return f.beats > 0 })
	w.g.ObserveSchema(graphtest.WithFriends())
	add := []graph.Mutation{{Op: graph.OpAdd, Type: graphtest.FriendType, Src: 1, Dst: 2, Time: 1}}
	eventually(t, "the shards have the schema", func() bool {
		res, _, err := w.g.Mutate(ctx, add, graph.WaitForward)
		return err == nil && res[0].Err == nil
	})
	settleAll(t, w)
	w.mutate(graph.Mutation{Op: graph.OpAdd, Type: 2, Src: 1, Dst: 9, Time: 1}, graph.Mutation{Op: graph.OpAdd, Type: 2, Src: 2, Dst: 9, Time: 1})
	eventually(t, "what came last is told", func() bool { edges, _ := f.size(); return edges >= 3 })
	if edges, told := f.size(); edges != 3 || told != 3 {
		t.Errorf("%d edges are told by %d changes, want 3", edges, told)
	}
}

func TestAWatchOfTrimmedChangesSaysSo(t *testing.T) {
	w := newWorld(t, true, func(c *Config) { c.Shards = 1; c.Retain = graph.Retention{Entries: 10} })
	follow := w.edgeType("follow")
	token := ""
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	err := w.router().Watch(ctx, watch.Query{}, func(x watch.Batch) error { token = x.Token; return errors.New("enough") })
	if err == nil || token == "" {
		t.Fatal(err)
	}
	dst := uint64(1)
	eventually(t, "trimmed", func() bool {
		ms := make([]graph.Mutation, 100)
		for i := range ms {
			dst++
			ms[i] = graph.Mutation{Op: graph.OpAdd, Type: follow, Src: 1, Dst: dst, Time: 1}
		}
		w.mutate(ms...)
		b, err := w.g.ChangeBounds(0)
		graphtest.Must(t, err)
		return b.Floor > 0
	})
	b, err := w.g.ChangeBounds(0)
	graphtest.Must(t, err)
	err = w.router().Watch(ctx, watch.Query{Token: token}, func(watch.Batch) error { return nil })
	var trimmed *graph.TrimmedError
	if !errors.As(err, &trimmed) || !errors.Is(err, graph.ErrTrimmed) || trimmed.Oldest != b.Floor {
		t.Errorf("%v, the log begins past %d", err, b.Floor)
	}
	// Another timeline, and what is no token.
	other := watch.ResumeToken{Timeline: 1, Places: []watch.RangePosition{{0, graph.NumSlots - 1, 0}}}
	if err := w.router().Watch(ctx, watch.Query{Token: other.Encode()}, nil); !errors.Is(err, graph.ErrOldTimeline) {
		t.Error(err)
	}
	var bad *graph.InvalidError
	slots := watch.ResumeToken{Timeline: w.g.Timeline()}
	for s := range graph.Slot(graph.NumSlots) {
		slots.Places = append(slots.Places, watch.RangePosition{First: s, Last: s, Pos: 1 << 40})
	}
	if err := w.router().Watch(ctx, watch.Query{Token: slots.Encode()}, nil); !errors.As(err, &bad) || bad.Field != "resume_token" {
		t.Errorf("a token with a place for each slot: %v", err)
	}
	if err := w.router().Watch(ctx, watch.Query{Token: token[1:]}, nil); !errors.As(err, &bad) || bad.Field != "resume_token" {
		t.Error(err)
	}
}

// A watch that stops taking what it is told holds up no other, and no write; and it finds
// all of it when it goes on.
func TestAWatchThatStallsHoldsUpNobody(t *testing.T) {
	w := newWorld(t, true, nil)
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	go1 := make(chan struct{})
	stalled, healthy := newReplay(t), newReplay(t)
	wg.Go(func() {
		_ = w.router().Watch(ctx, watch.Query{Start: watch.StartOldest}, func(x watch.Batch) error {
			if len(x.Changes) > 0 {
				<-go1
			}
			return stalled.take(x)
		})
	})
	wg.Go(func() { _ = w.router().Watch(ctx, watch.Query{Start: watch.StartOldest}, healthy.take) })
	like := w.edgeType("like")
	m := graphtest.Model{}
	for i := range 20 {
		ms := make([]graph.Mutation, 1000)
		for j := range ms {
			ms[j] = graph.Mutation{Op: graph.OpAdd, Type: like, Src: uint64(1 + i*1000 + j), Dst: uint64(1 + j%7), Time: int64(1 + i)}
			m.Apply(ms[j])
		}
		w.mutate(ms...)
	}
	eventually(t, "the healthy one has all", func() bool { return healthy.same(m) })
	if n, _ := stalled.size(); n > 0 {
		t.Errorf("the stalled one took %d", n)
	}
	close(go1)
	eventually(t, "so has the other, later", func() bool { return stalled.same(m) })
}

// A shard is split while a watch that is behind reads its log.
func TestAWatchThatIsBehindASplit(t *testing.T) {
	w := newWorld(t, true, func(c *Config) { c.Shards = 1 })
	r := w.router()
	like := w.edgeType("like")
	const calls, each = 10, 200
	for i := range calls {
		ms := make([]graph.Mutation, each)
		for j := range ms {
			ms[j] = graph.Mutation{Op: graph.OpAdd, Type: like, Src: uint64(1 + i*each + j), Dst: 1, Time: 1, Props: bytes.Repeat([]byte("p"), 200)}
		}
		w.mutate(ms...)
	}
	var once sync.Once
	fs := watch.NewHub(t.Context(), w.g.Metadata, func(ctx context.Context, want graph.ChangesRequest) (graph.ChangeRows, error) {
		if want.After != graph.ChangesNow {
			once.Do(func() { graphtest.Must(t, w.g.Split(ctx, 0, 1, graphtest.HalfSlot)) })
		}
		return r.ChangeRows(ctx, want)
	})
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	told := 0
	_ = fs.Watch(ctx, watch.Query{Start: watch.StartOldest}, func(p watch.Batch) error {
		if told += len(p.Changes); told >= calls*each {
			cancel()
		}
		return nil
	})
	if told != calls*each {
		t.Errorf("%d changes are told, want %d", told, calls*each)
	}
}

// A watch that is behind is answered by a replica that is further behind, and then nobody
// writes.
func TestAWatchAsksAReplicaThatIsBehind(t *testing.T) {
	w := newWorld(t, true, func(c *Config) { c.Shards = 1 })
	w.add(w.edgeType("like"), 1, 2, 3)
	var late sync.Once
	fs := watch.NewHub(t.Context(), w.g.Metadata, func(ctx context.Context, want graph.ChangesRequest) (graph.ChangeRows, error) {
		rows, err := w.g.ChangeRows(ctx, want)
		if want.After == 0 {
			late.Do(func() { rows.Rows, rows.Through = nil, 0 })
		}
		return rows, err
	})
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	told := 0
	_ = fs.Watch(ctx, watch.Query{Start: watch.StartOldest}, func(p watch.Batch) error {
		if told += len(p.Changes); told > 0 {
			cancel()
		}
		return nil
	})
	if told != 1 {
		t.Errorf("%d changes are told, want 1", told)
	}
}
