package pagecache

import (
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// Cache holds decoded pages of all shards of a node, bounded by bytes.
//
// Each shard numbers its cuts. An entry knows the cut that wrote it, or under which
// it was read, and is good for every view at or after that one: a page that
// changes is replaced, in the cache, before the view that shows the change is
// published (RULES D1). A reader of an older view passes it by.
//
// A shard whose state is replaced, or that comes to the node anew, begins another epoch:
// its cuts are numbered from there, and entries of other epochs are not known to it. So
// a replica that comes or goes leaves what is cached of the others.
type Cache struct {
	parts  [numPartitions]partition
	epochs atomic.Uint64
	hits   atomic.Uint64
	misses atomic.Uint64
}

const (
	numPartitions = 64
	epochShift    = 40  // of a cut's number that count cuts: years of them
	entryOverhead = 112 // bytes of map slot, key and entry
)

// partition holds two generations. A hit in the old one moves the entry to the
// young one; when the young one is half the budget it becomes the old one, and
// what was not asked for since then is gone.
type partition struct {
	mu         sync.RWMutex
	young, old map[Key]cacheEntry
	size       int // of young
	limit      int // of young
}

// Key is a page's name in three words, which hash faster than the struct.
type Key struct {
	id, kind, page uint64
}

type cacheEntry struct {
	page       *edgelist.Page // nil: the page is absent
	generation uint64
}

func New(bytes int) *Cache {
	c := &Cache{}
	for i := range c.parts {
		p := &c.parts[i]
		p.limit = max(bytes/numPartitions/2, 1)
		p.young, p.old = map[Key]cacheEntry{}, map[Key]cacheEntry{}
	}
	return c
}

// NewEpoch returns the number of a first cut, above all of before.
func (c *Cache) NewEpoch() uint64 { return c.epochs.Add(1) << epochShift }

func SameEpoch(a, b uint64) bool { return a>>epochShift == b>>epochShift }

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

// Get returns the page as of the view of cut. known is false where the cache
// cannot say.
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

// Fill stores a page that was read under cut, unless a later cut has begun: the
// page may be out of date then. begun is the number of the shard's last cut.
func (c *Cache) Fill(k Key, page *edgelist.Page, generation uint64, latest *atomic.Uint64) {
	p := c.part(k)
	p.mu.Lock()
	defer p.mu.Unlock()
	if latest.Load() != generation {
		return
	}
	p.put(k, cacheEntry{page: page, generation: generation})
}

// Replace stores what cut wrote. Only the shard's writer calls it.
func (c *Cache) Replace(k Key, page *edgelist.Page, generation uint64) {
	p := c.part(k)
	p.mu.Lock()
	p.put(k, cacheEntry{page: page, generation: generation})
	p.mu.Unlock()
}

// Drop forgets a page that was written without being read.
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

// Contains reports whether the cache knows the page, for a view of cut or a later one.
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

// bytes is what the cache holds now.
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

// CacheStats are figures of the cache of decoded pages.
type CacheStats struct {
	Bytes        int
	Hits, Misses uint64
}

// Stats returns the size and the hit counts of the cache.
func (c *Cache) Stats() CacheStats {
	return CacheStats{Bytes: c.bytes(), Hits: c.hits.Load(), Misses: c.misses.Load()}
}
