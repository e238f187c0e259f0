// Package pagecache caches decoded edge list pages for the shards of a node.
//
// A reader must not see a page that is newer than its snapshot. Each shard therefore gives every batch that
// it writes a number, called a generation, and each cache entry records the generation at which its page
// was written or read. Readers of older snapshots bypass the entry. Readers of newer snapshots can use it,
// because the state machine replaces or evicts a changed page before it publishes a snapshot.
//
// When a replica opens or its state is replaced, it switches to an unused range of generations,
// called an epoch. That invalidates its entries without affecting other shards.
package pagecache

import (
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// Cache holds decoded pages for all shards of a node. It is safe for concurrent use.
type Cache struct {
	parts  [numPartitions]partition
	epochs atomic.Uint64
	hits   atomic.Uint64
	misses atomic.Uint64
}

const (
	numPartitions = 64
	epochShift    = 40  // the low bits of a generation count batches, and the high bits are the epoch
	entryOverhead = 112 // bytes of map slot, key and entry
)

// partition approximates an LRU cache with two maps, young and old. A hit in the old map moves the entry to
// the young map. When the young map reaches half of the partition's memory budget, it replaces the old map.
type partition struct {
	mu         sync.RWMutex
	young, old map[Key]cacheEntry
	size       int // bytes in young
	limit      int // maximum size
}

// Key identifies a page. It is packed into three words because they hash faster than a padded
// struct.
type Key struct {
	id, kind, page uint64
}

type cacheEntry struct {
	page       *edgelist.Page // nil if the page is known not to exist
	generation uint64
}

// New returns a cache that holds about the given number of bytes.
func New(bytes int) *Cache {
	c := &Cache{}
	for i := range c.parts {
		p := &c.parts[i]
		p.limit = max(bytes/numPartitions/2, 1)
		p.young, p.old = map[Key]cacheEntry{}, map[Key]cacheEntry{}
	}
	return c
}

// NewEpoch reserves an unused range of generation numbers, called an epoch, and returns its first number.
func (c *Cache) NewEpoch() uint64 { return c.epochs.Add(1) << epochShift }

// SameEpoch reports whether two generations belong to the same epoch.
func SameEpoch(a, b uint64) bool { return a>>epochShift == b>>epochShift }

// MakeKey returns the key of a list page.
func MakeKey(l *graph.ListKey, id edgelist.PageID) Key {
	return Key{
		id:   l.Vertex.ID,
		kind: uint64(l.Vertex.Type)<<32 | uint64(l.Type)<<8 | uint64(l.Dir),
		page: uint64(id.Order)<<32 | uint64(id.Num),
	}
}

func (c *Cache) part(k Key) *partition {
	return &c.parts[graph.Mix64(k.id+k.kind*0x9E3779B97F4A7C15+k.page)%numPartitions]
}

// Get returns a page for a reader whose snapshot has the given generation number. It returns (nil,
// false) on a miss and (nil, true) if the page is known not to exist.
func (c *Cache) Get(k Key, generation uint64) (page *edgelist.Page, known bool) {
	p := c.part(k)
	p.mu.RLock()
	e, ok := p.young[k]
	if !ok {
		if e, ok = p.old[k]; ok {
			p.mu.RUnlock()
			e, ok = p.promote(k)
			p.mu.RLock()
		}
	}
	p.mu.RUnlock()
	if !ok || e.generation > generation || !SameEpoch(e.generation, generation) {
		c.misses.Add(1)
		return nil, false
	}
	c.hits.Add(1)
	return e.page, true
}

func (p *partition) promote(k Key) (cacheEntry, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	e, ok := p.old[k]
	if !ok {
		e, ok = p.young[k]
		return e, ok
	}
	p.put(k, e)
	return e, true
}

// put stores e; p.mu is held.
func (p *partition) put(k Key, e cacheEntry) {
	if previous, ok := p.young[k]; ok {
		p.size -= entrySize(previous)
	}
	delete(p.old, k)
	p.young[k] = e
	p.size += entrySize(e)
	if p.size > p.limit {
		p.old, p.young, p.size = p.young, make(map[Key]cacheEntry, len(p.young)), 0
	}
}

func entrySize(e cacheEntry) int {
	if e.page == nil {
		return entryOverhead
	}
	return entryOverhead + e.page.MemSize()
}

// Fill caches a page that was read from the snapshot with the given generation number. It does
// nothing if the shard has written a newer generation since, because the page may then be stale.
func (c *Cache) Fill(k Key, page *edgelist.Page, generation uint64, latest *atomic.Uint64) {
	p := c.part(k)
	p.mu.Lock()
	defer p.mu.Unlock()
	if latest.Load() != generation {
		return
	}
	p.put(k, cacheEntry{page: page, generation: generation})
}

// Replace caches a page that was written at the given generation. Only the shard's state machine calls it.
func (c *Cache) Replace(k Key, page *edgelist.Page, generation uint64) {
	p := c.part(k)
	p.mu.Lock()
	p.put(k, cacheEntry{page: page, generation: generation})
	p.mu.Unlock()
}

// Drop evicts a page. It is used when a page was changed without being read, so its new content is unknown.
func (c *Cache) Drop(k Key) {
	p := c.part(k)
	p.mu.Lock()
	defer p.mu.Unlock()
	if previous, ok := p.young[k]; ok {
		p.size -= entrySize(previous)
		delete(p.young, k)
	}
	delete(p.old, k)
}

// Contains reports whether the page has a cache entry whose generation is in the same epoch as the
// given one. See SameEpoch.
func (c *Cache) Contains(k Key, generation uint64) bool {
	p := c.part(k)
	p.mu.RLock()
	defer p.mu.RUnlock()
	e, ok := p.young[k]
	if !ok {
		e, ok = p.old[k]
	}
	return ok && SameEpoch(e.generation, generation)
}

func (c *Cache) bytes() (n int) {
	for i := range c.parts {
		p := &c.parts[i]
		p.mu.RLock()
		n += p.size
		for _, e := range p.old {
			n += entrySize(e)
		}
		p.mu.RUnlock()
	}
	return n
}

// CacheStats holds the size and hit counts of a Cache.
type CacheStats struct {
	Bytes        int
	Hits, Misses uint64
}

// Stats returns the size and the hit counts of the cache.
func (c *Cache) Stats() CacheStats {
	return CacheStats{Bytes: c.bytes(), Hits: c.hits.Load(), Misses: c.misses.Load()}
}
