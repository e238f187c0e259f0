package rediscache

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// slowStorage adds latency to a Model.
type slowStorage struct {
	*cachetest.Model
	latency time.Duration
}

func (s slowStorage) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	time.Sleep(s.latency)
	return s.Model.Load(ctx, reqs, got)
}

func (s slowStorage) Read(
	ctx context.Context, opt cachetest.Options, qs []cachetest.Query, results []cachetest.Result,
) (graph.Token, error) {
	time.Sleep(s.latency)
	return s.Model.Read(ctx, opt, qs, results)
}

// BenchmarkReadsWhileRedisIsDown compares read latency with a hanging Redis, a killed Redis and no
// cache. Storage takes 300 µs. The measurements include the time to detect each outage.
func BenchmarkReadsWhileRedisIsDown(b *testing.B) {
	b.Cleanup(func() { time.Sleep(1100 * time.Millisecond) }) // Wait for the pools' redial loops to exit.
	s := redistest.Start(b)
	m := cachetest.NewModel(16)
	for id := range uint64(5000) {
		for neighbor := range id % 16 {
			m.Apply(cachetest.Add(cachetest.Like(id), neighbor, 1))
		}
	}
	storage := slowStorage{m, 300 * time.Microsecond}
	follower := cache.NewLogFollower(m, time.Hour, 0)
	feeder := NewFeeder(FeederConfig{}, clientOf(b, s, withFeederOptions), m)
	gateway := func() func(cachetest.Query) {
		hot := cache.NewMemoryTier(NewTier(TierConfig{}, clientOf(b, s), cache.NewSingleFlight(storage)),
			cache.NewTopK(4096), storetest.NewCache(1<<24))
		r := cachetest.NewReader(storage, hot, follower)
		return func(q cachetest.Query) {
			_, err := r.Read(context.Background(), cachetest.Options{}, []cachetest.Query{q},
				make([]cachetest.Result, 1))
			must(b, err)
		}
	}
	plain := func(q cachetest.Query) {
		_, err := storage.Read(context.Background(), cachetest.Options{}, []cachetest.Query{q},
			make([]cachetest.Result, 1))
		must(b, err)
	}
	for range 2 { // Read every slot so that the follower tracks it.
		for id := range uint64(16) {
			gateway()(benchQuery(m, id, 1))
		}
		must(b, follower.PollOnce(b.Context()))
	}
	var none, hangs, killed []time.Duration
	for b.Loop() {
		must(b, feeder.Sync(b.Context()))
		none = append(none, measureLatencies(m, plain)...)
		read := gateway()
		measureLatencies(m, read)
		s.Pause(b)
		hangs = append(hangs, measureLatencies(m, read)...)
		s.Resume(b)
		read = gateway()
		measureLatencies(m, read)
		s.Kill()
		killed = append(killed, measureLatencies(m, read)...)
		s.Start(b)
		poll.UntilSuccess(b, "the feeder recovers", func() error { return feeder.Sync(b.Context()) })
	}
	b.ReportMetric(0, "ns/op")
	for _, p := range []struct {
		name string
		at   func([]time.Duration) float64
	}{{"p50", quantile(0.50)}, {"p99", quantile(0.99)}, {"p99.9", quantile(0.999)}} {
		b.ReportMetric(p.at(none), p.name+"-none-µs")
		b.ReportMetric(p.at(hangs)/p.at(none), p.name+"-hangs:none")
		b.ReportMetric(p.at(killed)/p.at(none), p.name+"-gone:none")
	}
}

func quantile(q float64) func([]time.Duration) float64 {
	return func(times []time.Duration) float64 {
		slices.Sort(times)
		return float64(times[int(q*float64(len(times)))].Microseconds())
	}
}

func benchQuery(m *cachetest.Model, id, n uint64) cachetest.Query {
	l := cachetest.Like(id)
	q := cachetest.Query{
		Kind: cachetest.CountEdges, List: l, Slot: m.SlotOf(l.Vertex), Page: cache.PageQuery{}.AllTime(),
	}
	if n%2 == 0 {
		q.Kind, q.Neighbor = cachetest.HasEdge, n%16
	}
	return q
}

// measureLatencies runs single-query reads from benchCalls goroutines for two seconds.
func measureLatencies(m *cachetest.Model, read func(cachetest.Query)) (times []time.Duration) {
	var mu sync.Mutex
	var callers sync.WaitGroup
	start := time.Now()
	for range benchCalls {
		callers.Go(func() {
			var own []time.Duration
			for time.Since(start) < 2*time.Second {
				q := benchQuery(m, rand.Uint64N(5000), rand.Uint64())
				at := time.Now()
				read(q)
				own = append(own, time.Since(at))
			}
			mu.Lock()
			defer mu.Unlock()
			times = append(times, own...)
		})
	}
	callers.Wait()
	return times
}
