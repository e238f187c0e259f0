package catalog

import (
	"sync"

	"github.com/lianadb/liana/kv/wait"
)

// MapCache holds the latest cluster map known to a node. It is safe for concurrent use. The maps
// that it returns are shared and must not be modified.
type MapCache struct {
	mu    sync.Mutex
	m     *Map          // never nil
	newer wait.Notifier // notified at each new map
}

// NewMapCache returns a cache that holds m, or an uninitialized map if m is nil.
func NewMapCache(m *Map) *MapCache {
	if m == nil {
		m = &Map{}
	}
	return &MapCache{m: m}
}

// Map returns the latest map. It is never nil, but has version 0 if no map is known.
func (c *MapCache) Map() *Map {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.m
}

// NewerThan returns a channel that is closed at the next map update. If the cached map's version
// already exceeds the given one, it returns a closed channel.
func (c *MapCache) NewerThan(version uint64) <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.m.Version > version {
		done := make(chan struct{})
		close(done)
		return done
	}
	return c.newer.Changed()
}

// Apply updates the map with a delta, unless the delta is not newer. On error (ErrWrongCluster,
// ErrGap or an invalid result) the map is unchanged.
func (c *MapCache) Apply(d Delta) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	next, err := c.m.Advance(d)
	if err != nil {
		return err
	}
	c.set(next)
	return nil
}

// publish replaces the map if m is newer.
func (c *MapCache) publish(m *Map) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.set(m)
}

func (c *MapCache) set(m *Map) {
	if m.Version <= c.m.Version {
		return
	}
	c.m = m
	c.newer.Notify()
}
