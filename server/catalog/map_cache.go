package catalog

import (
	"sync"
)

// MapCache holds the latest cluster map known to a node. It is safe for concurrent use. The maps
// that it returns are shared and must not be modified.
type MapCache struct {
	mu    sync.Mutex
	m     *Map          // never nil
	newer chan struct{} // closed and replaced at each new map
}

// NewMapCache returns a cache that holds m, or an uninitialized map if m is nil.
func NewMapCache(m *Map) *MapCache {
	if m == nil {
		m = &Map{}
	}
	return &MapCache{m: m, newer: make(chan struct{})}
}

// Map returns the latest map. It is never nil, but has version 0 if no map is known.
func (b *MapCache) Map() *Map {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.m
}

// NewerThan returns a channel that is closed at the next map update. If the cached map's version
// already exceeds the given one, it returns a closed channel.
func (b *MapCache) NewerThan(version uint64) <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.m.Version > version {
		done := make(chan struct{})
		close(done)
		return done
	}
	return b.newer
}

// Apply updates the map with a delta, unless the delta is not newer. On error (ErrWrongCluster,
// ErrGap or an invalid result) the map is unchanged.
func (b *MapCache) Apply(d Delta) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	next, err := b.m.Advance(d)
	if err != nil {
		return err
	}
	b.set(next)
	return nil
}

// publish replaces the map if m is newer.
func (b *MapCache) publish(m *Map) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.set(m)
}

func (b *MapCache) set(m *Map) {
	if m.Version <= b.m.Version {
		return
	}
	b.m = m
	close(b.newer)
	b.newer = make(chan struct{})
}
