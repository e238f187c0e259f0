package state_test

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/pebblekv"
)

// BenchmarkBusyShard applies, publishes and writes the log entries of a shard that has 64 callers. Each operation is
// one write. The store grows, so run it with a fixed count, such as -benchtime 1000000x.
func BenchmarkBusyShard(b *testing.B) {
	const population = 1_000_000
	rng := rand.New(rand.NewPCG(1, 2))

	b.Run("likes", func(b *testing.B) {
		likes := make([]graph.Mutation, 32)
		sequence := uint64(0)
		benchmarkEntries(b, len(likes), func() []byte {
			sequence++
			for i := range likes {
				user, note := rng.Uint64N(population), uint64(math.Pow(population, rng.Float64()))
				like := graph.Mutation{Op: graph.OpAdd, Type: 1}
				like.Src, like.Dst = graph.Mix64(user)>>2, graph.Mix64(note)>>2
				binary.BigEndian.PutUint32(like.ID.Writer[:], uint32(i+1))
				like.ID.Sequence = sequence
				likes[i] = like
			}
			return graphtest.MutateCommand(likes...)
		})
	})

	b.Run("pipelined increments", func(b *testing.B) {
		edits := make([]graph.CounterEdit, 256)
		benchmarkEntries(b, len(edits), func() []byte {
			for i := range edits {
				key := "views:" + strconv.Itoa(rng.IntN(population))
				edits[i] = graph.CounterEdit{Counter: graph.CounterRef{Key: key}, Kind: counter.Add, Value: 1}
			}
			return graphtest.EditCommand("", edits...)
		})
	})
}

// benchmarkEntries applies entries that each have one command with the given number of writes.
func benchmarkEntries(b *testing.B, writes int, command func() []byte) {
	const entriesPerBatch = 64 // as in package shard

	store, err := pebblekv.Open(b.TempDir(), pebblekv.Options{Merger: graph.Merger()})
	graphtest.Must(b, err)
	defer store.Close()
	graphtest.OpenInitialized(b, store, 0, 1).Close()

	m, err := state.Open(state.Config{Store: store, Lists: edgelist.DefaultOptions()}, pagecache.New(256<<20))
	graphtest.Must(b, err)
	defer m.Close()
	defer func() { graphtest.Must(b, m.Store().Wait()) }()

	b.ReportAllocs()
	b.ResetTimer()
	for entry := 1; entry*writes <= b.N; entry++ {
		commands := [][]byte{command()}
		if wait := m.Prefetch(commands); wait != nil {
			wait()
		}

		_, err := graphtest.ApplyCommands(m, int64(entry), commands...)
		graphtest.Must(b, err)
		if entry%entriesPerBatch == 0 || !m.PublishUnwritten(0) {
			startCommit(b, m)
		}
	}
}
