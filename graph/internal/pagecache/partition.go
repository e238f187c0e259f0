package pagecache

import (
	"sync"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/kv/invariants"
)

// partition approximates an LRU cache with two segments. A hit in the old segment moves the entry
// to the young one. When the young segment reaches half of the partition's memory limit, it
// replaces the old one. All methods require mu to be held.
type partition struct {
	mu           sync.Mutex
	hits, misses uint64
	leaves       uint64 // number of pages that admits has sampled from
	young, old   segment
	encoder      edgelist.Encoder
}

// get returns the entry for k and marks it as recently used. limit is the partition's memory limit.
func (p *partition) get(k Key, hash uint32, markRead bool, limit int) (entry, bool) {
	e, ok := p.young.get(k, hash, markRead)
	if !ok {
		if e, ok = p.old.get(k, hash, markRead); ok {
			p.put(hash, &e, limit)
		}
	}
	return e, ok
}

// peek is like get, but changes nothing.
func (p *partition) peek(k Key, hash uint32) (entry, bool) {
	if e, ok := p.young.get(k, hash, false); ok {
		return e, true
	}
	return p.old.get(k, hash, false)
}

// putPage caches e with the given page. A nil page records that the page does not exist.
func (p *partition) putPage(e entry, hash uint32, page *edgelist.Page, limit int) {
	if invariants.Enabled {
		old, _ := p.peek(e.key, hash)
		AssertForward(old.version, e.version)
	}
	if !p.admits(&e, hash, page) {
		return
	}
	if page != nil {
		if e.encoded = p.encoder.EncodeSmall(page, maxEncoded); e.encoded == nil {
			e.page = page
		}
	}
	p.put(hash, &e, limit)
}

// admits reports whether a page may enter the cache. Each delete from a large list needs a random leaf of
// its by-id tree, which is unlikely to be needed again soon. These leaves would displace the pages that
// every write to such a list needs. Once the partition has filled up, it admits only a sample of them.
func (p *partition) admits(e *entry, hash uint32, page *edgelist.Page) bool {
	const sampleInterval = 16
	if e.wasRead || !page.IsIDLeaf() || p.old.size == 0 {
		return true
	}
	p.leaves++
	_, cached := p.peek(e.key, hash) // An outdated copy must be replaced.
	return cached || p.leaves%sampleInterval == 0
}

func (p *partition) put(hash uint32, e *entry, limit int) {
	p.young.put(hash, e)
	p.old.remove(hash)
	p.trim(limit)
}

// trim evicts the old segment if the partition is too large.
func (p *partition) trim(limit int) {
	if p.young.size > min(limit/2, maxSegmentBytes) || p.young.size+p.old.size > limit {
		p.old, p.young = p.young, segment{}
	}
}
