package store_test

import (
	"context"
	"fmt"
	"math/rand"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

// BenchmarkMutate measures durable adds with WaitBoth from concurrent callers. Users follow a
// uniform distribution and notes a Zipf distribution.
func BenchmarkMutate(b *testing.B) {
	for _, c := range []struct{ callers, batch int }{{64, 1}, {8, 1000}} {
		b.Run(fmt.Sprintf("callers=%d/batch=%d", c.callers, c.batch), func(b *testing.B) {
			node := storetest.NewNode(b, false, func(c *store.Config) {})
			like := node.EdgeType("like")
			var next atomic.Int64
			b.ResetTimer()
			var wg sync.WaitGroup
			for i := range c.callers {
				wg.Go(func() {
					rng := rand.New(rand.NewSource(int64(i)))
					zipf := rand.NewZipf(rng, 1.01, 1, 1_000_000)
					for next.Add(int64(c.batch)) <= int64(b.N)+int64(c.batch) {
						ms := make([]graph.Mutation, c.batch)
						for j := range ms {
							ms[j] = graph.Mutation{
								Op: graph.OpAdd, Type: like, Src: graph.Mix64(uint64(rng.Intn(1_000_000)))>>2 | 1,
								Dst: graph.Mix64(zipf.Uint64())>>2 | 1,
							}
						}
						res, _, err := node.Store.Mutate(context.Background(), ms, graph.WaitBoth)
						if err != nil || res[0].Err != nil {
							b.Error(err, res[0].Err)
							return
						}
					}
				})
			}
			wg.Wait()
			b.StopTimer()
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "edges/s")
		})
	}
}
