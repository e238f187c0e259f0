package state_test

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv/pebblekv"
)

// BenchmarkAddLikes adds b.N likes in entries of 1,000 to an empty store. It has 24 likes per user, and
// 12 per note with a Zipf distribution. Run it with a fixed count, such as -benchtime 3000000x.
func BenchmarkAddLikes(b *testing.B) {
	b.Run("plain", func(b *testing.B) { benchmarkAddLikes(b, nil) })
	b.Run("13 bytes of properties", func(b *testing.B) { benchmarkAddLikes(b, []byte("\x01k\x0a0123456789")) })
}

func benchmarkAddLikes(b *testing.B, props []byte) {
	const entryLikes = 1000
	store, err := pebblekv.Open(b.TempDir(), pebblekv.Options{
		Merger: graph.Merger(), CacheBytes: 24 << 20, MemTableBytes: 16 << 20,
	})
	graphtest.Must(b, err)
	defer store.Close()
	graphtest.OpenInitialized(b, store, 0, 1).Close()
	m, err := state.Open(state.Config{Store: store, Lists: edgelist.DefaultOptions()}, pagecache.New(80<<20))
	graphtest.Must(b, err)
	defer m.Close()
	rng, ms := rand.New(rand.NewPCG(1, 2)), make([]graph.Mutation, entryLikes)
	for n := 0; n < b.N; n += entryLikes {
		for i := range ms {
			note := uint64(math.Pow(float64(b.N/12+1), rng.Float64()))
			ms[i] = graph.Mutation{
				Op: graph.OpAdd, Type: 1, Time: int64(n+i+1) * 20, Props: props,
				Src: graph.Mix64(rng.Uint64N(uint64(b.N/24+1))) >> 2, Dst: graph.Mix64(note) >> 2,
			}
		}
		cmds := [][]byte{graphtest.MutateCommand(ms...)}
		if wait := m.Prefetch(cmds); wait != nil {
			wait()
		}
		_, err := graphtest.ApplyCommands(m, 1, cmds...)
		graphtest.Must(b, err)
		if !m.PublishUnwritten(0) {
			graphtest.Commit(b, m)
		}
	}
	stats, n := store.Stats(), float64(b.N)
	b.ReportMetric(float64(m.Views().ApplyReads.Load())/n, "apply-reads/op")
	b.ReportMetric(float64(stats.BytesIn)/n, "batch-B/op")
	b.ReportMetric(float64(stats.BytesFlushed+stats.BytesCompacted)/n, "disk-B/op")
}
