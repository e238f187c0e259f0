package pagecache

import (
	"math/rand/v2"
	"slices"
	"sync/atomic"

	"github.com/lianadb/liana/graph"
)

// hitSample is the number of reads that one sampled read stands for. If every hit were counted,
// the cores would compete for the counters.
const hitSample = 64

// Count returns one count for a reader whose snapshot has the given version. The key of a list's length is that of
// its head page.
func (c *Cache) Count(key Key, version Version) (n uint64, known bool) {
	f := c.findField(key.kind)
	t := f.table(key.slot())
	if t == nil {
		return UnknownCount, false
	}

	n = t.count(t.read(key.vertex()), f.index)
	if n == UnknownCount || !t.visible(version) {
		return UnknownCount, false
	}

	if rand.Uint32()%hitSample == 0 {
		c.slots[key.slot()].hits.Add(hitSample)
	}
	return n, true
}

// A CountsReader reads the same counts of many vertices of one type. It is not safe for concurrent use.
type CountsReader struct {
	cache   *Cache
	fields  []field
	counts  []uint64
	sampled bool // the hits count toward Cache.Stats
}

// Reset makes r read no counts from c. It must precede the other methods.
func (r *CountsReader) Reset(c *Cache) {
	r.cache = c
	r.fields = r.fields[:0]
	r.counts = r.counts[:0]
	r.sampled = rand.Uint32()%hitSample == 0
}

// Add appends the count of key to those that r reads. It ignores the vertex ID of key.
func (r *CountsReader) Add(key Key) {
	r.fields = append(r.fields, r.cache.findField(key.kind))
	r.counts = append(r.counts, UnknownCount)
}

// Read returns the counts of a vertex for a reader whose snapshot has the given version. A count that is not
// cached is UnknownCount. The result is valid until the next call.
func (r *CountsReader) Read(x graph.Vertex, slot graph.Slot, version Version) []uint64 {
	var group *countsGroup
	var t *countsTable
	var found vertexRecord
	for i := range r.fields {
		f := &r.fields[i]
		if f.group == nil { // An earlier miss may have added the field.
			*f = r.cache.findField(f.kind)
		}
		if f.group != group {
			group = f.group
			if t = f.table(slot); t != nil {
				found = t.read(x)
			}
		}

		r.counts[i] = UnknownCount
		if t == nil {
			continue
		}
		if n := t.count(found, f.index); n != UnknownCount && t.visible(version) {
			r.counts[i] = n
			if r.sampled {
				r.cache.slots[slot].hits.Add(hitSample)
			}
		}
	}
	return r.counts
}

// PrefetchVertices is the most records that should be passed to Prefetch, so that they stay in the CPU's cache.
const PrefetchVertices = 32

// Prefetch loads the records of some vertices into the CPU's cache. Most records are only in main memory, and Read
// would wait for them one at a time. Prefetch follows each level of pointers in a short loop of its own, so that
// the CPU waits for many loads at once.
func (r *CountsReader) Prefetch(vertexType graph.VertexType, ids []uint64) {
	first := slices.IndexFunc(r.fields, func(f field) bool { return f.group != nil })
	if len(ids) == 1 || first < 0 {
		return
	}
	ids = ids[:min(len(ids), PrefetchVertices)]

	var tables [PrefetchVertices]*countsTable
	var tags [PrefetchVertices]uint64
	for i, id := range ids {
		x := graph.Vertex{Type: vertexType, ID: id}
		tables[i] = r.fields[first].table(graph.SlotOf(x))
		tags[i] = tagOf(x)
	}

	for _, t := range tables[:len(ids)] {
		if t != nil {
			t.version.Load()
		}
	}

	words := make([]*atomic.Uint64, 0, 4*PrefetchVertices)
	for i, t := range tables[:len(ids)] {
		if t == nil {
			continue
		}

		const lineWords = 8 // A search often continues into the next cache line.
		home := t.home(tags[i], int(t.capacity)) * int(t.width)
		words = append(words, &t.words[home], &t.words[min(home+lineWords, len(t.words)-1)])

		// The vertices that are read most have large counts. Their table rarely exceeds two cache lines.
		if n := len(t.large); n > 0 {
			words = append(words, &t.large[0].key, &t.large[n-1].count)
		}
	}
	for _, word := range words {
		word.Load()
	}
}
