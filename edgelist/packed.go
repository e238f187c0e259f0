package edgelist

import (
	"math"
	"slices"
)

// countWindow implements List.CountWindow for the edges of a head page.
func (p *Page) countWindow(since, until int64) uint64 {
	in := func(t int64) bool { return t >= since && (t < until || until == math.MaxInt64) }
	var n uint64
	for i := range p.n {
		if in(int64(p.block.at(colTime, i))) {
			n++
		}
	}
	for i := range p.deltas {
		d := &p.deltas[i]
		if d.has(flagInBase) && in(int64(p.block.at(colTime, d.baseIdx()))) {
			n--
		}
		if !d.has(flagDrop) && in(d.time) {
			n++
		}
	}
	return n
}

// keyHeap yields the times and neighbors of a head page's edges in the order of a query. Most queries read only
// a few edges, so a heap is cheaper than a full sort.
type keyHeap struct {
	keys  []Key
	order Order
	desc  bool
}

// selectKeys returns a heap of the edges of p that q selects, ignoring q.Skip.
func (p *Page) selectKeys(q *Query) keyHeap {
	h := keyHeap{keys: make([]Key, 0, p.live), order: q.Order, desc: q.Descending}
	// Keys can be added in any order, because the heap is built afterward.
	i := 0
	for j := range p.deltas {
		d := &p.deltas[j]
		if !d.has(flagDrop) {
			h.keys = append(h.keys, Key{Time: d.time, ID: d.id})
		}
		if d.has(flagInBase) {
			for ; i < d.baseIdx(); i++ {
				h.keys = append(h.keys, p.keyAt(ByTime, i))
			}
			i++
		}
	}
	for ; i < p.n; i++ {
		h.keys = append(h.keys, p.keyAt(ByTime, i))
	}
	if q.From != nil || q.windowed() {
		lo, hi := q.bounds()
		h.keys = slices.DeleteFunc(h.keys, func(k Key) bool {
			at := gap{key: k}
			return at.compare(q.Order, lo) < 0 || at.compare(q.Order, hi) >= 0 || !q.contains(k.Time)
		})
	}
	h.init()
	return h
}

func (h *keyHeap) init() {
	for i := len(h.keys)/2 - 1; i >= 0; i-- {
		h.down(i)
	}
}

// precedes reports whether the query returns a before b. The keys must differ.
func (h *keyHeap) precedes(a, b Key) bool {
	if h.order == ByTime && a.Time != b.Time {
		return a.Time < b.Time != h.desc
	}
	return a.ID < b.ID != h.desc
}

func (h *keyHeap) less(i, j int) bool { return h.precedes(h.keys[i], h.keys[j]) }

// countBefore returns the number of keys that precede limit.
func (h *keyHeap) countBefore(limit Key) (n int) {
	for _, k := range h.keys {
		if h.precedes(k, limit) {
			n++
		}
	}
	return n
}

// removeBefore removes the keys that precede limit, and returns their number.
func (h *keyHeap) removeBefore(limit Key) int {
	n := len(h.keys)
	h.keys = slices.DeleteFunc(h.keys, func(k Key) bool { return h.precedes(k, limit) })
	h.init()
	return n - len(h.keys)
}

func (h *keyHeap) down(i int) {
	for {
		child := 2*i + 1
		if child >= len(h.keys) {
			return
		}
		if child+1 < len(h.keys) && h.less(child+1, child) {
			child++
		}
		if !h.less(child, i) {
			return
		}
		h.keys[i], h.keys[child] = h.keys[child], h.keys[i]
		i = child
	}
}

// pop removes and returns the next key. The heap must not be empty.
func (h *keyHeap) pop() Key {
	k := h.keys[0]
	last := len(h.keys) - 1
	h.keys[0] = h.keys[last]
	h.keys = h.keys[:last]
	h.down(0)
	return k
}
