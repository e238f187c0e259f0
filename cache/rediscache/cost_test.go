package rediscache

import (
	"math/rand/v2"
	"testing"

	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// BenchmarkCallCost measures the time and allocations of one batch of queries.
func BenchmarkCallCost(b *testing.B) {
	s := redistest.Start(b)
	w := newBenchEnv(b, dialerOf(b, s))
	for _, from := range []struct {
		name string
		r    *cachetest.Reader
	}{{"Redis", w.redis}, {"Memory", w.hot}} {
		b.Run("Counts/"+from.name, func(b *testing.B) {
			w.cost(b, from.r, func(r *rand.Rand, qs []cachetest.Query) {
				for i := range qs {
					qs[i] = w.count(r.Uint64N(2000))
				}
			})
		})
		b.Run("HasEdges/"+from.name, func(b *testing.B) {
			w.cost(b, from.r, func(r *rand.Rand, qs []cachetest.Query) {
				user := benchShort + r.IntN(20)
				for i := range qs {
					qs[i] = w.has(uint64(user), w.note(user, r))
				}
			})
		})
	}
}

func (e *benchEnv) cost(b *testing.B, from *cachetest.Reader, draw func(*rand.Rand, []cachetest.Query)) {
	r := rand.New(rand.NewPCG(1, 1))
	batches := make([][]cachetest.Query, 512)
	for i := range batches {
		batches[i] = make([]cachetest.Query, benchBatch)
		draw(r, batches[i])
	}
	for range 40 { // Warm the memory tier.
		for _, qs := range batches[:64] {
			e.read(b, from, qs)
		}
	}
	b.ReportAllocs()
	for n := 0; b.Loop(); n++ {
		e.read(b, from, batches[n%64])
	}
}
