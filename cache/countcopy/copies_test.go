package countcopy

import (
	"context"
	"errors"
	"math"
	"math/rand"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/proto/clocktest"
)

const (
	testSchema = `
vertices: [{name: user}, {name: note, metrics: [{name: views}]}]
edges:
  - {name: like, from: user, to: note, inverse: liked_by, labels: one, allowed_labels: [up, down]}
  - {name: save, from: user, to: note, inverse: saved_by, labels: one}`

	noteType graph.VertexType = 2
	like     graph.EdgeType   = 1
	save     graph.EdgeType   = 2

	bound = time.Second
	round = bound / 4
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A cluster is a real store with several shards. It counts what a node reads from it, and can fail.
type cluster struct {
	*router.Router
	t    *testing.T
	node *storetest.Node

	rows, loads, logReads atomic.Int64
	// hung holds the shards that do not respond.
	hung sync.Map
	// afterLoad, if set, is called once, between a load and its response.
	afterLoad atomic.Pointer[func()]
}

func newCluster(t *testing.T) *cluster {
	schema, err := graph.ParseSchema([]byte(testSchema))
	must(t, err)

	node := storetest.NewNode(t, true, func(c *store.Config) { c.Schema = schema })
	if len(node.Store.Meta().Owners()) < 2 {
		t.Fatal("the test needs several shards")
	}
	return &cluster{Router: node.Router(), t: t, node: node}
}

func (c *cluster) Lookup(
	ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
) (*graph.Token, error) {
	for _, q := range qs {
		if !q.ReadsEdges() {
			c.rows.Add(int64(q.Rows()))
		}
	}
	return c.Router.Lookup(ctx, ro, qs, w, results)
}

func (c *cluster) LookupVertices(
	ctx context.Context, columns []graph.Lookup, ids []uint64, after func(graph.Slot) graph.Position,
) ([]graph.VersionedRow, error) {
	c.loads.Add(1)
	rows, err := c.Router.LookupVertices(ctx, columns, ids, after)
	if f := c.afterLoad.Swap(nil); f != nil {
		(*f)()
	}
	return rows, err
}

func (c *cluster) Shards() graph.Owners { return c.Meta().Owners() }

func (c *cluster) Poll(ctx context.Context, slots []graph.Slot, emit cache.PollFunc) error {
	return c.LastChanges(ctx, slots, func(slot graph.Slot, head graph.ShardHead, at graph.Position) {
		emit(slot, at, head.Position)
	})
}

func (c *cluster) ReadChanges(ctx context.Context, req graph.ChangesRequest) (*changelog.Batch, error) {
	c.logReads.Add(1)
	if _, ok := c.hung.Load(req.Shard); ok {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return changelog.Read(ctx, c.ChangeRows, req, changelog.AllLists)
}

func note(id uint64) graph.Vertex { return graph.Vertex{Type: noteType, ID: id} }

func (c *cluster) shardOf(id uint64) uint32 { return c.Meta().ShardOf(graph.SlotOf(note(id))) }

func (c *cluster) react(user, note uint64, label string) *graph.Token {
	m := graph.Mutation{Op: graph.OpDelete, Type: like, Src: user, Dst: note}
	if label != "" {
		m.Op, m.Props = graph.OpUpsert, edgelist.Attributes{Labels: []string{label}}.Encode()
	}

	_, token, err := c.Mutate(c.t.Context(), []graph.Mutation{m}, graph.WaitBoth)
	must(c.t, err)
	return token
}

func (c *cluster) addViews(id uint64, n int64) *graph.Token {
	edit := graph.CounterEdit{Counter: graph.CounterRef{Vertex: note(id), Metric: 1}, Kind: counter.Add, Value: n}
	_, token, err := storetest.IncrBy(c.t.Context(), c.Router, []graph.CounterEdit{edit}, "")
	must(c.t, err)
	return token
}

// page returns the lookups of a feed page.
func page(ids ...uint64) []graph.Lookup {
	likers := graph.ListKey{Vertex: note(0), Type: like, Dir: graph.In}
	liked := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: save, Dir: graph.Out}
	return []graph.Lookup{
		{Kind: graph.LookupExists, List: liked, IDs: ids},
		{Kind: graph.LookupCount, List: likers, IDs: ids},
		{Kind: graph.LookupCount, List: likers, Key: "up", IDs: ids},
		{Kind: graph.LookupTopLabels, List: likers, Limit: 1, IDs: ids},
		{Kind: graph.LookupCounter, List: graph.ListKey{Vertex: note(0)}, Metric: 1, IDs: ids},
	}
}

const countsPerNote = 4

func viewsPage(ids ...uint64) []graph.Lookup { return page(ids...)[4:] }

func firstNotes(n int) (ids []uint64) {
	for id := range uint64(n) {
		ids = append(ids, id)
	}
	return ids
}

// A gateway is a node with running copies.
type gateway struct {
	*Copies
	cluster    *cluster
	started    time.Time
	mismatches atomic.Int64
}

// newTable returns the table of a node without replicas.
func (c *cluster) newTable(bytes int) *store.CountTable {
	return store.NewCountTable(c.Meta(), storetest.NewCache(bytes), func(uint32) *replica.Replica { return nil })
}

func (c *cluster) newGateway(configure ...func(*Config)) *gateway {
	g := &gateway{cluster: c, started: time.Now()}
	cfg := Config{
		Storage:   c,
		Follower:  cache.NewLogFollower(c, bound, 0),
		Peers:     func() []ListFunc { return nil },
		Table:     c.newTable(256 << 20),
		MaxCopies: math.MaxInt,
	}
	for _, f := range configure {
		f(&cfg)
	}
	g.Copies = New(cfg)

	ctx, cancel := context.WithCancel(context.Background())
	var workers sync.WaitGroup
	workers.Go(func() { cfg.Follower.Run(ctx, func(error) {}) })
	workers.Go(func() { g.Run(ctx, func(graph.Vertex) { g.mismatches.Add(1) }) })
	c.t.Cleanup(func() {
		cancel()
		workers.Wait()
	})
	return g
}

// read returns the results of a read, its token, and the number of counts that it has needed from storage.
func (g *gateway) read(ro graph.ReadOptions, qs []graph.Lookup) ([]graph.LookupResult, *graph.Token, int) {
	c := g.cluster
	c.t.Helper()

	before := c.rows.Load()

	// Callers reuse their results without clearing them.
	used := graph.LookupResult{Found: true, Value: 7, Time: 7, Props: []byte{7}}
	results := slices.Repeat([]graph.LookupResult{used}, graph.CountRows(qs))
	token, err := g.Lookup(c.t.Context(), c, ro, qs, graph.AllTime(), results)
	must(c.t, err)
	return results, token, int(c.rows.Load() - before)
}

// check compares a read with storage, and returns the number of counts that it has needed from there.
func (g *gateway) check(token *graph.Token, qs []graph.Lookup) (misses int) {
	c := g.cluster
	c.t.Helper()

	got, _, misses := g.read(graph.ReadOptions{Token: token}, qs)
	want := make([]graph.LookupResult, len(got))
	_, err := c.Router.Lookup(c.t.Context(), graph.ReadOptions{Level: graph.Linearizable}, qs, graph.AllTime(), want)
	must(c.t, err)

	for i, q := range graph.SplitRows(qs) {
		if !reflect.DeepEqual(got[i], want[i]) {
			c.t.Fatalf("lookup %+v: got %+v, want %+v", q, got[i], want[i])
		}
	}
	return misses
}

// warm reads qs until the copies have had time to load.
// It returns between two rounds, so that the next write does not race with one.
func (g *gateway) warm(qs []graph.Lookup) {
	for range 3 {
		g.read(graph.ReadOptions{}, qs)
		time.Sleep(round)
	}
	time.Sleep(round - time.Since(g.started)%round + round/4)
}

func (g *gateway) expectMisses(want int, token *graph.Token, qs []graph.Lookup) {
	g.cluster.t.Helper()
	if got := g.check(token, qs); got != want {
		g.cluster.t.Fatalf("storage served %d counts, want %d", got, want)
	}
}

func run(t *testing.T, test func(*cluster)) {
	clocktest.Run(t, func(t *testing.T) { test(newCluster(t)) })
}

func TestCopiesFollowRandomWritesAndSplits(t *testing.T) {
	run(t, func(c *cluster) {
		rng := rand.New(rand.NewSource(1))
		g, qs := c.newGateway(), page(firstNotes(300)...)
		g.warm(qs)

		for step := range 40 {
			for range 20 {
				id := uint64(rng.Intn(300))
				c.react(uint64(rng.Intn(4)), id, []string{"", "up", "down"}[rng.Intn(3)])
				c.addViews(id, []int64{1, -7, 1 << 40}[rng.Intn(3)])
			}
			if step%10 == 5 {
				c.node.SplitRandomShard(rng, uint32(100+step))
				g.read(graph.ReadOptions{}, qs) // It starts the rounds of the new shard.
			}

			time.Sleep(2 * round)
			g.expectMisses(0, nil, qs)
		}

		if matches := g.stats.Audit.Matches.Load(); g.mismatches.Load() != 0 || matches == 0 {
			c.t.Errorf("the audit found %d mismatches and %d matches", g.mismatches.Load(), matches)
		}
	})
}

func TestTokenBypassesOnlyItsSlots(t *testing.T) {
	run(t, func(c *cluster) {
		g, qs := c.newGateway(), page(firstNotes(20)...)
		g.warm(qs)

		token := c.react(1, 7, "up")
		g.expectMisses(countsPerNote, token, qs)

		time.Sleep(2 * round)
		g.expectMisses(0, token, qs)
	})
}

func TestStrictReadsBypassCopies(t *testing.T) {
	run(t, func(c *cluster) {
		g, qs := c.newGateway(), viewsPage(1)
		g.warm(qs)
		c.addViews(1, 1)

		for _, ro := range []graph.ReadOptions{
			{Level: graph.Linearizable}, {PreferLeader: true}, {Token: &graph.Token{Overflow: true}},
			{MaxStaleness: bound / 2},
		} {
			if results, _, _ := g.read(ro, qs); results[0].Value != 1 {
				c.t.Errorf("a read with %+v has missed a write", ro)
			}
		}
	})
}

func TestSessionDoesNotGoBackOnAnotherNode(t *testing.T) {
	run(t, func(c *cluster) {
		behind, ahead, qs := c.newGateway(), c.newGateway(), viewsPage(1)
		behind.warm(qs)
		ahead.warm(viewsPage(append(firstNotes(20)[2:], 0)...))

		// The second node loads its copy after a write that neither has followed.
		c.hung.Store(c.shardOf(1), true)
		c.addViews(1, 1)
		ahead.read(graph.ReadOptions{}, qs)
		time.Sleep(2 * batchDelay)

		results, token, misses := ahead.read(graph.ReadOptions{}, qs)
		if results[0].Value != 1 || misses != 0 {
			c.t.Fatalf("got %d views with %d misses, want 1 and 0", results[0].Value, misses)
		}
		behind.expectMisses(1, token, qs)
	})
}

func TestHungShardAffectsOnlyItsCopies(t *testing.T) {
	run(t, func(c *cluster) {
		ids := firstNotes(40)
		g, qs := c.newGateway(), viewsPage(ids...)
		g.warm(qs)

		c.hung.Store(c.shardOf(0), true)
		affected := 0
		for _, id := range ids {
			c.addViews(id, 1)
			if c.shardOf(id) == c.shardOf(0) {
				affected++
			}
		}

		time.Sleep(bound + time.Millisecond)
		g.expectMisses(affected, nil, qs)

		// The copies have survived, so they need no second read.
		c.hung.Clear()
		time.Sleep(2 * round)
		g.expectMisses(0, nil, qs)
	})
}

func TestLateLoadIsRejected(t *testing.T) {
	run(t, func(c *cluster) {
		g, qs := c.newGateway(), viewsPage(1)
		g.warm(viewsPage(firstNotes(40)[2:]...))

		// The follower passes a change while the load that lacks it is on its way.
		c.afterLoad.Store(new(func() {
			c.addViews(1, 1)
			time.Sleep(2 * round)
		}))
		g.read(graph.ReadOptions{}, qs)
		time.Sleep(bound)

		g.expectMisses(1, nil, qs)
		if g.mismatches.Load() != 0 {
			c.t.Error("the late load was stored, and only the audit has removed it")
		}
	})
}

func TestRepeatedChangeDoesNotUndoLaterOne(t *testing.T) {
	run(t, func(c *cluster) {
		g, qs := c.newGateway(), viewsPage(1)
		g.warm(qs)
		slot := graph.SlotOf(note(1))

		c.addViews(1, 1)
		time.Sleep(round)
		first := graph.Change{
			Kind: graph.CounterChanged, Slot: slot, Position: g.cfg.Follower.LastChange(slot), Value: 1,
			List: graph.ListKey{Vertex: note(1)}, Counter: graph.CounterRef{Vertex: note(1), Metric: 1},
		}

		c.addViews(1, 1)
		time.Sleep(round)
		g.Changed(&first)
		g.expectMisses(0, nil, qs)

		_, err := storetest.DeleteCounter(c.t.Context(), c.Router, first.Counter)
		must(c.t, err)
		time.Sleep(round)
		g.expectMisses(0, nil, qs)
	})
}

func TestRefreshFollowsWhatChanged(t *testing.T) {
	run(t, func(c *cluster) {
		g, qs := c.newGateway(), page(firstNotes(1000)...)
		g.warm(qs)

		c.react(1, 5, "up")
		c.react(1, 5000, "up")
		c.addViews(6, 1)
		time.Sleep(2 * round)
		if got := g.stats.Refreshes.Load(); got != 1 {
			c.t.Errorf("got %d refreshes, want 1", got)
		}
	})
}

func TestIdleNodeStopsFollowing(t *testing.T) {
	run(t, func(c *cluster) {
		g, qs := c.newGateway(), viewsPage(1)
		g.warm(qs)

		time.Sleep(30 * bound)
		requests := c.logReads.Load() + c.loads.Load()
		c.addViews(1, 1)
		time.Sleep(5 * bound)
		if extra := c.logReads.Load() + c.loads.Load() - requests; extra != 0 {
			c.t.Errorf("an idle node has sent %d requests", extra)
		}

		g.expectMisses(1, nil, qs)
		time.Sleep(round)
		g.expectMisses(0, nil, qs)
	})
}

func TestSkippedLogDropsChangedCopies(t *testing.T) {
	run(t, func(c *cluster) {
		logs := &trimmingLogs{cluster: c}
		g := c.newGateway(func(cfg *Config) { cfg.Follower = cache.NewLogFollower(logs, bound, 0) })
		qs := viewsPage(firstNotes(5)...)
		g.warm(qs)

		logs.isTrimmed.Store(true)
		c.addViews(1, 1)
		time.Sleep(2 * round)
		g.expectMisses(1, nil, qs)
	})
}

// trimmingLogs can report that the logs have been trimmed up to their end.
type trimmingLogs struct {
	*cluster
	isTrimmed atomic.Bool
}

func (l *trimmingLogs) ReadChanges(ctx context.Context, req graph.ChangesRequest) (*changelog.Batch, error) {
	b, err := l.cluster.ReadChanges(ctx, req)
	if err == nil && l.isTrimmed.Load() {
		b.Trimmed = b.Through
	}
	return b, err
}

func TestElectionDropsOnlyUnconfirmedCopies(t *testing.T) {
	run(t, func(c *cluster) {
		g := c.newGateway()
		g.warm(viewsPage(1))
		slot := graph.SlotOf(note(1))
		p := g.cfg.Follower.ObservedRound(slot)
		g.slots[slot].loaded.Raise(p.Through + 5)

		afterElectionAt := func(base graph.Position) (copies int64) {
			next := *p
			next.History = p.History.Start(77, uint64(base))
			g.dropUnconfirmed(&next)
			copies, _ = g.Size()
			return copies
		}

		if afterElectionAt(p.Through+5) != 1 {
			c.t.Error("an election after the copied change has dropped the copy")
		}
		if afterElectionAt(p.Through+4) != 0 {
			c.t.Error("a copy with a lost change has remained")
		}
	})
}

func TestSchemaChangeKeepsUnaffectedCopies(t *testing.T) {
	run(t, func(c *cluster) {
		g := c.newGateway()
		c.react(1, 1, "up")
		c.react(1, 2, "down")
		g.warm(page(1, 2))
		g.warm(viewsPage(1, 2, 3))

		next, err := graph.ParseSchema([]byte(strings.Replace(testSchema, "[up, down]", "[up, down, wow]", 1)))
		must(c.t, err)
		next.Version = c.Meta().Schema().Version + 1
		c.Meta().ObserveSchema(next)

		g.expectMisses(0, nil, viewsPage(1, 2, 3))

		// Only the top labels lack a count now.
		g.expectMisses(2, nil, page(1, 2))
		g.warm(page(1, 2))
		g.expectMisses(0, nil, page(1, 2))
		if copies, _ := g.Size(); copies != 3 {
			c.t.Errorf("got %d copies of 3 notes", copies)
		}
	})
}

func TestNewNodeFillsItsCopiesInBulk(t *testing.T) {
	run(t, func(c *cluster) {
		old, qs := c.newGateway(), viewsPage(firstNotes(5000)...)
		c.addViews(4321, 9)
		old.warm(qs)

		down := func(context.Context, string, int) ([]uint64, int, error) { return nil, 0, errors.New("down") }
		list := func(_ context.Context, shape string, cursor int) ([]uint64, int, error) {
			ids, next := old.List(shape, cursor)
			return ids, next, nil
		}
		g := c.newGateway(func(cfg *Config) { cfg.Peers = func() []ListFunc { return []ListFunc{down, list} } })

		before := c.loads.Load()
		g.read(graph.ReadOptions{}, viewsPage(1))
		time.Sleep(3 * round)

		g.expectMisses(0, nil, qs)
		if loads := c.loads.Load() - before; loads > 30 {
			c.t.Errorf("5,000 copies took %d requests", loads)
		}
	})
}

// packedCounts is a cache.Source in which every note has the same number of views.
type packedCounts struct {
	views cache.Field
	at    cache.AtomicPosition
}

func (s *packedCounts) Load(_ context.Context, _ []cache.Request, got []cache.Entry) error {
	fields := slices.Repeat([]cache.Field{s.views}, cache.MetricField(1)+1)
	for i := range got {
		got[i] = cache.Entry{At: s.at.Load(), Kind: cache.KindCounts, Data: cache.NewCounts(fields, nil)}
	}
	return nil
}

func TestCountsFromRedisAreCopiedAndAudited(t *testing.T) {
	run(t, func(c *cluster) {
		redis := &packedCounts{views: 41}
		g := c.newGateway(func(cfg *Config) { cfg.Redis = redis })
		c.addViews(1, 42)
		slot := graph.SlotOf(note(1))

		g.warm(viewsPage(1))
		g.expectMisses(0, nil, viewsPage(1)) // The entry from before the last change was not copied.

		g.Discard(slot)
		redis.at.Raise(g.cfg.Follower.LastChange(slot))
		loads := c.loads.Load()
		g.read(graph.ReadOptions{}, viewsPage(1))
		time.Sleep(2 * batchDelay)
		if c.loads.Load() != loads {
			c.t.Fatal("a current entry was not copied")
		}

		for i := 0; g.mismatches.Load() == 0; i++ {
			if results, _, _ := g.read(graph.ReadOptions{}, viewsPage(1)); results[0].Value != 41 || i == 5000 {
				c.t.Fatalf("got %d views after %d s, and no mismatch", results[0].Value, i)
			}
			time.Sleep(auditInterval)
		}
		g.check(nil, viewsPage(1))
	})
}

func TestStalledCopiesWarn(t *testing.T) {
	run(t, func(c *cluster) {
		g := c.newGateway()
		readFor := func(d time.Duration) {
			for range d / bound {
				g.check(nil, viewsPage(1))
				time.Sleep(bound)
			}
		}

		readFor(3 * checkInterval)
		if g.IsStalled() {
			c.t.Fatal("a healthy node warns")
		}

		c.hung.Store(c.shardOf(1), true)
		readFor(3 * checkInterval)
		if !g.IsStalled() {
			c.t.Fatal("the node does not warn although it cannot read the log")
		}

		c.hung.Clear()
		readFor(2 * checkInterval)
		if g.IsStalled() {
			c.t.Error("the warning has remained although the log is readable")
		}
	})
}

func TestFullCopiesWarnAndMakeRoom(t *testing.T) {
	run(t, func(c *cluster) {
		g := c.newGateway(func(cfg *Config) { cfg.MaxCopies = 100 })
		ids := firstNotes(200)
		readFor := func(d time.Duration, ids []uint64) {
			for range d / bound {
				g.check(nil, viewsPage(ids...))
				time.Sleep(bound)
			}
		}

		readFor(2*checkInterval+2*bound, ids)
		if copies, _ := g.Size(); copies != 100 || !g.LacksMemory() {
			c.t.Fatalf("got %d copies and LacksMemory() = %v, want 100 and true", copies, g.LacksMemory())
		}

		// The readers move on to fewer notes, which have no copies.
		readFor(4*checkInterval, ids[190:])
		g.expectMisses(0, nil, viewsPage(ids[190:]...))
		if g.LacksMemory() {
			c.t.Error("the warning has remained although all reads have copies")
		}

		g.sweep(1)
		g.sweep(1)
		if copies, bytes := g.Size(); copies != 0 || bytes != 0 {
			c.t.Errorf("%d unread copies remain in %d bytes", copies, bytes)
		}
	})
}
