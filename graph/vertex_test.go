package graph

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
)

// change begins an operation on a vertex.
func (w *world) change(op VertexOp, v Vertex) {
	w.t.Helper()
	if _, err := w.g.VertexJob(context.Background(), op, v); err != nil {
		w.t.Fatalf("operation %d on %v: %v", op, v, err)
	}
}

// become waits until a vertex is in a state.
func (w *world) become(t *testing.T, v Vertex, want VertexState) {
	t.Helper()
	waitFor(t, fmt.Sprintf("vertex %v to be %v", v, want), func() bool {
		job, err := w.g.VertexJob(context.Background(), VertexGet, v)
		return err == nil && job.State == want
	})
}

// CASES 3: a node with 3,000 OUT and 2,000 IN edges of three types is deleted whole. No
// list mentions it, each neighbour's count fell by exactly its edges with it, and the
// change log tells each removal once.
func TestCase3_AWholeVertexIsDeleted(t *testing.T) {
	w := newWorld(t, true, nil)
	a := Vertex{1, 77}
	like, follow, published := w.edgeType("like"), w.edgeType("follow"), w.edgeType("published")
	var ms []Mutation
	for i := uint64(1); i <= 1500; i++ {
		ms = append(ms, Mutation{Op: OpAdd, Type: like, Src: a.ID, Dst: i, Time: 1}, Mutation{Op: OpAdd, Type: like, Src: 9000 + i%7, Dst: i, Time: 1})
	}
	for i := uint64(1); i <= 500; i++ {
		ms = append(ms, Mutation{Op: OpAdd, Type: published, Src: a.ID, Dst: i, Time: 1})
	}
	for i := uint64(1); i <= 1000; i++ {
		ms = append(ms, Mutation{Op: OpAdd, Type: follow, Src: a.ID, Dst: 10_000 + i, Time: 1})
	}
	for i := uint64(1); i <= 2000; i++ {
		ms = append(ms, Mutation{Op: OpAdd, Type: follow, Src: 10_000 + i, Dst: a.ID, Time: 1})
	}
	ms = append(ms, Mutation{Op: OpAdd, Type: follow, Src: a.ID, Dst: a.ID, Time: 1})
	w.mutate(ms...)
	settleAll(t, w)
	if got := w.counter(CounterRef{Vertex: a, Metric: 1}); got != 1000 {
		t.Fatalf("%d likes received", got)
	}
	w.change(VertexDelete, a)
	w.become(t, a, VertexActive)
	settleAll(t, w)
	for _, l := range []ListKey{{a, like, Out}, {a, published, Out}, {a, follow, Out}, {a, follow, In}} {
		if n := w.count(l, AllTime()); n != 0 {
			t.Errorf("%d edges in %v", n, l)
		}
	}
	for i := uint64(1); i <= 2000; i++ {
		if i <= 1500 {
			if n := w.count(ListKey{Vertex{2, i}, like, In}, AllTime()); n != 1 {
				t.Fatalf("note %d has %d likes, want 1", i, n)
			}
		}
		for _, dir := range []Direction{In, Out} {
			if n := w.count(ListKey{Vertex{1, 10_000 + i}, follow, dir}, AllTime()); n != 0 {
				t.Fatalf("user %d: %d edges", 10_000+i, n)
			}
		}
	}
	if got := w.counter(CounterRef{Vertex: a, Metric: 1}); got != 0 {
		t.Errorf("%d likes received by nobody", got)
	}
	removed := map[modelKey]int{}
	for id := range w.g.cfg.Shards {
		_, err := w.g.ReadChanges(context.Background(), uint32(id), 0, 1<<30, func(c *Change) {
			if c.Kind == EdgeDeleted && c.List.Dir == Out {
				removed[modelKey{c.List.Type, c.List.Vertex.ID, c.Edge.Peer}]++
			}
		})
		must(t, err)
	}
	if len(removed) != 1500+500+1000+2000+1 {
		t.Errorf("%d removals are told", len(removed))
	}
	for k, n := range removed {
		if n != 1 {
			t.Errorf("the removal of %+v is told %d times", k, n)
		}
	}
	w.check()
}

// The same answers whatever the pages, shards and caches: a graph is written to while
// vertices are deleted, hidden and restored, and starts again in between.
func TestJobsRunUnderWrites(t *testing.T) {
	for name, change := range variants() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			jobsUnderWrites(t, newWorld(t, true, change))
		})
	}
}

func jobsUnderWrites(t *testing.T, w *world) {
	all := model{}
	var ms []Mutation
	rng := rand.New(rand.NewSource(4))
	for range 3000 {
		mu := Mutation{Op: OpAdd, Type: []EdgeType{1, 3, 4}[rng.Intn(3)], Src: 1 + uint64(rng.Intn(60)), Dst: 1 + uint64(rng.Intn(60)), Time: 1 + int64(rng.Intn(9))}
		mu.Props, _ = EncodeProps(map[string]string{"k": fmt.Sprint(rng.Intn(5))})
		all.apply(mu)
		ms = append(ms, mu)
	}
	w.mutate(ms...)
	gone, away, back := Vertex{1, 3}, Vertex{2, 5}, Vertex{1, 9}
	for _, v := range []Vertex{away, back} {
		w.change(VertexHide, v)
	}
	w.change(VertexDelete, gone)
	var writers sync.WaitGroup
	var mu sync.Mutex
	for n := range 3 {
		rng := rand.New(rand.NewSource(int64(n)))
		writers.Go(func() {
			for range 60 {
				m := Mutation{Op: Op(1 + rng.Intn(2)), Type: []EdgeType{1, 3, 4}[rng.Intn(3)], Src: 20 + uint64(rng.Intn(40)), Dst: 20 + uint64(rng.Intn(40)), Time: 3}
				mu.Lock() // the model takes them in the order of the store
				w.mutate(m)
				all.apply(m)
				mu.Unlock()
			}
		})
	}
	writers.Wait()
	w.become(t, back, VertexHidden)
	w.change(VertexRestore, back)
	w.reopen()
	w.become(t, gone, VertexActive)
	w.become(t, away, VertexHidden)
	w.become(t, back, VertexActive)
	settleAll(t, w)
	for k := range all {
		if k.touches(gone) || k.touches(away) {
			delete(all, k)
		}
	}
	for id := uint64(1); id <= 60; id++ {
		for _, l := range []ListKey{
			{Vertex{1, id}, 1, Out}, {Vertex{1, id}, 3, Out}, {Vertex{1, id}, 4, Out},
			{Vertex{2, id}, 1, In}, {Vertex{1, id}, 3, In}, {Vertex{2, id}, 4, In},
		} {
			got := w.list(ListQuery{List: l, Order: OldestFirst, PageSize: 100, Window: AllTime()})
			if want := all.list(l); !sameEdges(got, want) {
				t.Fatalf("list %v: %v, want %v", l, got, want)
			}
		}
	}
	for user := uint64(1); user <= 60; user++ {
		if got, want := w.counter(CounterRef{Vertex: Vertex{1, user}, Metric: 1}), all.received(user, 1); got != want {
			t.Errorf("likes_received of user %d: %d, want %d", user, got, want)
		}
	}
	w.check()
}

// An edge to a vertex in another shard that is being deleted, or is hidden, is refused
// before it is proposed; afterwards the vertex is a fresh one.
func TestEdgesOfMarkedVerticesAreRefused(t *testing.T) {
	w := newWorld(t, true, func(c *Config) { c.Shards = 2; c.JobEdges = 40 })
	r := NewRouter(RouterConfig{Local: w.g, Self: w.node.ID(), Replicas: func(uint32) []string { return []string{w.node.ID()} }})
	x, n := apart()
	note := Vertex{2, n}
	add := func(src uint64) error {
		res, _, err := r.Mutate(context.Background(), []Mutation{
			{Op: OpAdd, Type: 1, Src: src, Dst: n, Time: 1}, {Op: OpAdd, Type: 1, Src: src, Dst: n + 1000, Time: 1},
		}, WaitBoth)
		must(t, err)
		if res[1].Err != nil {
			t.Errorf("another edge of the call: %v", res[1].Err)
		}
		return res[0].Err
	}
	must(t, add(x))
	w.change(VertexHide, note)
	w.become(t, note, VertexHidden)
	if err := add(x + 1000); !errors.Is(err, ErrHidden) {
		t.Errorf("an edge to a hidden note: %v", err)
	}
	if err := add(x); err != nil && !errors.Is(err, ErrHidden) {
		t.Errorf("an edge that is hidden: %v", err)
	}
	w.change(VertexRestore, note)
	w.become(t, note, VertexActive)
	must(t, add(x+1))
	w.change(VertexDelete, note)
	if err := add(x + 2); err != nil && !errors.Is(err, ErrDeleting) {
		t.Errorf("an edge to a note that is being deleted: %v", err)
	}
	w.become(t, note, VertexActive)
	must(t, add(x+3))
	if n := w.count(ListKey{note, 1, In}, AllTime()); n != 1 {
		t.Errorf("%d edges, want that of the note made anew", n)
	}
	for _, bad := range []struct {
		op VertexOp
		v  Vertex
	}{{VertexDelete, Vertex{99, 1}}, {VertexHide, Vertex{1, 0}}, {9, note}} {
		var invalid *InvalidError
		if _, err := r.VertexJob(context.Background(), bad.op, bad.v); !errors.As(err, &invalid) {
			t.Errorf("operation %d on %v: %v", bad.op, bad.v, err)
		}
	}
	w.check()
}

// The same where the destination's shard has no replica on the node that is asked.
func TestEdgesOfMarkedVerticesElsewhereAreRefused(t *testing.T) {
	tn := newTown(t)
	ctx, like := context.Background(), tn.nodes[0].edgeType("like")
	elsewhere := func(id uint64) bool { return tn.nodes[0].g.shardOf(SlotOf(Vertex{2, id}))%2 == 1 }
	n := uint64(1)
	for !elsewhere(n) {
		n++
	}
	r, note := tn.routers[0], Vertex{2, n}
	add := func(users ...uint64) (out []error) {
		var ms []Mutation
		for _, u := range users {
			ms = append(ms, Mutation{Op: OpAdd, Type: like, Src: u, Dst: n, Time: 1})
		}
		res, _, err := r.Mutate(ctx, ms, WaitBoth)
		must(t, err)
		for i := range res {
			out = append(out, res[i].Err)
		}
		return out
	}
	change := func(op VertexOp, to VertexState) {
		t.Helper()
		_, err := r.VertexJob(ctx, op, note)
		must(t, err)
		eventually(t, "the note to be "+to.String(), func() bool {
			job, err := r.VertexJob(ctx, VertexGet, note)
			must(t, err)
			return job.State == to
		})
	}
	must(t, add(1)[0])
	change(VertexHide, VertexHidden)
	eventually(t, "the other node's answer that nothing is hidden to grow old", func() bool { return errors.Is(add(2)[0], ErrHidden) })
	for i, err := range add(1, 3, 4) {
		if !errors.Is(err, ErrHidden) {
			t.Errorf("add %d to a hidden note elsewhere: %v", i, err)
		}
	}
	change(VertexRestore, VertexActive)
	must(t, add(5)[0])
	if _, err := r.CountEdges(ctx, ReadOptions{Level: Linearizable}, []ListKey{{note, like, In}}, AllTime(), []uint64{0}); err != nil {
		t.Error(err)
	}
}

// Only one writer at a time checks a remote shard for hidden vertices, and the result is cached.
func TestVertexStateChecksAreShared(t *testing.T) {
	r, note := newRouters(t, 2, nil)[0], Vertex{2, 1}
	for r.meta.shardOf(SlotOf(note))%2 != 1 {
		note.ID++
	}
	r.plain[r.meta.shardOf(SlotOf(note))].Store(1) // The cached result has expired.
	s, m := r.meta.Schema(), []Mutation{{Op: OpAdd, Type: 1, Src: 1, Dst: note.ID}}
	if _, far := r.suspects(s, m); len(far) != 1 {
		t.Fatalf("the first writer checks %v, want %v", far, note)
	}
	if _, far := r.suspects(s, m); len(far) > 0 {
		t.Error("a second writer checks concurrently with the first")
	}
	states := map[Vertex]VertexState{}
	if r.look(t.Context(), []Vertex{note}, states); len(states) > 0 {
		t.Errorf("got states %v, want none", states)
	}
	if _, far := r.suspects(s, m); len(far) > 0 {
		t.Error("the shard is checked again at once")
	}
}

// storeLink delivers to a store that may not be open yet.
type storeLink struct{ atomic.Pointer[Store] }

func (l *storeLink) Deliver(ctx context.Context, to uint32, cmd []byte) ([]byte, error) {
	if s := l.Load(); s != nil {
		return s.Deliver(ctx, to, cmd)
	}
	return nil, ErrUnreachable
}

// newRouters returns the routers of one or two nodes. Shard i is stored on node i%n.
func newRouters(t *testing.T, n int, change func(node int, c *Config)) []*Router {
	links, ids, routers := make([]storeLink, n), make([]string, n), make([]*Router, n)
	for i := range n {
		state := kv.NewMem(Merger())
		node, err := shard.OpenNode(shard.NodeConfig{
			State: state, Log: kv.NewMem(nil), StablePath: filepath.Join(t.TempDir(), "raft.db"), Heartbeat: 20 * time.Millisecond,
		})
		must(t, err)
		t.Cleanup(func() { must(t, node.Close()) })
		cfg := Config{Node: node, Store: state, Timeline: 77, PageKey: make([]byte, 32), Remote: &links[n-1-i]}
		for id := i; id < 4; id += n {
			cfg.Replicas = append(cfg.Replicas, uint32(id))
		}
		if change != nil {
			change(i, &cfg)
		}
		local, err := Open(cfg)
		must(t, err)
		t.Cleanup(local.Close)
		for local.Ready() != nil {
			time.Sleep(time.Millisecond)
		}
		links[i].Store(local)
		ids[i] = node.ID()
		routers[i] = NewRouter(RouterConfig{
			Local: links[i].Load(), Self: ids[i], Timeout: time.Minute,
			Replicas: func(id uint32) []string { return []string{ids[int(id)%n]} },
			Service:  func(id string) (Service, error) { return links[slices.Index(ids, id)].Load(), nil },
		})
	}
	return routers
}

// CASES 14: a note with very many likes from all shards is deleted while others are
// written to. Each liker's count falls by one.
func TestCase14_AFamousVertexIsDeleted(t *testing.T) {
	const likers = 20_000
	w := newWorld(t, true, func(c *Config) { c.JobEdges = 1 << 20 })
	note := Vertex{2, 5}
	for from := uint64(1); from <= likers; from += 1000 {
		var ms []Mutation
		for u := from; u < from+1000; u++ {
			ms = append(ms, Mutation{Op: OpAdd, Type: 1, Src: u, Dst: note.ID, Time: 1}, Mutation{Op: OpAdd, Type: 1, Src: u, Dst: 100 + u%10, Time: 1})
		}
		w.mutate(ms...)
	}
	w.change(VertexDelete, note)
	seen := []uint64{}
	for n := uint64(1); ; n++ {
		w.add(2, n%500+1, n, 1)
		job, err := w.g.VertexJob(context.Background(), VertexGet, note)
		must(t, err)
		if job.State == VertexActive {
			break
		}
		if job.Total != likers {
			t.Fatalf("the job tells of %d edges", job.Total)
		}
		seen = append(seen, job.Done)
		if n == 100 {
			w.reopen()
		}
	}
	if !slices.IsSorted(seen) || len(seen) == 0 {
		t.Errorf("progress: %d", seen)
	}
	settleAll(t, w)
	if n := w.count(ListKey{note, 1, In}, AllTime()); n != 0 {
		t.Errorf("%d likes", n)
	}
	lists := make([]ListKey, likers)
	for i := range lists {
		lists[i] = ListKey{Vertex{1, uint64(i + 1)}, 1, Out}
	}
	counts := make([]uint64, likers)
	for part := range slices.Chunk(lists, 10_000) {
		_, err := w.g.CountEdges(context.Background(), ReadOptions{}, part, AllTime(), counts[:len(part)])
		must(t, err)
		for i, n := range counts[:len(part)] {
			if n != 1 {
				t.Fatalf("%v has %d edges, want 1", part[i], n)
			}
		}
	}
	w.check()
}

// silence is a node that answers nobody. Of calls with the context of a test it tells how many
// came, and each takes five seconds.
type silence struct{ asked, clock atomic.Int64 }

type inTest struct{}

// Deliver implements Remote.
func (s *silence) Deliver(ctx context.Context, _ uint32, _ []byte) ([]byte, error) {
	if ctx.Value(inTest{}) != nil {
		s.asked.Add(1)
		s.clock.Add(int64(5 * time.Second))
	}
	return nil, ErrUnreachable
}

// Deletions wait for a shard that does not answer. Other jobs do not wait for them.
func TestJobsDoNotWaitForASilentShard(t *testing.T) {
	other, start := &silence{}, time.Now()
	w := newWorld(t, true, func(c *Config) {
		c.Shards, c.Replicas, c.Remote = 2, []uint32{0}, other
		c.Now = func() time.Time { return start.Add(time.Duration(other.clock.Load())) }
	})
	for n := range 3 {
		_, err := w.g.VertexJob(t.Context(), VertexDelete, Vertex{2, at(2, 0, half-1, n+1)})
		must(t, err)
	}
	mb := w.g.members[0].Load()
	var jobs []runningJob
	waitFor(t, "the end of all lists", func() bool {
		v, err := mb.views.Acquire()
		must(t, err)
		defer v.release()
		jobs = v.jobs
		return len(jobs) == 3 && jobs[0].Scanned && jobs[1].Scanned && jobs[2].Scanned
	})
	work := worker{Store: w.g, arrivals: map[jobName]arrivals{}}
	look := func(want int64) {
		t.Helper()
		work.endJobs(context.WithValue(t.Context(), inTest{}, true), mb, mb.group.Load(), jobs)
		if got := other.asked.Load(); got != want {
			t.Errorf("the shard was asked %d times, want %d", got, want)
		}
	}
	look(1)
	look(1)
	other.clock.Add(int64(time.Minute))
	look(2)
}

// neighbour is another node with shard 1, and with shard 2 once that is split off. It answers
// questions of a test, and nobody else.
type neighbour struct {
	owners atomic.Pointer[Owners]
	asked  atomic.Int64
}

// Deliver implements Remote.
func (n *neighbour) Deliver(ctx context.Context, _ uint32, _ []byte) ([]byte, error) {
	if ctx.Value(inTest{}) == nil {
		return nil, ErrUnreachable
	}
	n.asked.Add(1)
	return deliverResult{owners: *n.owners.Load()}.encode(), nil
}

// RULES 31, C3: a shard that has not heard of a split takes for applied what it asked the parent
// for, though the child may lack it. So the others are asked once that is applied, and again
// after a split, before a deletion ends.
func TestRule31_ADeletionAsksAgainAfterASplit(t *testing.T) {
	other := &neighbour{}
	before := InitialOwners(2)
	other.owners.Store(&before)
	w := newWorld(t, true, func(c *Config) { c.Shards, c.Replicas, c.Remote = 2, []uint32{0}, other })
	mb := w.g.members[0].Load()
	j := runningJob{Vertex{2, at(2, 0, half-1, 1)}, mark{state: VertexDeleting, job: 1, Scanned: true}}
	work := worker{Store: w.g, arrivals: map[jobName]arrivals{}}
	ctx := context.WithValue(t.Context(), inTest{}, true)
	look := func(when string, want bool, asked int64) {
		t.Helper()
		if got := work.arrived(ctx, mb, &j); got != want || other.asked.Load() != asked {
			t.Errorf("%s: %v after %d questions, want %v after %d", when, got, other.asked.Load(), want, asked)
		}
	}
	look("nothing was asked for", true, 1)
	after := before.Merge([]ShardDescriptor{{First: half, Last: half, Shard: 1, Gen: 1}, {First: half + 1, Last: NumSlots - 1, Shard: 2, Gen: 1}})
	other.owners.Store(&after)
	w.g.ObserveOwners(after)
	waitFor(t, "the shard to hear of the split", func() bool { return !mb.views.Routes().OlderThan(after) })
	look("shard 1 was split", true, 3)

	_, _, err := w.g.Mutate(t.Context(), []Mutation{{Op: OpAdd, Type: 1, Src: at(1, 0, half-1, 1), Dst: at(2, half+1, NumSlots-1, 1)}}, WaitForward)
	must(t, err)
	waitFor(t, "a record on its way", func() bool { return !mb.outbox.AckedUpTo(math.MaxUint64) })
	j.job, j.LastRequest = 2, math.MaxUint64
	look("an ask is on its way", false, 3)
}
