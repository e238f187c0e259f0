package writebehind

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"
)

// BenchmarkSort sorts batches whose keys have a slot, a vertex type and an ID, as those of a shard do.
func BenchmarkSort(b *testing.B) {
	for _, rows := range []int{20, 2000, 32000} {
		b.Run(fmt.Sprint(rows), func(b *testing.B) {
			// With a single batch, the processor would learn to predict the comparisons.
			batches := make([]writeSet, 1+100_000/rows)
			for i := range batches {
				for range rows {
					key := binary.BigEndian.AppendUint16(nil, rand.N[uint16](4096))
					key = binary.BigEndian.AppendUint64(append(key, 0, 1), rand.Uint64())
					batches[i].addPoint(kindSet, append(key, 2, 0, 1), nil)
				}
			}

			for i := 0; b.Loop(); i++ {
				batches[i%len(batches)].sort()
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*rows), "ns/row")
		})
	}
}
