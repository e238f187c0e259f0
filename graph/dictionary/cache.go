package dictionary

import (
	"hash/maphash"
	"sync"
)

const (
	cacheStripes = 64
	// entryOverhead estimates the bytes of a cache entry without its string.
	entryOverhead = 80
)

// cache approximates an LRU cache with two maps, a recent and an older generation, so that a
// typical hit needs only a read lock and one lookup. When the recent map is full, it replaces the
// older map. A hit in the older map copies the entry to the recent map.
type cache[K comparable, V any] struct {
	seed            maphash.Seed
	generationBytes int64
	stripes         [cacheStripes]stripe[K, V]
}

type stripe[K comparable, V any] struct {
	mu            sync.RWMutex
	timeline      uint64 // of all entries
	recent, older map[K]entry[V]
	recentBytes   int64
}

type entry[V any] struct {
	value     V
	textBytes int
}

func newCache[K comparable, V any](maxBytes int64) *cache[K, V] {
	return &cache[K, V]{seed: maphash.MakeSeed(), generationBytes: maxBytes / cacheStripes / 2}
}

func (c *cache[K, V]) stripe(key K) *stripe[K, V] {
	return &c.stripes[maphash.Comparable(c.seed, key)%cacheStripes]
}

func (c *cache[K, V]) get(timeline uint64, key K) (V, bool) {
	var e entry[V]
	var recent, older bool
	s := c.stripe(key)
	s.mu.RLock()
	if s.timeline == timeline {
		if e, recent = s.recent[key]; !recent {
			e, older = s.older[key]
		}
	}
	s.mu.RUnlock()
	if older {
		c.put(timeline, key, e.value, e.textBytes)
	}
	return e.value, recent || older
}

func (c *cache[K, V]) put(timeline uint64, key K, value V, textBytes int) {
	s := c.stripe(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.timeline != timeline {
		s.timeline, s.recent = timeline, nil
	}
	if s.recent == nil || s.recentBytes >= c.generationBytes {
		s.older, s.recent, s.recentBytes = s.recent, map[K]entry[V]{}, 0
	}
	if _, ok := s.recent[key]; !ok {
		s.recentBytes += int64(textBytes) + entryOverhead
	}
	s.recent[key] = entry[V]{value, textBytes}
}
