package rediscache

import (
	"context"
	"errors"
	"maps"
	"math"
	"testing"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
	"github.com/lianadb/liana/cache/rediscache/internal/layouttest"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/proto/clocktest"
)

// scenario drives one gateway, one feeder and models of Redis and storage step by step.
type scenario struct {
	t         *testing.T
	m         *cachetest.Model
	redis     *modelRedis
	tier      *Tier
	feeder    *Feeder
	leaders   cache.Logs
	source    cache.Source // top tier
	afterLoad func()       // called once, after an entry is loaded and before it is stored in Redis
	violation error        // first incorrect result

	unconfirmed bool // injected bug: a deposed leader responds to polls
}

func newScenario(t *testing.T, f simFaults) *scenario {
	w := &scenario{t: t, m: cachetest.NewModel(4), redis: newModelRedis()}
	w.m.RecordHistory, w.m.MaxNewestEdges, w.m.Bugs, w.redis.bugs = true, 3, f.storage, f.redis
	w.leaders, w.unconfirmed = w.m, f.unconfirmed
	w.tier = newTier(testTierConfig(), w.redis, scenarioSource{w})
	w.source = w.tier
	cfg := FeederConfig{MaxListEdges: 3, MinListEdges: 1}
	if f.oneGen {
		cfg.Rand = func() uint64 { return 7 }
	}
	w.feeder = newFeeder(cfg, w.redis, w.m)
	w.feed()
	return w
}

// scenarioSource loads from the model and then runs scenario.afterLoad.
type scenarioSource struct{ w *scenario }

func (s scenarioSource) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	err := s.w.m.Load(ctx, reqs, got)
	if f := s.w.afterLoad; f != nil {
		s.w.afterLoad = nil
		f()
	}
	return err
}

// feed makes the feeder recheck every slot header and push all changes.
func (sc *scenario) feed() {
	sc.t.Helper()
	for _, s := range sc.feeder.shards {
		for i := range s.slots {
			s.slots[i].checkedAt, s.slots[i].advancedAt = time.Time{}, time.Time{}
		}
	}
	for range 2 {
		must(sc.t, sc.feeder.Sync(context.Background()))
	}
}

// checkRead polls the leaders and runs q. It sets sc.violation if the result is stale or wrong.
func (sc *scenario) checkRead(q cachetest.Query, tok graph.Token) (cachetest.Result, graph.Token) {
	sc.t.Helper()
	follower := cache.NewLogFollower(sc.leaders, time.Hour, 0)
	reader := cachetest.NewReader(sc.m, sc.source, follower)
	q.Slot = sc.m.SlotOf(q.List.Vertex)
	results := make([]cachetest.Result, 1)
	_, err := reader.Read(context.Background(), cachetest.Options{}, []cachetest.Query{q}, results)
	must(sc.t, err)
	must(sc.t, follower.PollOnce(context.Background()))
	inv := cachetest.Invocation{Query: q, At: time.Now(), Token: tok}
	sc.tier.rebuilds = cache.NewRebuildLimiter()
	time.Sleep(2 * time.Millisecond) // The model can order writes and reads only if time passes.
	got, err := reader.Read(context.Background(), cachetest.Options{Token: tok}, []cachetest.Query{q}, results)
	must(sc.t, err)
	if err := sc.m.Check(&inv, &results[0], &got); err != nil && sc.violation == nil {
		sc.violation = err
	}
	return results[0], got
}

// checkAllReads runs every kind of query on l twice, first to fill the cache and then to hit it.
func (sc *scenario) checkAllReads(l graph.ListKey) {
	sc.t.Helper()
	for range 2 {
		for neighbor := range uint64(6) {
			sc.checkRead(cachetest.Query{Kind: cachetest.HasEdge, List: l, Neighbor: neighbor + 1}, graph.Token{})
		}
		sc.checkRead(cachetest.Query{Kind: cachetest.ListPage, List: l, Page: cache.PageQuery{Limit: 3}.AllTime()},
			graph.Token{})
		sc.checkRead(cachetest.Query{Kind: cachetest.CountEdges, List: l, Page: cache.PageQuery{}.AllTime()},
			graph.Token{})
		for metric := range graph.Metric(2) {
			sc.checkRead(cachetest.Query{
				Kind: cachetest.ReadMetric, List: graph.ListKey{Vertex: l.Vertex}, Metric: metric,
			}, graph.Token{})
		}
	}
}

func (sc *scenario) hits(f func()) uint64 {
	before := sc.tier.stats.Hits.Load()
	f()
	return sc.tier.stats.Hits.Load() - before
}

func set(v graph.Vertex, metric graph.Metric, f cache.Field) graph.Change {
	return cachetest.Set(v, metric, f)
}

// Each scenario breaks a simpler cache design. It must pass with the real protocol, and fail when
// the invariant that protects it is disabled.
func TestCounterexamples(t *testing.T) {
	l := cachetest.Like(1)
	for name, c := range map[string]struct {
		run     func(*scenario)
		without func(*simFaults) // injects the bug that makes run fail; may be nil
	}{
		"changes share a position": {func(w *scenario) {
			w.checkAllReads(l)
			w.m.SharedPositions = true
			w.m.Apply(cachetest.Add(l, 1, 1), cachetest.Add(l, 2, 2))
			w.feed()
			w.checkAllReads(l)
		}, nil},
		"split": {func(w *scenario) {
			for i := range uint64(9) {
				w.m.Apply(cachetest.Add(cachetest.Like(2), i%2+1, 1), cachetest.Remove(cachetest.Like(2), i%2+1))
			}
			w.m.Apply(cachetest.Add(cachetest.Like(3), 1, 1))
			w.feed()
			w.checkAllReads(cachetest.Like(3))
			w.m.Split(2)
			w.m.Apply(cachetest.Add(cachetest.Like(3), 2, 1), cachetest.Add(cachetest.Like(3), 3, 1))
			w.feed()
			w.checkAllReads(cachetest.Like(3))
		}, func(f *simFaults) { f.storage.SplitResetsPosition = true }},
		"token is newer than an idle list": {func(w *scenario) {
			w.m.Apply(cachetest.Add(l, 1, 1))
			w.feed()
			w.checkAllReads(l)
			w.m.Apply(cachetest.Add(cachetest.Like(5), 1, 1)) // This list is in the same slot as l.
			w.feed()
			var tok graph.Token
			tok.Observe(1, w.m.Last(1))
			if w.hits(func() {
				w.checkRead(cachetest.Query{Kind: cachetest.HasEdge, List: l, Neighbor: 1}, tok)
			}) == 0 {
				w.violation = errors.New("got a miss with a token from another list in the slot")
			}
		}, nil},
		"list is emptied and recreated": {func(w *scenario) {
			w.m.Apply(cachetest.Add(l, 1, 1))
			w.feed()
			w.checkAllReads(l)
			w.m.Apply(cachetest.Remove(l, 1))
			w.m.Apply(cachetest.Add(l, 2, 2))
			w.checkAllReads(l)
			w.feed()
			w.checkAllReads(l)
		}, nil},
		"two fields of a counts entry change": {func(w *scenario) {
			w.m.Apply(set(l.Vertex, 0, 9), set(l.Vertex, 1, 54))
			w.feed()
			w.checkAllReads(l)
			w.m.Apply(set(l.Vertex, 0, 10), set(l.Vertex, 1, 55))
			w.checkAllReads(l)
			w.feed()
			w.checkAllReads(l)
		}, nil},
		"evicted counts entry changes": {func(w *scenario) {
			w.m.Apply(set(l.Vertex, 0, 10), set(l.Vertex, 1, 54))
			w.feed()
			nonce := w.feeder.shards[1].slots[1].header.Nonce
			delete(w.redis.keys, layout.EntryKey(nonce, ptr(cache.CountsKey(1, l.Vertex))))
			w.m.Apply(set(l.Vertex, 0, 11))
			w.feed()
			w.checkAllReads(l)
		}, func(f *simFaults) { f.redis.pushCreates = true }},
		"bitmap survives unrelated changes": {func(w *scenario) {
			far := uint64(5 * cache.BitmapNeighbors)
			w.m.Apply(cachetest.Add(l, 1, 9), cachetest.Add(l, 2, 9), cachetest.Add(l, far, 9),
				cachetest.Add(l, far+1, 9), cachetest.Add(l, far+2, 9))
			w.feed()
			w.checkAllReads(l)
			w.m.Apply(cachetest.Add(l, far+3, 9), cachetest.Remove(l, 1), cachetest.Add(l, 3, 0))
			w.feed()
			w.checkAllReads(l)
			if w.hits(func() {
				w.checkRead(cachetest.Query{Kind: cachetest.HasEdge, List: l, Neighbor: 1}, graph.Token{})
			}) < 2 {
				w.violation = errors.New("unrelated changes evicted the bitmap")
			}
		}, nil},
		"missing bitmap is not an empty bitmap": {func(w *scenario) {
			w.m.Apply(cachetest.Add(l, 1, 1), cachetest.Add(l, 2, 2), cachetest.Add(l, 3, 3), cachetest.Add(l, 4, 4),
				cachetest.Add(l, 5, 5))
			w.feed()
			w.checkAllReads(l)
			for k := range maps.Clone(w.redis.keys) {
				if _, key, ok := layouttest.ParseEntryKey(k); ok && key.Kind == cache.KindBitmap {
					delete(w.redis.keys, k)
				}
			}
			w.checkAllReads(l)
		}, nil},
		"late fill": {func(w *scenario) {
			w.afterLoad = func() {
				w.m.Apply(cachetest.Add(l, 2, 2))
				w.feed()
			}
			w.checkRead(cachetest.Query{Kind: cachetest.HasEdge, List: l, Neighbor: 1}, graph.Token{})
			w.violation = nil // The read above started before the write, so it may be stale.
			w.checkAllReads(l)
		}, func(f *simFaults) { f.redis.fillAnyPosition = true }},
		"late fill after a flush": {func(w *scenario) {
			w.afterLoad = func() {
				for i := range uint64(100) {
					w.m.Apply(cachetest.Add(l, i%5+1, 1), cachetest.Remove(l, (i+3)%5+1))
					w.feed()
				}
				clear(w.redis.keys)
				w.feed()
			}
			w.checkRead(cachetest.Query{Kind: cachetest.HasEdge, List: l, Neighbor: 1}, graph.Token{})
			w.violation = nil
			w.checkAllReads(l)
		}, nil},
		"cached list survives consecutive adds": {func(w *scenario) {
			w.m.Apply(cachetest.Add(l, 1, 1))
			w.feed()
			w.checkAllReads(l)
			w.m.Apply(cachetest.Add(l, 2, 2), cachetest.Add(l, 3, 3))
			w.feed()
			if w.hits(func() { w.checkAllReads(l) }) < 10 {
				w.violation = errors.New("the cached list was dropped")
			}
		}, nil},
		"failover loses pushes": {func(w *scenario) {
			w.m.Apply(cachetest.Add(l, 1, 1))
			w.feed()
			w.checkAllReads(l)
			replica := maps.Clone(w.redis.keys)
			w.m.Apply(cachetest.Add(l, 2, 2))
			w.feed()
			w.redis.keys = replica
			w.checkAllReads(l)
			w.m.Apply(cachetest.Add(l, 3, 3))
			must(w.t, w.feeder.Sync(context.Background()))
			w.checkAllReads(l)
			w.feed()
			w.checkAllReads(l)
		}, func(f *simFaults) { f.redis.pushWithoutCAS = true }},
		"deposed leader keeps running": {func(w *scenario) {
			w.m.Apply(cachetest.Add(l, 1, 1))
			w.feed()
			w.checkAllReads(l)
			old := w.m.StaleLeader()
			w.m.Apply(cachetest.Add(l, 2, 2))
			f := newFeeder(FeederConfig{}, w.redis, old)
			must(w.t, f.Sync(context.Background()))
			if w.unconfirmed {
				w.leaders = old
			}
			w.checkAllReads(l)
			w.feed()
			w.checkAllReads(l)
		}, func(f *simFaults) { f.unconfirmed = true }},
		"header is evicted before entries": {func(w *scenario) {
			w.m.Apply(cachetest.Add(l, 1, 1))
			w.feed()
			w.checkAllReads(l)
			delete(w.redis.keys, layout.HeaderKey(0, 1))
			w.m.Apply(cachetest.Add(l, 2, 2))
			w.m.Trim(0)
			w.feed()
			w.checkAllReads(l)
		}, func(f *simFaults) { f.oneGen = true }},
		"pending inverse edge": {func(w *scenario) {
			in := l
			in.Dir = graph.In
			w.feed()
			w.checkAllReads(in)
			tok := graph.Token{Pending: []graph.PendingInverse{{Src: 3, Position: 1, Dst: 1}}}
			if w.hits(func() {
				w.checkRead(cachetest.Query{
					Kind: cachetest.CountEdges, List: in, Page: cache.PageQuery{}.AllTime(),
				}, tok)
			}) > 0 {
				w.violation = errors.New("got a cache hit despite a pending inverse edge")
			}
		}, nil},
		"HasEdge on an inverse list": {func(w *scenario) {
			in := l
			in.Dir = graph.In
			w.m.Apply(cachetest.Add(in, 1, 1), cachetest.Add(in, 2, 1))
			w.feed()
			w.checkAllReads(in)
			if w.hits(func() {
				w.checkRead(cachetest.Query{Kind: cachetest.HasEdge, List: in, Neighbor: 1}, graph.Token{})
			}) > 0 {
				w.violation = errors.New("HasEdge was served from a cached inverse list")
			}
		}, nil},
		"pagination across gateways": {func(w *scenario) {
			for i := range uint64(3) {
				w.m.Apply(cachetest.Add(l, i+1, int64(i)))
			}
			w.feed()
			w.checkAllReads(l)
			w.m.Apply(cachetest.Remove(l, 3), cachetest.Add(l, 3, 0)) // The edge to neighbor 3 becomes the oldest.
			q := cachetest.Query{Kind: cachetest.ListPage, List: l, Page: cache.PageQuery{Limit: 2}.AllTime()}
			a, tok := w.checkRead(q, graph.Token{}) // served by storage because Redis is behind
			// Continue on a gateway whose polls predate the change.
			w.leaders = cachetest.NewModel(w.m.Slots)
			q.Page.From = &a.Edges[1]
			w.checkRead(q, tok)
		}, nil},
		"edges share the cutoff's timestamp": {func(w *scenario) {
			for _, neighbor := range []uint64{2, 4, 6, 8} {
				w.m.Apply(cachetest.Add(l, neighbor, 5))
			}
			w.feed()
			w.checkAllReads(l)
			w.m.Apply(cachetest.Remove(l, 8), cachetest.Add(l, 1, 5))
			w.feed()
			w.checkAllReads(l)
		}, func(f *simFaults) { f.redis.cutoffIsTime = true }},
		"unknown metric": {func(w *scenario) {
			w.m.Apply(set(l.Vertex, 0, 5))
			w.feed()
			w.checkAllReads(l)
			w.m.Apply(set(l.Vertex, 0, cache.Unknown))
			w.feed()
			storageReads := w.reads(func() {
				w.checkRead(cachetest.Query{Kind: cachetest.ReadMetric, List: graph.ListKey{Vertex: l.Vertex}},
					graph.Token{})
			})
			w.violation = nil
			if storageReads < 2 { // checkRead always reads storage once before it polls.
				w.violation = errors.New("unknown metric was served from the cache")
			}
		}, nil},
		"counts entry predates a metric": {func(w *scenario) {
			w.checkAllReads(l)
			if _, ok := w.redis.keys[layout.HeaderKey(0, 1)]; !ok {
				w.t.Fatal("slot header is missing")
			}
			storageReads := w.reads(func() {
				w.checkRead(cachetest.Query{
					Kind: cachetest.ReadMetric, List: graph.ListKey{Vertex: l.Vertex}, Metric: 100,
				}, graph.Token{})
			})
			if storageReads < 2 {
				w.violation = errors.New("metric was served from a counts entry that does not contain it")
			}
		}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			clocktest.Run(t, func(t *testing.T) {
				w := newScenario(t, simFaults{})
				c.run(w)
				if w.violation != nil {
					t.Fatal(w.violation)
				}
				if c.without == nil {
					return
				}
				var f simFaults
				c.without(&f)
				w = newScenario(t, f)
				c.run(w)
				if w.violation == nil {
					t.Error("scenario still passes with its invariant disabled")
				} else {
					t.Logf("with the invariant disabled: %v", w.violation)
				}
			})
		})
	}
}

func (sc *scenario) reads(f func()) int {
	_, before := sc.m.Calls()
	f()
	_, after := sc.m.Calls()
	return after - before
}

// An unreachable server must not affect the slots on other servers.
func TestServerOutageIsIsolated(t *testing.T) {
	m := cachetest.NewModel(4)
	c := &partialOutageConn{modelRedis: newModelRedis()}
	tier, f := newTier(testTierConfig(), c, m), newFeeder(FeederConfig{}, c, m)
	must(t, f.Sync(t.Context()))
	c.down = true
	m.Apply(cachetest.Add(cachetest.Like(0), 1, 1), cachetest.Add(cachetest.Like(1), 1, 1))
	for range 5 {
		if err := f.Sync(t.Context()); err == nil {
			t.Error("Sync succeeded while a server was down")
		}
		reqs := []cache.Request{
			{Key: cache.NewestEdgesKey(0, cachetest.Like(0)), Min: m.Last(0)},
			{Key: cache.NewestEdgesKey(1, cachetest.Like(1)), Min: m.Last(1)},
		}
		must(t, tier.Load(t.Context(), reqs, make([]cache.Entry, 2)))
		time.Sleep(2 * time.Millisecond)
	}
	m.Apply(cachetest.Add(cachetest.Like(1), 2, 2))
	if err := f.Sync(t.Context()); err == nil {
		t.Error("Sync succeeded while a server was down")
	}
	if p := f.shards[1].slots[1].header; p.Applied < m.Last(1) {
		t.Errorf("healthy server is at position %d, want %d", p.Applied, m.Last(1))
	}
	if s := tier.Stats(); s.Hits.Load() != 4 || tier.OpenBreakers() != 1 {
		t.Errorf("got %d hits and %d open breakers, want 4 and 1", s.Hits.Load(), tier.OpenBreakers())
	}
}

// partialOutageConn simulates two servers. The one with the even slots can be down.
type partialOutageConn struct {
	*modelRedis
	down bool
}

func (c *partialOutageConn) serverFor(key string) string { return "ab"[nodeOf(key, 2):][:1] }

func (c *partialOutageConn) do(ctx context.Context, calls []call) []reply {
	out := make([]reply, len(calls))
	for i := range calls {
		if c.down && nodeOf(calls[i].keys[0], 2) == 0 {
			out[i].err = errLost
		} else {
			out[i] = c.modelRedis.do(ctx, calls[i:i+1])[0]
		}
	}
	return out
}

func TestInvalidateSlot(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		w, l := newScenario(t, simFaults{}), cachetest.Like(1)
		must(t, w.tier.InvalidateSlot(t.Context(), 3))
		w.m.Apply(cachetest.Add(l, 1, 1))
		w.feed()
		w.checkAllReads(l)
		before := w.redis.keys[layout.HeaderKey(0, 1)]
		for k := range maps.Clone(w.redis.keys) { // Overwrite the counts entries with wrong values.
			if _, key, ok := layouttest.ParseEntryKey(k); ok && key.Kind == cache.KindCounts {
				w.redis.keys[k] = layout.EncodeEntry(&cache.Entry{
					At: 1, Data: cache.NewCounts(make([]cache.Field, 12), nil),
				})
			}
		}
		must(t, w.tier.InvalidateSlot(t.Context(), 1))
		if after := w.redis.keys[layout.HeaderKey(0, 1)]; after == before || after[8:] != before[8:] {
			t.Errorf("header went from %x to %x, want a new nonce at the same position", before, after)
		}
		w.checkAllReads(l)
		w.m.Apply(cachetest.Add(l, 2, 2))
		w.feed()
		w.checkAllReads(l)
		if w.violation != nil {
			t.Error(w.violation)
		}
	})
}

func TestHugePositionsAreNotCached(t *testing.T) {
	c, far := newModelRedis(), graph.Position(math.MaxUint64/4)
	l := cachetest.Like(1)
	tier := newTier(testTierConfig(), c, fixedSource(far))
	c.keys[layout.HeaderKey(0, 1)] = layout.SlotHeader{Nonce: 3, Applied: 5}.Encode()
	for range 3 {
		got := make([]cache.Entry, 1)
		must(t, tier.Load(t.Context(), []cache.Request{
			{Key: cache.NewestEdgesKey(1, l), Min: far},
		}, got))
		time.Sleep(2 * time.Millisecond)
	}
	if len(c.keys) != 1 || tier.Stats().Fills.Load() > 0 {
		t.Errorf("got %d keys and %d fills, want 1 and 0", len(c.keys), tier.Stats().Fills.Load())
	}
}

type fixedSource graph.Position

func (s fixedSource) Load(_ context.Context, reqs []cache.Request, got []cache.Entry) error {
	for i := range reqs {
		got[i] = cache.Entry{At: graph.Position(s), Kind: cache.KindNewestEdges, Data: emptyList()}
	}
	return nil
}
