package pagecache

import (
	"math/rand/v2"
	"sync/atomic"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// hitSample is the number of columns that one sampled column stands for. If every hit were counted,
// the cores would compete for the counters.
const hitSample = 64

// A Column reads counts whose keys differ only in the vertex ID. It is not safe for concurrent use.
type Column struct {
	cache   *Cache
	key     Key
	kind    *countKind // nil until a count of this kind has been cached
	sampled bool       // the hits count toward Cache.Stats
}

// Column returns the column that contains the count of key.
func (c *Cache) Column(key Key) Column {
	return Column{cache: c, key: key, sampled: rand.Uint32()%hitSample == 0}
}

// Count returns the count of the vertex with the given ID, for a reader whose snapshot has the given version.
func (c *Column) Count(id uint64, version Version) (n uint64, known bool) {
	if c.kind == nil {
		if c.kind = c.cache.findKind(c.key.kind); c.kind == nil {
			return 0, false
		}
	}
	x := graph.Vertex{Type: c.key.vertex().Type, ID: id}
	slot := graph.SlotOf(x)
	t := c.kind.tables[slot].Load()
	if t == nil {
		return 0, false
	}
	n = t.get(x)
	if n == UnknownCount || !t.visible(version) {
		return 0, false
	}
	if c.sampled {
		c.cache.slots[slot].hits.Add(hitSample)
	}
	return n, true
}

// Count returns the length of a list for a reader whose snapshot has the given version. head is
// the key of the list's head page.
func (c *Cache) Count(head Key, version Version) (n uint64, known bool) {
	column := c.Column(head)
	return column.Count(head.id, version)
}

// Touch loads the counts for the first lookups of qs into the CPU's cache, and returns the number of
// those lookups. Most counts are only in main memory, and Count would wait for them one at a time. Touch
// follows each level of pointers in a short loop of its own, so that the CPU waits for many loads at once.
func (c *Cache) Touch(qs []graph.Lookup) int {
	if len(qs) == 1 {
		return 1
	}
	const batch = 80
	qs = qs[:min(len(qs), batch)]
	var refs [batch]*atomic.Pointer[countTable]
	var tables [batch]*countTable
	var tags [batch]uint64
	var kind *countKind
	n := 0
	for i := range qs {
		q := &qs[i]
		key := MakeKey(&q.List, edgelist.PageID{})
		if q.Kind == graph.LookupCounter {
			key = MetricKey(q.List.Vertex, q.Metric)
		} else if q.Kind != graph.LookupCount {
			continue
		}
		if kind == nil || kind.kind != key.kind {
			kind = c.findKind(key.kind)
		}
		if kind != nil {
			refs[n] = &kind.tables[graph.SlotOf(q.List.Vertex)]
			tags[n] = tagOf(q.List.Vertex)
			n++
		}
	}
	for i, ref := range refs[:n] {
		tables[i] = ref.Load()
	}
	for _, t := range tables[:n] {
		if t != nil { // These fields may be in different cache lines.
			t.version.Load()
			t.scanned.Load()
		}
	}
	cells := make([]*atomic.Uint64, 0, 3*batch)
	for i, t := range tables[:n] {
		if t == nil {
			continue
		}
		const probes = 6 // A search often continues into the next cache line.
		home := t.home(tags[i], len(t.cells))
		cells = append(cells, &t.cells[home], &t.cells[min(home+probes, len(t.cells)-1)])
		if len(t.large) > 0 {
			cells = append(cells, &t.large[t.home(tags[i], len(t.large))].key)
		}
	}
	for _, cell := range cells {
		cell.Load()
	}
	return len(qs)
}
