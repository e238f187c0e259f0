package rediscache

import (
	"bufio"
	"cmp"
	"container/list"
	"context"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"sort"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/server/testenv/redistest"
)

type like struct {
	user, note uint64
	time       int64
}

// readLikes reads the MovieTweetings 100K data set (MIT license) from $LIANA_RATINGS. Lines have
// the form user::item::rating::unix_seconds.
func readLikes(b *testing.B) (likes []like) {
	path := os.Getenv("LIANA_RATINGS")
	if path == "" {
		b.Skip("set LIANA_RATINGS to the path of ratings.dat from MovieTweetings 100K")
	}
	f, err := os.Open(path)
	must(b, err)
	defer f.Close()
	for lines := bufio.NewScanner(f); lines.Scan(); {
		var l like
		var rating int
		if _, err := fmt.Sscanf(strings.ReplaceAll(lines.Text(), "::", " "), "%d %d %d %d",
			&l.user, &l.note, &rating, &l.time); err != nil {
			b.Fatal(err)
		}
		likes = append(likes, l)
	}
	return likes
}

// zipf draws ranks with p(r) proportional to 1 / (r+1)^shape.
type zipf []float64

func newZipf(n int, shape float64) zipf {
	z, sum := make(zipf, n), 0.0
	for r := range z {
		sum += math.Pow(float64(r+1), -shape)
		z[r] = sum
	}
	return z
}

func (z zipf) draw(r *rand.Rand) int { return sort.SearchFloat64s(z, r.Float64()*z[len(z)-1]) }

// lru simulates an exact LRU cache with a capacity in bytes.
type lru struct {
	capacity, used int
	byKey          map[cache.Key]*list.Element
	order          list.List // most recently used first
	sizes          map[cache.Key]int
	hits, requests int
	missed         map[cache.Key]bool // misses in the current call
	history        []cache.Key        // all requested keys
}

func (l *lru) touch(k cache.Key) {
	l.requests++
	l.history = append(l.history, k)
	if e := l.byKey[k]; e != nil {
		l.hits++
		l.order.MoveToFront(e)
		return
	}
	l.missed[k] = true
	l.byKey[k] = l.order.PushFront(k)
	for l.used += l.sizes[k]; l.used > l.capacity; {
		last := l.order.Back()
		l.used -= l.sizes[last.Value.(cache.Key)]
		delete(l.byKey, l.order.Remove(last).(cache.Key))
	}
}

// bestStaticHitRate returns the hit rate of a fixed set of entries chosen with knowledge of all
// requests.
func (l *lru) bestStaticHitRate(history []cache.Key) float64 {
	times := map[cache.Key]int{}
	for _, k := range history {
		times[k]++
	}
	keys := slices.Collect(maps.Keys(times)) // any order: sorted
	worth := func(k cache.Key) float64 { return float64(times[k]) / float64(l.sizes[k]) }
	slices.SortFunc(keys, func(a, b cache.Key) int { return cmp.Compare(worth(b), worth(a)) })
	capacity, hits := l.capacity, 0
	for _, k := range keys {
		if l.sizes[k] <= capacity {
			capacity, hits = capacity-l.sizes[k], hits+times[k]
		}
	}
	return float64(hits) / float64(len(history))
}

// hitRateUpperBound returns a hit rate that no eviction policy can exceed. A hit costs the entry's
// size times the time since its previous request, and the total budget is spent on the cheapest
// hits.
func (l *lru) hitRateUpperBound(history []cache.Key) float64 {
	last := map[cache.Key]int{} // Assume that any entry can be in the cache at time 0.
	costs := make([]int, len(history))
	for i, k := range history {
		costs[i], last[k] = (i-last[k])*l.sizes[k], i
	}
	slices.Sort(costs)
	capacity, hits := l.capacity*len(history), 0
	for hits < len(costs) && costs[hits] <= capacity {
		capacity, hits = capacity-costs[hits], hits+1
	}
	return float64(hits) / float64(len(history))
}

// lruRecorder replays a tier's requests against the simulated LRU.
type lruRecorder struct {
	cache.Source
	lru *lru
}

func (r lruRecorder) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	for i := range reqs {
		r.lru.touch(reqs[i].Key)
	}
	return r.Source.Load(ctx, reqs, got)
}

// loadRecorder records the keys loaded from storage during the current call.
type loadRecorder struct {
	cache.Source
	keys map[cache.Key]bool
}

func (l loadRecorder) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	for i := range reqs {
		l.keys[reqs[i].Key] = true
	}
	return l.Source.Load(ctx, reqs, got)
}

// queryHitCounter counts hits per query instead of per entry, because many queries can share an
// entry.
type queryHitCounter struct {
	all, hits, ideal float64
	loaded, missed   map[cache.Key]bool
}

// count records a call in which storageReads queries fell back to storage.
func (c *queryHitCounter) count(qs []cachetest.Query, storageReads uint64) {
	hits := len(qs) - int(storageReads)
	for i := range qs {
		k := cache.NewestEdgesKey(qs[i].Slot, qs[i].List)
		if qs[i].Kind == cachetest.CountEdges {
			k = cache.CountsKey(qs[i].Slot, qs[i].List.Vertex)
		}
		if c.loaded[k] {
			hits--
		}
		if !c.missed[k] {
			c.ideal++
		}
	}
	c.all, c.hits = c.all+float64(len(qs)), c.hits+float64(max(0, hits)) // A query may have been subtracted twice.
	clear(c.loaded)
	clear(c.missed)
}

// feedWorkload generates the requests of a social feed over the users and notes of a data set.
type feedWorkload struct {
	b       *testing.B
	m       *cachetest.Model
	r       *rand.Rand
	users   []uint64
	notes   []uint64 // note IDs, most liked first
	readers zipf
	popular zipf
	reads   int
}

func newFeedWorkload(b *testing.B, likes []like) *feedWorkload {
	w := &feedWorkload{b: b, m: cachetest.NewModel(graph.NumSlots), r: rand.New(rand.NewPCG(4, 4))}
	times := map[uint64]int{}
	seen := map[uint64]bool{}
	for _, l := range likes {
		w.like(graph.EdgeAdded, l.user, l.note, l.time*1e6)
		if times[l.note]++; times[l.note] == 1 {
			w.notes = append(w.notes, l.note)
		}
		if !seen[l.user] {
			seen[l.user] = true
			w.users = append(w.users, l.user)
		}
	}
	slices.SortStableFunc(w.notes, func(a, b uint64) int { return times[b] - times[a] })
	w.r.Shuffle(len(w.users), func(i, j int) { w.users[i], w.users[j] = w.users[j], w.users[i] })
	w.readers, w.popular = newZipf(len(w.users), 0.8), newZipf(len(w.notes), 0.99)
	return w
}

func (w *feedWorkload) like(kind graph.ChangeKind, user, note uint64, time int64) {
	w.m.Apply(
		graph.Change{Kind: kind, List: benchUser(user), Edge: edgelist.Edge{Neighbor: note, Time: time}},
		graph.Change{Kind: kind, List: benchNote(note), Edge: edgelist.Edge{Neighbor: user, Time: time}},
	)
}

// keys returns every key that the workload can request.
func (w *feedWorkload) keys() (keys []cache.Key) {
	for _, u := range w.users {
		l := benchUser(u)
		keys = append(keys, cache.NewestEdgesKey(w.m.SlotOf(l.Vertex), l))
	}
	for _, n := range w.notes {
		l := benchNote(n)
		keys = append(keys, cache.CountsKey(w.m.SlotOf(l.Vertex), l.Vertex),
			cache.NewestEdgesKey(w.m.SlotOf(l.Vertex), l))
	}
	return keys
}

// batch returns a random batch size with median 4, p90 49, p99 241 and maximum 500.
func (w *feedWorkload) batch() int {
	points := []struct{ p, n float64 }{{0, 1}, {0.5, 4}, {0.9, 49}, {0.99, 241}, {1, 500}}
	u, i := w.r.Float64(), 1
	for u > points[i].p {
		i++
	}
	a, b := points[i-1], points[i]
	return int(math.Round(a.n * math.Pow(b.n/a.n, (u-a.p)/(b.p-a.p))))
}

func (w *feedWorkload) note() uint64 { return w.notes[w.popular.draw(w.r)] }

// step runs one random operation.
func (w *feedWorkload) step(read func([]cachetest.Query)) {
	user, x := w.users[w.readers.draw(w.r)], w.r.Float64()*100
	var qs []cachetest.Query
	add := func(q cachetest.Query, l graph.ListKey) {
		q.List, q.Slot = l, w.m.SlotOf(l.Vertex)
		qs = append(qs, q)
	}
	switch {
	case x < 45:
		for range w.batch() {
			add(cachetest.Query{Kind: cachetest.HasEdge, Neighbor: w.note()}, benchUser(user))
		}
	case x < 80:
		for range w.batch() {
			add(cachetest.Query{Kind: cachetest.CountEdges, Page: cache.PageQuery{}.AllTime()}, benchNote(w.note()))
		}
	case x < 97.2: // 0.2% of all operations read a page after the first.
		q := cachetest.Query{Kind: cachetest.ListPage, Page: cache.PageQuery{Limit: 20}.AllTime()}
		if x >= 97 {
			q.Page.Skip = 20 * (1 + w.r.Uint64N(10))
		}
		if w.r.IntN(2) == 0 {
			add(q, benchNote(w.note()))
		} else {
			add(q, benchUser(user))
		}
	case x < 99.6:
		w.like(graph.EdgeAdded, user, w.note(), time.Now().UnixMicro())
		return
	default:
		w.like(graph.EdgeDeleted, user, w.note(), 0)
		return
	}
	w.reads += len(qs)
	read(qs)
}

// BenchmarkHitRate measures the hit rate of the feed workload when Redis can hold a quarter of the
// data, and compares it with an exact LRU of the same size.
func BenchmarkHitRate(b *testing.B) {
	likes := readLikes(b)
	for b.Loop() {
		hitRate(b, newFeedWorkload(b, likes))
	}
	b.ReportMetric(0, "ns/op")
}

func hitRate(b *testing.B, w *feedWorkload) {
	s := redistest.Start(b,
		append([]string{"--maxmemory-policy", "volatile-lfu"}, strings.Fields(os.Getenv("LIANA_REDIS_ARGS"))...)...)
	admin := clientOf(b, s)
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	q := &queryHitCounter{loaded: map[cache.Key]bool{}, missed: map[cache.Key]bool{}}
	tier := NewTier(TierConfig{Timeout: time.Second}, clientOf(b, s),
		loadRecorder{cache.NewSingleFlight(w.m), q.loaded})
	hot := cache.NewMemoryTier(tier, cache.NewTopK(1024), storetest.NewCache(1<<20))
	feeder := NewFeeder(FeederConfig{}, clientOf(b, s, withFeederOptions), w.m)
	must(b, feeder.Sync(ctx))
	before := usedMemory(b, admin)
	n, err := cache.Warm(ctx, w.m, tier, w.keys())
	must(b, err)
	all := usedMemory(b, admin) - before
	c := w.idealLRU(all)
	c.missed = q.missed
	// Flush first, because eviction alone would not shrink Redis's hash tables.
	must(b, admin.FlushAll(ctx).Err())
	must(b, admin.ConfigSet(ctx, "maxmemory", fmt.Sprint(before+all/4)).Err())
	must(b, feeder.Sync(ctx))
	follower := cache.NewLogFollower(w.m, time.Second, 0)
	reader := cachetest.NewReader(w.m, lruRecorder{hot, c}, follower)
	running.Go(func() { follower.Run(ctx, func(err error) { b.Error(err) }) })
	running.Go(func() { feeder.Run(ctx, func(err error) { b.Error(err) }) })
	read := func(qs []cachetest.Query) {
		storageReads := reader.Stats().StorageReads.Load()
		_, err := reader.Read(ctx, cachetest.Options{}, qs, make([]cachetest.Result, len(qs)))
		must(b, err)
		q.count(qs, reader.Stats().StorageReads.Load()-storageReads)
	}
	run := func() {
		for range 60_000 { // about 400,000 entry requests
			w.step(read)
		}
	}
	run()
	hits, requests, queries := c.hits, c.requests, w.reads
	loads, reads := w.m.Calls()
	h, t := hot.Stats(), tier.Stats()
	inMemory, inRedis, limited := h.Hits.Load(), t.Hits.Load(), t.Throttled.Load()
	bypassed := reader.Stats().FreshnessUnknown.Load()
	q.all, q.hits, q.ideal = 0, 0, 0
	run()
	hits, requests, queries = c.hits-hits, c.requests-requests, w.reads-queries
	l, r := w.m.Calls()
	inMemory, inRedis, limited = h.Hits.Load()-inMemory, t.Hits.Load()-inRedis, t.Throttled.Load()-limited
	rate, ideal := float64(inMemory+inRedis)/float64(requests), float64(hits)/float64(requests)
	b.Logf("%d vertices, %d entries, %d bytes; %d queries requested %d entries: %d memory hits, %d Redis hits, "+
		"%d loads, %d storage reads, %d throttled, %d bypassed",
		len(w.users)+len(w.notes), n, all, queries, requests, inMemory, inRedis, l-loads, r-reads, limited,
		reader.Stats().FreshnessUnknown.Load()-bypassed)
	b.ReportMetric(100*rate, "%hits")
	b.ReportMetric(100*q.hits/q.all, "%question-hits")
	b.ReportMetric(100*q.ideal/q.all, "%question-ideal-LRU")
	b.ReportMetric(100*ideal, "%ideal-LRU")
	b.ReportMetric(100*c.bestStaticHitRate(c.history[len(c.history)-requests:]), "%best-fixed")
	b.ReportMetric(100*c.hitRateUpperBound(c.history[len(c.history)-requests:]), "%any-policy")
	b.ReportMetric(rate/ideal, "hits:ideal")
	b.ReportMetric(100*(1-float64(l-loads+r-reads)/float64(queries)), "%saved")
}

// usedMemory returns Redis's memory use. It scans all keys first to purge those that have expired.
func usedMemory(b *testing.B, c redis.UniversalClient) (n int) {
	for range c.Scan(b.Context(), 0, "", 10_000).Iterator().Vals(b.Context()) {
	}
	for line := range strings.Lines(c.Info(context.Background(), "memory").Val()) {
		_, _ = fmt.Sscanf(line, "used_memory:%d", &n)
	}
	if n == 0 {
		b.Fatal("INFO memory has no used_memory field")
	}
	return n
}

// idealLRU returns an LRU with a quarter of the total size that Redis reported. Redis's overhead is
// spread evenly over the entries.
func (w *feedWorkload) idealLRU(all int) *lru {
	c := &lru{capacity: all / 4, byKey: map[cache.Key]*list.Element{}, sizes: map[cache.Key]int{}}
	keys := w.keys()
	for _, k := range keys {
		e := w.m.Entry(&k)
		c.sizes[k] = len(layout.EncodeEntry(&e))
		all -= c.sizes[k]
	}
	for _, k := range keys {
		c.sizes[k] += all / len(keys)
	}
	return c
}
