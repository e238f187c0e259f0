package rediscache

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/cache/rediscache/internal/layouttest"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/proto/clocktest"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// testTierConfig has a timeout that is long enough for a busy machine.
func testTierConfig() TierConfig {
	return TierConfig{Timeout: 10 * time.Second, LoadTimeout: time.Minute}
}

// stack returns a tier and a feeder backed by m.
func stack(m *cachetest.Model, reads, feeds conn) (*Tier, *Feeder) {
	return newTier(testTierConfig(), reads, m), newFeeder(FeederConfig{Timeout: time.Minute}, feeds, m)
}

func feed(f *Feeder) func(*testing.T) {
	return func(t *testing.T) {
		t.Helper()
		must(t, f.Sync(context.Background()))
	}
}

func runSuite(t *testing.T, reads, feeds conn, empty func()) {
	for name, above := range map[string]func(*testing.T, *Tier) cache.Source{
		"Redis": func(_ *testing.T, tier *Tier) cache.Source { return tier },
		"MemoryOverRedis": func(t *testing.T, tier *Tier) cache.Source {
			h := cache.NewMemoryTier(tier, cache.NewTopK(64), storetest.NewCache(32<<20))
			t.Cleanup(func() {
				if h.Stats().Hits.Load() == 0 {
					t.Error("the memory tier had no hits")
				}
			})
			return h
		},
	} {
		t.Run(name, func(t *testing.T) {
			var hits, fills uint64
			cachetest.Run(t, func(t *testing.T, m *cachetest.Model) cachetest.Stack {
				empty()
				tier, f := stack(m, reads, feeds)
				must(t, f.Sync(context.Background()))
				t.Cleanup(func() {
					tier.Close()
					s := tier.Stats()
					hits, fills = hits+s.Hits.Load(), fills+s.Fills.Load()
					if s.Corrupt.Load() > 0 || s.Unavailable.Load() > 0 {
						t.Errorf("%d corrupt entries, %d failures", s.Corrupt.Load(), s.Unavailable.Load())
					}
				})
				return cachetest.Stack{Source: above(t, tier), Feed: feed(f)}
			})
			if hits < 500 || fills < 30 {
				t.Errorf("got %d hits and %d fills, want at least 500 and 30", hits, fills)
			}
		})
	}
}

func TestConformanceOfModel(t *testing.T) {
	r := newModelRedis()
	t.Run("SingleSlotMGet", func(t *testing.T) { runSuite(t, r, r, r.flush) })
	t.Run("CrossSlotMGet", func(t *testing.T) { runSuite(t, oneServer{r}, r, r.flush) })
}

func TestConformanceStandalone(t *testing.T) {
	s := redistest.Start(t)
	c := clientOf(t, s)
	runSuite(t, deadlineConn{newRedisConn(c)},
		newRedisConn(clientOf(t, s, func(o *redis.UniversalOptions) { *o = FeederOptions(*o) })), func() {
			must(t, c.FlushAll(context.Background()).Err())
		})
}

func TestConformanceCluster(t *testing.T) {
	cl := startCluster(t)
	c := newClient(t, cl.options()).(*redis.ClusterClient)
	feeds := newClient(t, cl.options(), func(o *redis.UniversalOptions) { *o = FeederOptions(*o) })
	runSuite(t, deadlineConn{newRedisConn(c)}, newRedisConn(feeds), func() {
		must(t, c.ForEachMaster(context.Background(),
			func(ctx context.Context, n *redis.Client) error { return n.FlushAll(ctx).Err() }))
	})
}

// A page takes one MGET if all of its entries are cached, and one script more for each that is not.
func TestCallsPerPage(t *testing.T) {
	m, c := cachetest.NewModel(16), &callCounter{conn: oneServer{newModelRedis()}}
	tier, f := stack(m, c, c.conn)
	feed(f)(t)
	for _, step := range []struct {
		desc                  string
		do                    func()
		rows                  int
		trips, mgets, scripts int
	}{
		{"the nonces are unknown", func() {}, 20, 3, 2, 20},
		{"nothing changes", func() {}, 20, 1, 1, 0},
		{"a slot changes", func() { m.Apply(cachetest.Add(cachetest.Like(1), 1, 1)); feed(f)(t) }, 20, 1, 1, 0},
		{"a counts entry is missing", func() {}, 21, 2, 1, 1},
		{"a nonce changes", func() { must(t, tier.InvalidateSlot(t.Context(), 9)) }, 21, 3, 2, 1},
	} {
		step.do()
		c.counts = [3]int{}
		reqs, got := make([]cache.Request, step.rows), make([]cache.Entry, step.rows)
		for i := range reqs {
			v := cachetest.Like(uint64(i)).Vertex
			reqs[i] = cache.Request{Key: cache.CountsKey(m.SlotOf(v), v), Min: m.Last(m.SlotOf(v))}
		}
		must(t, tier.Load(t.Context(), reqs, got))
		if want := [3]int{step.trips, step.mgets, step.scripts}; c.counts != want {
			t.Errorf("%s: got %v round trips, MGETs and scripts, want %v", step.desc, c.counts, want)
		}
		for i := range got {
			if stored := m.Entry(&reqs[i].Key); got[i].At < reqs[i].Min || got[i].Verify(&stored) != nil {
				t.Errorf("%s: counts entry %d is %+v, want %+v", step.desc, i, got[i], stored)
			}
		}
	}
}

// callCounter counts round trips, MGETs and scripts.
type callCounter struct {
	conn
	counts [3]int
}

func (c *callCounter) do(ctx context.Context, calls []call) []reply {
	c.counts[0]++
	for i := range calls {
		c.counts[1+min(calls[i].script, 1)]++
	}
	return c.conn.do(ctx, calls)
}

// cappedSource loads at most cache.MaxLoads entries per call.
type cappedSource struct{ cache.Source }

func (c cappedSource) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	n := min(len(reqs), cache.MaxLoads)
	return c.Source.Load(ctx, reqs[:n], got[:n])
}

// Entries beyond the per-call limit must be loaded by the next call, without a backoff.
func TestExcessLoadsAreNotPostponed(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		m, c := cachetest.NewModel(4), newModelRedis()
		m.MinBitmapEdges = 0
		must(t, newFeeder(FeederConfig{}, c, m).Sync(t.Context()))
		tier := newTier(testTierConfig(), c, cappedSource{m})
		reqs := make([]cache.Request, 3*cache.MaxLoads/2)
		for i := range reqs {
			l := cachetest.Like(uint64(i))
			s := m.SlotOf(l.Vertex)
			reqs[i] = cache.Request{Key: cache.BitmapKey(s, l, 0), Min: m.Last(s)}
		}
		for _, want := range []int{cache.MaxLoads, len(reqs)} {
			got, n := make([]cache.Entry, len(reqs)), 0
			must(t, tier.Load(t.Context(), reqs, got))
			for i := range got {
				if !got[i].IsZero() {
					n++
				}
			}
			if n != want {
				t.Errorf("%d of %d entries, want %d", n, len(reqs), want)
			}
			time.Sleep(time.Second)
		}
	})
}

// Without cache.MaxLists, a very large reply would time out and open the circuit breaker for all
// callers.
func TestListsPerCallAreLimited(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		m, r := cachetest.NewModel(4), newModelRedis()
		must(t, newFeeder(FeederConfig{}, r, m).Sync(t.Context()))
		c := &listCounter{modelRedis: r}
		tier := newTier(testTierConfig(), c, m)
		reqs := make([]cache.Request, 4*cache.MaxLists)
		for i := range reqs {
			l := cachetest.Like(uint64(i / 2))
			s := m.SlotOf(l.Vertex)
			reqs[i] = cache.Request{Key: cache.CountsKey(s, l.Vertex), Min: m.Last(s)}
			if i%2 == 0 {
				reqs[i].Key = cache.NewestEdgesKey(s, l)
			}
		}
		for range 2 {
			got, lists, rows := make([]cache.Entry, len(reqs)), 0, 0
			must(t, tier.Load(t.Context(), reqs, got))
			for i := range got {
				if got[i].Kind == cache.KindNewestEdges {
					lists++
				} else if got[i].Kind == cache.KindCounts {
					rows++
				}
			}
			if lists != cache.MaxLists || rows != len(reqs)/2 || c.lists > cache.MaxLists {
				t.Errorf("got %d lists and %d counts for %d requests; up to %d lists per pipeline",
					lists, rows, len(reqs), c.lists)
			}
		}
		if s := tier.Stats(); s.Throttled.Load() != 2*cache.MaxLists || s.Unavailable.Load() > 0 {
			t.Errorf("got %d throttled and %d unavailable, want 2*MaxLists and 0",
				s.Throttled.Load(), s.Unavailable.Load())
		}
	})
}

// listCounter records the largest number of cached lists read in one pipeline.
type listCounter struct {
	*modelRedis
	lists int
}

func (c *listCounter) do(ctx context.Context, calls []call) []reply {
	n := 0
	for _, call := range calls {
		for _, key := range call.keys {
			_, k, ok := layouttest.ParseEntryKey(key)
			if ok && k.Kind == cache.KindNewestEdges && call.script == scriptNone {
				n++
			}
		}
	}
	c.lists = max(c.lists, n)
	return c.modelRedis.do(ctx, calls)
}

// interleavingConn calls its between hook once, after reading entries and before returning them.
type interleavingConn struct {
	*modelRedis
	between func()
}

func (c *interleavingConn) do(ctx context.Context, calls []call) []reply {
	replies := c.modelRedis.do(ctx, calls)
	if between := c.between; between != nil && calls[0].script == scriptNone && len(calls[0].keys) > 1 {
		c.between = nil
		between()
	}
	return replies
}

// Concurrent misses are common after a cold start and must not be mistaken for evictions by a full Redis.
func TestConcurrentMissesAreNotEvictions(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		m, c := cachetest.NewModel(4), &interleavingConn{modelRedis: newModelRedis()}
		must(t, newFeeder(FeederConfig{}, c, m).Sync(t.Context()))
		tier := newTier(testTierConfig(), c, m)
		reqs := make([]cache.Request, missesPerSample)
		for i := range reqs {
			l := cachetest.Like(uint64(i))
			s := m.SlotOf(l.Vertex)
			reqs[i] = cache.Request{Key: cache.NewestEdgesKey(s, l), Min: m.Last(s)}
		}
		load := func() { must(t, tier.Load(t.Context(), reqs, make([]cache.Entry, len(reqs)))) }
		c.between = load
		load()
		if tier.admission.full.Load() {
			t.Error("admission control considers Redis full")
		}
	})
}

// timeoutConn fails every call with a timeout.
type timeoutConn struct{ *modelRedis }

func (timeoutConn) do(_ context.Context, calls []call) []reply {
	replies := make([]reply, len(calls))
	for i := range replies {
		replies[i].err = context.DeadlineExceeded
	}
	return replies
}

// outOfMemoryConn rejects all writes.
type outOfMemoryConn struct{ conn }

func (c outOfMemoryConn) do(ctx context.Context, calls []call) []reply {
	replies := c.conn.do(ctx, calls)
	for i := range replies {
		if calls[i].script != scriptNone {
			replies[i] = reply{err: errors.New("OOM command not allowed when used memory > 'maxmemory'.")}
		}
	}
	return replies
}

// If Redis cannot store an entry, readers still receive it, but Warm must not count it.
func TestWarmCountsOnlyStoredEntries(t *testing.T) {
	m := cachetest.NewModel(16)
	l := cachetest.Like(1)
	m.Apply(cachetest.Add(l, 2, 1))
	keys := []cache.Key{cache.NewestEdgesKey(m.SlotOf(l.Vertex), l)}
	r := newModelRedis()
	for _, c := range []struct {
		name   string
		conn   conn
		stored int
	}{{"full", outOfMemoryConn{r}, 0}, {"healthy", r, 1}, {"unreachable", timeoutConn{r}, 0}} {
		tier, f := stack(m, c.conn, r)
		must(t, f.Sync(t.Context()))
		for _, s := range []struct {
			source cache.Source
			want   int
		}{{tier.StoredOnly(), c.stored}, {tier, 1}} {
			if n, err := cache.Warm(t.Context(), m, s.source, keys); err != nil || n != s.want {
				t.Errorf("Redis %s: warmed %d entries through %T, error %v; want %d", c.name, n, s.source, err, s.want)
			}
		}
	}
}

// An empty cache must not report a high hit rate.
func TestReadThatLoadsItsEntryIsNotAHit(t *testing.T) {
	for name, memoryBytes := range map[string]int{"Redis": 0, "MemoryOverRedis": 1 << 20} {
		t.Run(name, func(t *testing.T) {
			w := newScenario(t, simFaults{})
			follower := cache.NewLogFollower(w.m, time.Hour, 0)
			memory := cache.NewMemoryTier(w.tier, cache.NewTopK(64), storetest.NewCache(memoryBytes))
			reader := cachetest.NewReader(w.m, memory, follower)
			v := graph.Vertex{Type: 1, ID: 7}
			queries := []cachetest.Query{
				{Kind: cachetest.ReadMetric, List: graph.ListKey{Vertex: v}, Metric: 1, Slot: w.m.SlotOf(v)},
			}
			// The first read bypasses the cache, because its slot has not been polled. The second loads the entry.
			for range 5 {
				_, err := reader.Read(t.Context(), cachetest.Options{}, queries, make([]cachetest.Result, 1))
				must(t, err)
				must(t, follower.PollOnce(t.Context()))
			}
			if s := reader.Stats(); s.Loads.Load() != 1 || s.Hits.Load() != 3 {
				t.Errorf("got %d loads and %d hits, want 1 and 3", s.Loads.Load(), s.Hits.Load())
			}
		})
	}
}
