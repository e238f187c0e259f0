package view

import (
	"hash/maphash"
	"strings"
	"sync"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/topk"
)

const (
	// SampleInterval is the number of accesses that one sample stands for, except in large batches.
	SampleInterval = 16
	// minHotSamples keeps a key that was sampled by chance from being reported as hot.
	minHotSamples = 3
	hotBuckets    = 64
	hotBucketKeys = 16
)

// hotBucket finds the most frequently accessed keys of some slots.
type hotBucket struct {
	mu   sync.Mutex
	seed maphash.Seed
	keys *topk.Table[sampledLoad] // nil if nothing was sampled since TakeHotKeys
}

type sampledLoad struct {
	graph.HotKeyLoad
	samples int
}

// isSampled reports whether the nth access to a slot is sampled. It hashes n so that a periodic
// access pattern does not bias the sample.
func isSampled(s graph.Slot, n uint64) bool {
	return graph.Mix64(n*graph.NumSlots+uint64(s))%SampleInterval == 0
}

// add records one sample, which stands for the given numbers of accesses.
func (b *hotBucket) add(s graph.Slot, key graph.HotKey, reads, writes uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.keys == nil {
		b.keys, b.seed = topk.New[sampledLoad](1, hotBucketKeys), maphash.MakeSeed()
	}
	load, isNew := b.keys.Add(maphash.Comparable(b.seed, key.Vertex)^maphash.String(b.seed, key.Key), reads+writes)
	if isNew {
		// The caller's string may be part of a large request buffer.
		owned := graph.HotKey{Vertex: key.Vertex, Key: strings.Clone(key.Key)}
		*load = sampledLoad{HotKeyLoad: graph.HotKeyLoad{HotKey: owned, Slot: s}}
	}
	load.samples++
	load.Reads += reads
	load.Writes += writes
}

// TakeHotKeys returns the frequently accessed keys since the previous call, in no particular order.
func (a *Activity) TakeHotKeys() (hot []graph.HotKeyLoad) {
	if a.now != nil {
		a.oldestWrite.Store(a.lastTake.Swap(a.now().UnixMicro()))
	}

	for i := range a.hot {
		b := &a.hot[i]
		b.mu.Lock()
		if b.keys != nil {
			for load := range b.keys.All() {
				if load.samples >= minHotSamples {
					hot = append(hot, load.HotKeyLoad)
				}
			}
		}
		b.keys = nil
		b.mu.Unlock()
	}
	return hot
}
