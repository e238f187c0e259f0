package rediscache

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	"github.com/lianadb/liana/proto/clocktest"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// These tests check common cache failure modes against a real Redis.

// hookedSource runs a hook once, after an entry is read from storage and before it is written to
// Redis.
type hookedSource struct {
	cache.Source
	afterLoad atomic.Pointer[func()]
}

func (h *hookedSource) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	err := h.Source.Load(ctx, reqs, got)
	if f := h.afterLoad.Swap(nil); f != nil {
		(*f)()
	}
	return err
}

// A reader must not store an entry if a later write has already been pushed to Redis.
func TestLateFillIsRejected(t *testing.T) {
	s := redistest.Start(t)
	w := newRedisEnv(t, testTierConfig(), clientOf(t, s), clientOf(t, s, withFeederOptions))
	held := &hookedSource{Source: w.m}
	tier := NewTier(testTierConfig(), clientOf(t, s), held)
	slow := cachetest.NewReader(w.m, tier, w.follower)
	must(t, w.feeder.Sync(t.Context()))
	for i, c := range []cachetest.Query{
		{Kind: cachetest.CountEdges, List: cachetest.Like(1), Page: cache.PageQuery{}.AllTime()},
		{Kind: cachetest.HasEdge, List: cachetest.Like(2), Neighbor: 7},
		{Kind: cachetest.ListPage, List: cachetest.Like(3), Page: cache.PageQuery{Limit: 5}.AllTime()},
	} {
		c.Slot = w.m.SlotOf(c.List.Vertex)
		wrote := func() {
			w.m.Apply(cachetest.Add(c.List, 7, 7))
			must(t, w.feeder.Sync(t.Context()))
		}
		held.afterLoad.Store(&wrote)
		_, err := slow.Read(t.Context(), cachetest.Options{}, []cachetest.Query{c}, make([]cachetest.Result, 1))
		must(t, err)
		if st := tier.Stats(); st.FillsRejected.Load() != uint64(i+1) || st.Fills.Load() != 0 {
			t.Errorf("query %d: %d fills rejected and %d accepted, want all rejected",
				i, st.FillsRejected.Load(), st.Fills.Load())
		}
		must(t, w.follower.PollOnce(t.Context()))
		w.checkRead(c)
		w.checkRead(c)
	}
}

// Many clients contend for twenty lists through two gateways. Every result must satisfy its token
// and the staleness bound, and the cache must match storage at the end.
func TestManyReadersFewWriters(t *testing.T) {
	duration := testscale.RaiseForLong(2*time.Second, 10*time.Minute)
	ctx, stop := context.WithCancel(context.Background())
	var running, clients sync.WaitGroup
	defer running.Wait()
	defer stop()
	s := redistest.Start(t)
	o := startOracle(t, ctx, &running, dialerOf(t, s))
	o.fewKeys = true
	working, end := context.WithCancel(ctx)
	defer clients.Wait()
	defer end()
	for i := range uint64(55) { // one call in ten is a write
		clients.Go(func() { o.client(working, i) })
	}
	time.Sleep(duration)
	o.waitUntilCached(ctx, clientOf(t, s))
	end()
	clients.Wait()
	if !t.Failed() {
		o.verifyWhenIdle(ctx, clientOf(t, s))
		o.totals()
	}
}

// A cached list holds exactly the newest edges as its list grows past the cached list size.
func TestCachedListKeepsNewestEdges(t *testing.T) {
	s := redistest.Start(t)
	c := clientOf(t, s)
	w := newRedisEnv(t, testTierConfig(), clientOf(t, s), clientOf(t, s, withFeederOptions))
	l := cachetest.Like(1)
	page := func(limit int) cachetest.Query {
		return cachetest.Query{Kind: cachetest.ListPage, List: l, Page: cache.PageQuery{Limit: limit}.AllTime()}
	}
	k := cache.NewestEdgesKey(1, l)
	must(t, w.feeder.Sync(t.Context()))
	w.checkRead(page(1)) // Cache the empty cached list.
	key := layout.EntryKey(w.feeder.shards[1].slots[1].header.Nonce, &k)
	for n := 1; n <= 1500; n++ {
		w.m.Apply(cachetest.Add(l, uint64(n), int64(n/2)))
		must(t, w.feeder.Sync(t.Context()))
		v, err := c.Get(t.Context(), key).Bytes()
		must(t, err)
		e, err := layout.DecodeEntry(cache.KindNewestEdges, v)
		must(t, err)
		list := cache.NewestEdges(e.Data)
		held := min(n, cache.MaxNewestEdges)
		if list.Len() != held || list.Total() != uint64(n) ||
			list.Edge(0).Neighbor != uint64(n-held+1) || list.Edge(held-1).Neighbor != uint64(n) {
			t.Fatalf("after %d edges the cached list holds %d of %d", n, list.Len(), list.Total())
		}
		nearLimit := n >= 999 && n <= 1001
		if nearLimit || n == 1500 {
			must(t, w.follower.PollOnce(t.Context()))
			for _, q := range []cachetest.Query{
				page(1), page(999), page(1000), page(1001),
				{Kind: cachetest.CountEdges, List: l, Page: cache.PageQuery{}.AllTime()},
			} {
				w.checkRead(q)
			}
			for _, neighbor := range []uint64{1, 2, uint64(n), uint64(n) + 1, uint64(n) - 999, uint64(n) - 1000} {
				w.checkRead(cachetest.Query{Kind: cachetest.HasEdge, List: l, Neighbor: neighbor})
			}
		}
	}
	if st := w.tier.Stats(); st.Corrupt.Load()+st.FillsRejected.Load() > 0 {
		t.Errorf("got %d corrupt entries and %d rejected fills, want none", st.Corrupt.Load(), st.FillsRejected.Load())
	}
}

// IDs near 2^63 and 2^64 and timestamps a microsecond apart keep their values and order, including
// when pagination crosses from Redis to storage.
func TestLargeIDsAndCloseTimes(t *testing.T) {
	s := redistest.Start(t)
	w := newRedisEnv(t, testTierConfig(), clientOf(t, s), clientOf(t, s, withFeederOptions))
	l := cachetest.Like(1)
	add := func(from, to uint64) {
		for i := from; i < to; i++ {
			neighbor := []uint64{1<<63 + i, 1<<63 - 1 - i, math.MaxUint64 - 1 - i}[i%3]
			w.m.Apply(cachetest.Add(l, neighbor, 1_700_000_000_000_000+int64(i/2)))
		}
	}
	add(0, 700)
	must(t, w.feeder.Sync(t.Context()))
	all := cachetest.Query{Kind: cachetest.ListPage, List: l, Page: cache.PageQuery{Limit: 1}.AllTime()}
	w.checkRead(all)
	add(700, 1200) // The feeder adds these edges to the cached entry in Lua.
	must(t, w.feeder.Sync(t.Context()))
	must(t, w.follower.PollOnce(t.Context()))
	hits := w.tier.Stats().Hits.Load()
	_, reads := w.m.Calls()
	var got []cache.Edge
	q := all
	q.Slot, q.Page.Limit = w.m.SlotOf(l.Vertex), 70
	for more := true; more; {
		w.checkRead(q)
		results := make([]cachetest.Result, 1)
		_, err := w.reader.Read(t.Context(), cachetest.Options{}, []cachetest.Query{q}, results)
		must(t, err)
		got = append(got, results[0].Edges...)
		q.Page.From, more = &got[len(got)-1], results[0].More
	}
	want := decodeList(w.m.Entry(new(cache.NewestEdgesKey(1, l))).Data)
	slices.Reverse(got)
	if uint64(len(got)) != want.Total || !slices.Equal(got[len(got)-len(want.Edges):], want.Edges) ||
		!slices.IsSortedFunc(got, cache.Edge.Compare) {
		t.Errorf("got %d edges, want %d in order", len(got), want.Total)
	}
	_, after := w.m.Calls()
	if w.tier.Stats().Hits.Load()-hits < 26 || after-reads < 4 {
		t.Errorf("got %d Redis hits and %d storage reads, want at least 26 and 4",
			w.tier.Stats().Hits.Load()-hits, after-reads)
	}
}

// Liana can share a Redis server: it avoids blocking and commonly disabled commands, leaves other
// keys intact, and runs only short scripts.
func TestSharedServer(t *testing.T) {
	foreign := testscale.RaiseForLong(100_000, 1_000_000)
	s := redistest.Start(t, "--rename-command", "KEYS", "", "--rename-command", "FLUSHALL", "", "--rename-command",
		"FLUSHDB", "", "--slowlog-log-slower-than", "10000", "--slowlog-max-len", "1000")
	c := clientOf(t, s, func(o *redis.UniversalOptions) { o.ReadTimeout = time.Minute })
	ctx := t.Context()
	must(t,
		c.Eval(ctx, "for i = 1, ARGV[1] do redis.call('SET', 'l3{foreign}' .. i, i) end return 1", nil, foreign).Err())
	must(t, c.ConfigResetStat(ctx).Err())
	must(t, c.SlowLogReset(ctx).Err())
	w := newRedisEnv(t, testTierConfig(), clientOf(t, s), clientOf(t, s, withFeederOptions))
	must(t, w.feeder.Sync(ctx))
	for i := range uint64(1200) { // Long lists are the most expensive for the script to update.
		w.m.Apply(cachetest.Add(cachetest.Like(1), i, int64(i)))
	}
	for round := range uint64(5) {
		must(t, w.follower.PollOnce(ctx))
		w.checkRead(cachetest.Query{
			Kind: cachetest.ListPage, List: cachetest.Like(1), Page: cache.PageQuery{Limit: 1000}.AllTime(),
		})
		w.checkRead(cachetest.Query{Kind: cachetest.HasEdge, List: cachetest.Like(1), Neighbor: round})
		for i := range uint64(80) {
			w.m.Apply(cachetest.Remove(cachetest.Like(1), (round*80+i)%1200),
				cachetest.Add(cachetest.Like(1), 2000+round*80+i, int64(i)))
		}
		must(t, c.ScriptFlush(ctx).Err())
		must(t, w.feeder.Sync(ctx))
	}
	w.verifySlot(c, 1)
	stats, err := c.Info(ctx, "commandstats").Result()
	must(t, err)
	calls := strings.Count(stats, "cmdstat_")
	for _, banned := range []string{"cmdstat_keys", "cmdstat_scan", "cmdstat_flush", "cmdstat_multi"} {
		if strings.Contains(stats, banned) || calls == 0 {
			t.Errorf("%s was called: %s", banned, stats)
		}
	}
	slow, err := c.SlowLogGet(ctx, 100).Result()
	must(t, err)
	// Tolerate a few slow calls on a busy machine. An expensive script would be slow every time.
	if ours := countScriptCalls(stats); len(slow) > max(2, ours/5) {
		t.Errorf("%d of %d scripts took longer than 10 ms: %+v", len(slow), ours, slow[0].Duration)
	}
	n, err := c.Eval(ctx,
		"local n = 0 for i = 1, ARGV[1] do n = n + redis.call('EXISTS', 'l3{foreign}' .. i) end return n",
		nil, foreign).Int()
	must(t, err)
	if n != foreign {
		t.Errorf("got %d unrelated keys, want %d", n, foreign)
	}
}

// countScriptCalls counts EVAL and EVALSHA calls in the output of INFO commandstats.
func countScriptCalls(stats string) (n int) {
	for line := range strings.Lines(stats) {
		for _, name := range []string{"cmdstat_eval:calls=%d", "cmdstat_evalsha:calls=%d"} {
			calls := 0
			if _, err := fmt.Sscanf(line, name, &calls); err == nil {
				n += calls
			}
		}
	}
	return n
}

func TestSlotsSpreadEvenly(t *testing.T) {
	var nodes [3]int
	for slot := range graph.Slot(graph.NumSlots) {
		nodes[hashSlot(fmt.Sprintf("%03x", slot))*3/16384]++
	}
	for i, n := range nodes {
		if n < graph.NumSlots*30/100 || n > graph.NumSlots*37/100 {
			t.Errorf("node %d has %d of %d slots", i, n, graph.NumSlots)
		}
	}
}

// hashSlot returns the Redis Cluster hash slot of a tag (CRC-16/XMODEM).
func hashSlot(tag string) int {
	crc := uint16(0)
	for _, b := range []byte(tag) {
		crc ^= uint16(b) << 8
		for range 8 {
			if crc&0x8000 != 0 {
				crc = crc<<1 ^ 0x1021
			} else {
				crc <<= 1
			}
		}
	}
	return int(crc % 16384)
}

func TestDeadlinesAreMetWhileRedisHangs(t *testing.T) {
	s := redistest.Start(t)
	w := newRedisEnv(t, TierConfig{Timeout: time.Minute}, clientOf(t, s), clientOf(t, s, withFeederOptions))
	must(t, w.feeder.Sync(t.Context()))
	w.checkRead(count(1))
	s.Pause(t)
	defer s.Resume(t)
	var late int
	for i := range uint64(12) { // A read waits for Redis for at most half of its timeout.
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		q := count(i)
		q.Slot = w.m.SlotOf(q.List.Vertex)
		_, err := w.reader.Read(ctx, cachetest.Options{}, []cachetest.Query{q}, make([]cachetest.Result, 1))
		if err != nil {
			t.Errorf("read %d: %v", i, err)
		}
		if ctx.Err() != nil {
			late++
		}
		cancel()
	}
	if late > 3 { // Tolerate a few late reads on a busy machine.
		t.Errorf("%d of 12 reads missed their deadline, want at most 3", late)
	}
}

// IDs must not be used directly as bitmap offsets, or large IDs would exhaust memory.
func TestHugeIDsUseLittleMemory(t *testing.T) {
	s := redistest.Start(t)
	c := clientOf(t, s)
	w := newRedisEnv(t, testTierConfig(), clientOf(t, s), clientOf(t, s, withFeederOptions))
	neighbors := []uint64{0, math.MaxUint32, math.MaxUint32 + 1, 1_000_000_000_000_000_000, math.MaxUint64 - 1}
	memory := func() (n int) {
		for line := range strings.Lines(c.Info(t.Context(), "memory").Val()) {
			fmt.Sscanf(line, "used_memory_dataset:%d", &n)
		}
		return n
	}
	must(t, w.feeder.Sync(t.Context()))
	before, likes := memory(), 0
	for id := range uint64(200) {
		for _, p := range neighbors {
			w.m.Apply(cachetest.Add(cachetest.Like(id), p, 1))
			likes++
		}
		must(t, w.feeder.Sync(t.Context()))
		must(t, w.follower.PollOnce(t.Context()))
		for range 2 {
			for _, p := range neighbors {
				for _, neighbor := range []uint64{p, p + 1, p - 1} {
					w.checkRead(cachetest.Query{Kind: cachetest.HasEdge, List: cachetest.Like(id), Neighbor: neighbor})
				}
			}
		}
	}
	if grown := memory() - before; grown > likes*cache.BitmapBytes {
		t.Errorf("%d likes take %d bytes, more than a bitmap each", likes, grown)
	}
	if w.tier.Stats().Hits.Load() < uint64(likes) {
		t.Errorf("got %d hits, want at least one per like", w.tier.Stats().Hits.Load())
	}
}

// countedConn counts the commands that readers send.
type countedConn struct {
	*modelRedis
	calls atomic.Int64
}

func (c *countedConn) do(ctx context.Context, calls []call) []reply {
	c.calls.Add(int64(len(calls)))
	return c.modelRedis.do(ctx, calls)
}

// A hot key costs a gateway at most two Redis calls per second, regardless of the number of readers
// and even while it is being written.
func TestHotKeyRarelyReachesRedis(t *testing.T) {
	for name, c := range map[string]struct {
		written  bool
		maxCalls int64 // calls per second
	}{"read only": {false, 2}, "with writes": {true, 2}} {
		t.Run(name, func(t *testing.T) {
			clocktest.Run(t, func(t *testing.T) {
				m, r := cachetest.NewModel(16), &countedConn{modelRedis: newModelRedis()}
				tier := newTier(TierConfig{}, r, cache.NewSingleFlight(m))
				defer tier.Close()
				hot := cache.NewMemoryTier(tier, cache.NewTopK(64), storetest.NewCache(1<<20))
				follower := cache.NewLogFollower(m, time.Second, 0)
				reader := cachetest.NewReader(m, hot, follower)
				ctx, stop := context.WithCancel(t.Context())
				var running sync.WaitGroup
				defer running.Wait()
				defer stop()
				running.Go(func() { follower.Run(ctx, func(err error) { t.Error(err) }) })
				running.Go(func() {
					newFeeder(FeederConfig{}, r.modelRedis, m).Run(ctx, func(err error) { t.Error(err) })
				})
				var served atomic.Int64
				for i := range 64 {
					running.Go(func() {
						for time.Sleep(time.Duration(i) * 17 * time.Microsecond); ctx.Err() == nil; time.Sleep(
							10 * time.Millisecond) {
							q := count(5)
							q.Slot = 5
							_, err := reader.Read(ctx, cachetest.Options{}, []cachetest.Query{q},
								make([]cachetest.Result, 1))
							must(t, err)
							served.Add(1)
						}
					})
				}
				if c.written {
					running.Go(func() {
						for i := uint64(0); ctx.Err() == nil; i++ {
							m.Apply(cachetest.Add(cachetest.Like(5), i, int64(i)))
							time.Sleep(3 * time.Millisecond)
						}
					})
				}
				time.Sleep(2 * time.Second)
				const seconds = 10
				calls, queries := r.calls.Load(), served.Load()
				loads, reads := m.Calls()
				time.Sleep(seconds * time.Second)
				calls, queries = r.calls.Load()-calls, served.Load()-queries
				l, rd := m.Calls()
				stop()
				if calls > c.maxCalls*seconds || l+rd-loads-reads > 2*seconds || queries < 60_000 {
					t.Errorf("%d queries in %d s caused %d Redis calls, %d loads and %d storage reads",
						queries, seconds, calls, l-loads, rd-reads)
				}
				t.Logf("%d Redis calls and %d storage calls for %d queries in %d s",
					calls, l+rd-loads-reads, queries, seconds)
			})
		})
	}
}
