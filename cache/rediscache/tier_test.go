package rediscache

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/graph"
)

// testTierConfig has a timeout that is long enough for a busy machine.
func testTierConfig() TierConfig {
	return TierConfig{Timeout: 10 * time.Second, Lease: time.Millisecond}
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
			h := cache.NewMemoryTier(tier, cache.NewTopK(64, 1), 1, 1<<20, 0)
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
	s := startServer(t)
	c := s.client()
	runSuite(t, newRedisConn(c),
		newRedisConn(s.client(func(o *redis.UniversalOptions) { *o = FeederOptions(*o) })), func() {
			must(t, c.FlushAll(context.Background()).Err())
		})
}

func TestConformanceCluster(t *testing.T) {
	cl := startCluster(t)
	c := newClient(t, cl.options()).(*redis.ClusterClient)
	feeds := newClient(t, cl.options(), func(o *redis.UniversalOptions) { *o = FeederOptions(*o) })
	runSuite(t, newRedisConn(c), newRedisConn(feeds), func() {
		must(t, c.ForEachMaster(context.Background(),
			func(ctx context.Context, n *redis.Client) error { return n.FlushAll(ctx).Err() }))
	})
}

// headerCounter counts reads of slot headers.
type headerCounter struct {
	*modelRedis
	reads int
}

func (c *headerCounter) do(ctx context.Context, calls []call) []reply {
	for i := range calls {
		if calls[i].script == scriptNone && isHeaderKey(calls[i].keys[0]) {
			c.reads++
		}
	}
	return c.modelRedis.do(ctx, calls)
}

// A lookup does not read the slot header if the position stored in the entry is recent enough.
func TestHeaderIsReadOnlyWhenNeeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, c := cachetest.NewModel(4), &headerCounter{modelRedis: newModelRedis()}
		tier, f := stack(m, c, c.modelRedis)
		l, neighbor := cachetest.Like(1), cachetest.Like(5) // This list is in the same slot as l.
		change := func(cs ...graph.Change) func() {
			return func() {
				m.Apply(cs...)
				feed(f)(t)
			}
		}
		change(cachetest.Add(l, 1, 1))()
		for _, step := range []struct {
			desc  string
			do    func()
			first int // expected header reads in the first lookup
			then  int
		}{
			{"the slot is seen for the first time", func() {}, 2, 1},
			{"nothing changes", func() {}, 0, 0},
			{"the header has not been read recently", func() { time.Sleep(maxHeaderAge) }, 1, 0},
			{"another list changes", change(cachetest.Add(neighbor, 1, 1)), 1, 1},
			{"the entry changes", change(cachetest.Add(l, 2, 2)), 1, 0},
			{"the nonce changes", func() { must(t, tier.InvalidateSlot(t.Context(), 1, 1)) }, 2, 1},
		} {
			step.do()
			for i, want := range []int{step.first, step.then} {
				c.reads = 0
				got := make([]cache.Entry, 1)
				must(t, tier.Load(t.Context(), []cache.Request{{Key: cache.RowKey(1, l.Vertex), Min: m.Last(1)}}, got))
				if c.reads != want || !got[0].At.Covers(m.Last(1)) {
					t.Errorf("%s: lookup %d read the header %d times, want %d; entry %+v",
						step.desc, i+1, c.reads, want, got[0])
				}
				time.Sleep(2 * time.Millisecond) // Let leases expire.
			}
		}
	})
}

// cappedSource loads at most cache.MaxLoads entries per call.
type cappedSource struct{ cache.Source }

func (c cappedSource) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	n := min(len(reqs), cache.MaxLoads)
	return c.Source.Load(ctx, reqs[:n], got[:n])
}

// Entries beyond the per-call limit must be loaded by the next call, without a backoff.
func TestExcessLoadsAreNotPostponed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, c := cachetest.NewModel(4), newModelRedis()
		m.MinChunkEdges = 0
		must(t, newFeeder(FeederConfig{}, c, m).Sync(t.Context()))
		tier := newTier(testTierConfig(), c, cappedSource{m})
		reqs := make([]cache.Request, 3*cache.MaxLoads/2)
		for i := range reqs {
			l := cachetest.Like(uint64(i))
			s := m.SlotOf(l.Vertex)
			reqs[i] = cache.Request{Key: cache.ChunkKey(s, l, 0), Min: m.Last(s)}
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

// Without cache.MaxWindows, a very large reply would time out and open the circuit breaker for all
// callers.
func TestWindowsPerCallAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, r := cachetest.NewModel(4), newModelRedis()
		must(t, newFeeder(FeederConfig{}, r, m).Sync(t.Context()))
		c := &windowCounter{modelRedis: r}
		tier := newTier(testTierConfig(), c, m)
		reqs := make([]cache.Request, 4*cache.MaxWindows)
		for i := range reqs {
			l := cachetest.Like(uint64(i / 2))
			s := m.SlotOf(l.Vertex)
			if reqs[i] = (cache.Request{Key: cache.RowKey(s, l.Vertex), Min: m.Last(s)}); i%2 == 0 {
				reqs[i].Key = cache.WindowKey(s, l)
			}
		}
		for range 2 {
			got, windows, rows := make([]cache.Entry, len(reqs)), 0, 0
			must(t, tier.Load(t.Context(), reqs, got))
			for i := range got {
				if got[i].Window != nil {
					windows++
				} else if got[i].Row != nil {
					rows++
				}
			}
			if windows != cache.MaxWindows || rows != len(reqs)/2 || c.windows > cache.MaxWindows {
				t.Errorf("got %d windows and %d rows for %d requests; up to %d windows per pipeline",
					windows, rows, len(reqs), c.windows)
			}
		}
		if s := tier.Stats(); s.Throttled.Load() != 2*cache.MaxWindows || s.Unavailable.Load() > 0 {
			t.Errorf("got %d throttled and %d unavailable, want 2*MaxWindows and 0",
				s.Throttled.Load(), s.Unavailable.Load())
		}
	})
}

// windowCounter records the largest number of windows read in one pipeline.
type windowCounter struct {
	*modelRedis
	windows int
}

func (c *windowCounter) do(ctx context.Context, calls []call) []reply {
	n := 0
	for _, call := range calls {
		for _, key := range call.keys {
			if _, k, ok := parseEntryKey(key); ok && k.Kind == cache.KindWindow && call.script == scriptNone {
				n++
			}
		}
	}
	c.windows = max(c.windows, n)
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
	synctest.Test(t, func(t *testing.T) {
		m, c := cachetest.NewModel(4), &interleavingConn{modelRedis: newModelRedis()}
		must(t, newFeeder(FeederConfig{}, c, m).Sync(t.Context()))
		tier := newTier(testTierConfig(), c, m)
		reqs := make([]cache.Request, missesPerSample)
		for i := range reqs {
			l := cachetest.Like(uint64(i))
			s := m.SlotOf(l.Vertex)
			reqs[i] = cache.Request{Key: cache.WindowKey(s, l), Min: m.Last(s)}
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

func (f outOfMemoryConn) do(ctx context.Context, calls []call) []reply {
	replies := f.conn.do(ctx, calls)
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
	keys := []cache.Key{{Kind: cache.KindWindow, Slot: m.SlotOf(l.Vertex), Vertex: l.Vertex, Type: l.Type, Dir: l.Dir}}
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
