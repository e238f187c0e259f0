package view

import (
	"strings"
	"sync"

	"github.com/lianadb/liana/graph"
)

const (
	sampleInterval = 16 // one in this many accesses is sampled
	// minHotSamples keeps a key that was sampled by chance from being reported as hot.
	minHotSamples = 3
	hotBuckets    = 64
	hotBucketKeys = 16
)

// hotBucket finds the most frequently accessed keys of some slots with the Space-Saving algorithm
// (Metwally et al., 2005).
type hotBucket struct {
	mu      sync.Mutex
	entries [hotBucketKeys]hotEntry
}

type hotEntry struct {
	load graph.HotKeyLoad // the accesses since the key was inserted
	// weight is the number of samples of this key and of all keys that it displaced.
	weight uint64
}

// isSampled reports whether the nth access to a slot is sampled. It hashes n so that a periodic
// access pattern does not bias the sample.
func isSampled(s graph.Slot, n uint64) bool {
	return graph.Mix64(n*graph.NumSlots+uint64(s))%sampleInterval == 0
}

// add records one sample, which stands for the given numbers of accesses.
func (b *hotBucket) add(s graph.Slot, key graph.HotKey, reads, writes uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	e := &b.entries[0]
	for i := range b.entries {
		if b.entries[i].load.HotKey == key {
			e = &b.entries[i]
			break
		}
		if b.entries[i].weight < e.weight {
			e = &b.entries[i]
		}
	}
	if e.load.HotKey != key {
		// The caller's string may be part of a large request buffer.
		e.load = graph.HotKeyLoad{HotKey: graph.HotKey{Vertex: key.Vertex, Key: strings.Clone(key.Key)}, Slot: s}
	}
	e.weight++
	e.load.Reads += reads
	e.load.Writes += writes
}

// TakeHotKeys returns the frequently accessed keys since the previous call, in no particular order.
func (a *Activity) TakeHotKeys() (hot []graph.HotKeyLoad) {
	for i := range a.hot {
		b := &a.hot[i]
		b.mu.Lock()
		for _, e := range b.entries {
			if e.load.Reads+e.load.Writes >= minHotSamples*sampleInterval {
				hot = append(hot, e.load)
			}
		}
		clear(b.entries[:])
		b.mu.Unlock()
	}
	return hot
}
