package rediscache

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// The benchmark's users like notes with dense IDs. As in LinkBench, most lists are short and a few
// are longer than a cached list.
const (
	benchNotes  = 10_000
	benchShort  = 4_000 // users with 0 to 15 likes
	benchMedium = 200   // users with 128 likes
	benchLong   = 200   // users with 1,500 likes
	benchBatch  = 100   // queries per call
	benchCalls  = 16    // concurrent callers
)

// benchEnv holds readers whose data is already in Redis, so that benchmarks measure only cache hits.
type benchEnv struct {
	m     *cachetest.Model
	plain redis.UniversalClient
	redis *cachetest.Reader
	hot   *cachetest.Reader
	likes [][]uint64
}

func newBenchEnv(b *testing.B, clients func(...func(*redis.UniversalOptions)) redis.UniversalClient) *benchEnv {
	w := &benchEnv{m: cachetest.NewModel(graph.NumSlots), plain: clients()}
	w.m.MinBitmapEdges = cache.MinBitmapEdges
	r := rand.New(rand.NewPCG(1, 1))
	for user := range benchShort + benchMedium + benchLong {
		n := r.IntN(16)
		if user >= benchShort {
			n = 128
		}
		if user >= benchShort+benchMedium {
			n = 1500
		}
		w.likes = append(w.likes, w.like(b, uint64(user), r, n))
	}
	tier := NewTier(TierConfig{Timeout: 10 * time.Second, TTL: 10 * time.Hour}, clients(), w.m)
	must(b, NewFeeder(FeederConfig{}, clients(withFeederOptions), w.m).Sync(b.Context()))
	cold := cache.NewMemoryTier(tier, cache.NewTopK(1<<14), nil) // This tier never caches an entry.
	hot := cache.NewMemoryTier(tier, cache.NewTopK(1<<14), storetest.NewCache(1<<30))
	w.redis, w.hot = w.reader(b, cold), w.reader(b, hot)
	for _, q := range w.allQueries() {
		for range 2 {
			for part := range slices.Chunk(q, 1000) {
				w.read(b, w.redis, part)
			}
		}
	}
	return w
}

// like adds n likes to the model and to the plain Redis baseline.
func (e *benchEnv) like(b *testing.B, user uint64, r *rand.Rand, n int) (notes []uint64) {
	pipe := e.plain.Pipeline()
	for i, note := range r.Perm(benchNotes)[:n] {
		notes = append(notes, uint64(note))
		in := cachetest.Add(cachetest.Like(uint64(note)), user, int64(i))
		in.List = benchNote(uint64(note))
		e.m.Apply(cachetest.Add(benchUser(user), uint64(note), int64(i)), in)
		pipe.SetBit(b.Context(), fmt.Sprint("bits:", user), int64(note), 1)
		pipe.Incr(b.Context(), fmt.Sprint("count:", note))
	}
	_, err := pipe.Exec(b.Context())
	must(b, err)
	return notes
}

func benchUser(id uint64) graph.ListKey {
	return graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: id}, Type: 1}
}

func benchNote(id uint64) graph.ListKey {
	return graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: id}, Type: 1, Dir: graph.In}
}

// reader returns a Reader that has polled every slot, with polls that outlast the benchmark.
func (e *benchEnv) reader(b *testing.B, s cache.Source) *cachetest.Reader {
	follower := cache.NewLogFollower(e.m, time.Hour, 0)
	r := cachetest.NewReader(e.m, s, follower)
	var qs []cachetest.Query
	for id := range uint64(graph.NumSlots) {
		qs = append(qs, e.count(id))
	}
	_, err := r.Read(b.Context(), cachetest.Options{}, qs, make([]cachetest.Result, len(qs)))
	must(b, err)
	must(b, follower.PollOnce(b.Context()))
	return r
}

func (e *benchEnv) count(note uint64) cachetest.Query {
	l := benchNote(note)
	return cachetest.Query{
		Kind: cachetest.CountEdges, List: l, Slot: e.m.SlotOf(l.Vertex), Page: cache.PageQuery{}.AllTime(),
	}
}

func (e *benchEnv) has(user, note uint64) cachetest.Query {
	l := benchUser(user)
	return cachetest.Query{Kind: cachetest.HasEdge, List: l, Slot: e.m.SlotOf(l.Vertex), Neighbor: note}
}

func (e *benchEnv) allQueries() [][]cachetest.Query {
	var counts, has []cachetest.Query
	for note := range uint64(benchNotes) {
		counts = append(counts, e.count(note))
	}
	for user := range e.likes {
		has = append(has, e.has(uint64(user), benchNotes+1))
	}
	return [][]cachetest.Query{counts, has}
}

func (e *benchEnv) read(b *testing.B, r *cachetest.Reader, qs []cachetest.Query) {
	results := make([]cachetest.Result, len(qs))
	if _, err := r.Read(context.Background(), cachetest.Options{}, qs, results); err != nil {
		b.Error(err)
	}
}

// note returns one of the user's liked notes with probability 1/2, and a random note otherwise.
func (e *benchEnv) note(user int, r *rand.Rand) uint64 {
	if likes := e.likes[user]; len(likes) > 0 && r.IntN(2) == 0 {
		return likes[r.IntN(len(likes))]
	}
	return r.Uint64N(benchNotes)
}

// userRange returns a function that picks a user in [first, first+n).
func userRange(first, n int) func(*rand.Rand) int {
	return func(r *rand.Rand) int { return first + r.IntN(n) }
}

// BenchmarkReads compares the throughput of Redis hits and memory hits with that of a plain Redis
// client.
func BenchmarkReads(b *testing.B) {
	s := redistest.Start(b)
	w := newBenchEnv(b, dialerOf(b, s))
	b.Run("BatchCountEdges", func(b *testing.B) {
		w.compare(b, func(r *rand.Rand) []cachetest.Query {
			qs := make([]cachetest.Query, benchBatch)
			for i := range qs {
				qs[i] = w.count(r.Uint64N(benchNotes / 5))
			}
			return qs
		})
	})
	for _, c := range []struct {
		name string
		user func(*rand.Rand) int
		one  bool
	}{
		{"OneUserOf128Likes", userRange(benchShort, 20), true},
		{"OneUserOf1500Likes", userRange(benchShort+benchMedium, 20), true},
		{"ManyUsersOfFewLikes", userRange(0, benchShort/4), false},
		{"ManyUsersOf128Likes", userRange(benchShort, benchMedium), false},
		{"ManyUsersOf1500Likes", userRange(benchShort+benchMedium, benchLong), false},
	} {
		b.Run("HasEdges/"+c.name, func(b *testing.B) {
			w.compare(b, func(r *rand.Rand) []cachetest.Query {
				qs, user := make([]cachetest.Query, benchBatch), c.user(r)
				for i := range qs {
					if !c.one {
						user = c.user(r)
					}
					qs[i] = w.has(uint64(user), w.note(user, r))
				}
				return qs
			})
		})
	}
}

// compare alternates between the read methods and reports their median queries per second.
func (e *benchEnv) compare(b *testing.B, draw func(*rand.Rand) []cachetest.Query) {
	methods := []func(qs []cachetest.Query){
		func(qs []cachetest.Query) { e.readPlain(b, qs) },
		func(qs []cachetest.Query) { e.read(b, e.redis, qs) },
		func(qs []cachetest.Query) { e.read(b, e.hot, qs) },
	}
	_, before := e.m.Calls()
	rates := make([][]float64, len(methods))
	for b.Loop() {
		for i, read := range methods {
			rates[i] = append(rates[i], benchRate(read, draw))
		}
	}
	if _, after := e.m.Calls(); after > before {
		b.Logf("%d queries fell back to storage", after-before)
	}
	median := func(i int) float64 {
		slices.Sort(rates[i])
		return rates[i][len(rates[i])/2]
	}
	plain, inRedis, hot := median(0), median(1), median(2)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(plain, "bare/s")
	b.ReportMetric(inRedis, "redis/s")
	b.ReportMetric(hot, "hot/s")
	b.ReportMetric(inRedis/plain, "redis:bare")
	b.ReportMetric(hot/inRedis, "hot:redis")
}

// benchRate returns the queries per second after a warmup.
func benchRate(read func([]cachetest.Query), draw func(*rand.Rand) []cachetest.Query) float64 {
	const warmup, duration = 150 * time.Millisecond, 300 * time.Millisecond
	var queries atomic.Int64
	var callers sync.WaitGroup
	seed, start := rand.Uint64(), time.Now()
	for i := range uint64(benchCalls) {
		r := rand.New(rand.NewPCG(i, seed))
		batches := make([][]cachetest.Query, 32)
		for j := range batches {
			batches[j] = draw(r)
		}
		callers.Go(func() {
			for n := 0; ; n++ {
				now := time.Since(start)
				if now > warmup+duration {
					return
				}
				read(batches[n%len(batches)])
				if now > warmup {
					queries.Add(benchBatch)
				}
			}
		})
	}
	callers.Wait()
	return float64(queries.Load()) / (time.Since(start) - warmup).Seconds()
}

// readPlain is the baseline: one Redis bitmap per user and one counter per note.
func (e *benchEnv) readPlain(b *testing.B, qs []cachetest.Query) {
	ctx, pipe := context.Background(), e.plain.Pipeline()
	for i := range qs {
		if q := &qs[i]; q.Kind == cachetest.HasEdge {
			pipe.GetBit(ctx, fmt.Sprint("bits:", q.List.Vertex.ID), int64(q.Neighbor))
		} else {
			pipe.Get(ctx, fmt.Sprint("count:", q.List.Vertex.ID))
		}
	}
	if cmds, err := pipe.Exec(ctx); err != nil || len(cmds) != len(qs) {
		b.Error(err)
	}
}
