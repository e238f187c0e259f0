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

// timeHeap yields the keys of a single-page list in time order. Most queries read only a few edges,
// so a heap is cheaper than a full sort.
type timeHeap struct {
	keys []Key
	desc bool
}

// timeOrder returns a heap of the keys of p that are between lo and hi in time order.
func (p *Page) timeOrder(lo, hi gap, desc bool) timeHeap {
	keys := slices.DeleteFunc(p.timeKeys(), func(k Key) bool {
		return precedesGap(k, lo) || !precedesGap(k, hi)
	})
	h := timeHeap{keys: keys, desc: desc}
	for i := len(h.keys)/2 - 1; i >= 0; i-- {
		h.down(i)
	}
	return h
}

// timeKeys returns the time and neighbor of each edge of a head page, in no particular order.
func (p *Page) timeKeys() []Key {
	keys := make([]Key, 0, p.live)
	i := 0
	for j := range p.deltas {
		d := &p.deltas[j]
		if !d.has(flagDrop) {
			keys = append(keys, Key{Time: d.time, ID: d.id})
		}
		if d.has(flagInBase) {
			for ; i < d.baseIdx(); i++ {
				keys = append(keys, p.keyAt(ByTime, i))
			}
			i++
		}
	}

	for ; i < p.n; i++ {
		keys = append(keys, p.keyAt(ByTime, i))
	}
	return keys
}

func (h *timeHeap) less(i, j int) bool {
	if h.desc {
		i, j = j, i
	}
	return timeLess(h.keys[i], h.keys[j])
}

func timeLess(a, b Key) bool {
	if a.Time != b.Time {
		return a.Time < b.Time
	}
	return a.ID < b.ID
}

// precedesGap reports whether k comes before g in time order.
func precedesGap(k Key, g gap) bool {
	if k == g.key {
		return g.after
	}
	return timeLess(k, g.key)
}

func (h *timeHeap) down(i int) {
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

// pop removes and returns the next key.
func (h *timeHeap) pop() (Key, bool) {
	if len(h.keys) == 0 {
		return Key{}, false
	}
	k := h.keys[0]
	last := len(h.keys) - 1
	h.keys[0] = h.keys[last]
	h.keys = h.keys[:last]
	h.down(0)
	return k, true
}

// edgeOf returns the edge of a head page that has the given time and neighbor.
func (p *Page) edgeOf(k Key) Edge {
	e := Edge{Neighbor: k.ID, Time: k.Time}
	if p.propBytes > 0 {
		r, _ := p.get(p.find(k))
		e.Props = r.props
	}
	return e
}
