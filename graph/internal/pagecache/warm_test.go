package pagecache

import (
	"bytes"
	"math/rand/v2"
	"sync"
	"testing"
)

// Warming must cope with empty partitions, repeated and absent keys, and rows that are being added or evicted.
func TestWarmingChangesNoRow(t *testing.T) {
	const rows = 5000
	c := New(128 << 10)
	version := c.NewRange()
	rowOf := func(i uint64) []byte { return bytes.Repeat([]byte{byte(i)}, int(i%40)) }

	var warmers sync.WaitGroup
	defer warmers.Wait()
	for range 2 {
		warmers.Go(func() {
			for range 1000 {
				keys := make([][]byte, rand.IntN(MaxWarmKeys+1))
				first := rand.Uint64N(rows)
				for i := range keys {
					keys[i] = rowKeyOf(first + rand.Uint64N(MaxWarmKeys))
				}
				c.WarmRows(keys)
			}
		})
	}

	hits := 0
	for i := range uint64(rows) {
		c.FillRow(rowKeyOf(i), rowOf(i), version)
		c.WarmRows([][]byte{rowKeyOf(i)})

		row, known := c.GetRow(nil, rowKeyOf(i), version)
		if known && !bytes.Equal(row, rowOf(i)) {
			t.Fatalf("row %d is %x, want %x", i, row, rowOf(i))
		}
		if known {
			hits++
		}
	}
	if hits == 0 {
		t.Error("no row was cached")
	}
}

func TestWarmingDoesNotWaitForBusyPartition(t *testing.T) {
	c := New(1 << 20)
	busy, _ := c.lockPartition(c.rowKey(rowKeyOf(0)))

	c.WarmRows([][]byte{rowKeyOf(1), rowKeyOf(0), rowKeyOf(1), rowKeyOf(2)})

	for i := range c.parts {
		p := &c.parts[i]
		if isFree := p.mu.TryLock(); isFree == (p == busy) {
			t.Errorf("partition %d: free is %v after warming", i, isFree)
		}
	}
}

// BenchmarkGetRow reads random rows from a cache that is much larger than the processor's.
func BenchmarkGetRow(b *testing.B) {
	const rows = 1_000_000
	c := New(1 << 30)
	version := c.NewRange()
	for i := range uint64(rows) {
		c.FillRow(rowKeyOf(i), make([]byte, 11), version)
	}

	run := func(b *testing.B, prepare func(keys [][]byte)) {
		keys, buf := make([][]byte, MaxWarmKeys), make([]byte, 0, 16)
		for b.Loop() {
			for i := range keys {
				keys[i] = rowKeyOf(rand.Uint64N(rows))
			}

			prepare(keys)
			for _, key := range keys {
				c.GetRow(buf, key, version)
			}
		}
		b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*MaxWarmKeys), "ns/row")
	}
	b.Run("cold", func(b *testing.B) { run(b, func([][]byte) {}) })
	b.Run("warmed", func(b *testing.B) { run(b, c.WarmRows) })
}
