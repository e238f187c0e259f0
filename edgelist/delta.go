package edgelist

import "slices"

// delta is an insert, update or delete made after a page's rows were encoded. It contains no
// pointers, so slices of deltas are cheap to copy.
type delta struct {
	id    uint64
	time  int64
	count uint64 // edges in the subtree; branches only
	ref   uint32 // child page number in a branch; in a leaf, 1 + index in Page.props or 0
	bits  uint32 // index of the key in the base rows << numDeltaFlags | flags
}

// Flags in delta.bits.
const (
	flagDrop      = 1 << iota // the delta deletes the key
	flagInBase                // the base rows contain the key
	flagStored                // a merge operand with this key was already written to the Sink
	flagUnflushed             // changed since the last Flush
	numDeltaFlags = iota
)

func (d *delta) has(flag uint32) bool { return d.bits&flag != 0 }
func (d *delta) baseIdx() int         { return int(d.bits >> numDeltaFlags) }
func (d *delta) key(o Order) Key      { return o.key(d.time, d.id) }

// deltaRow returns the row that d inserts or updates.
func (p *Page) deltaRow(d *delta) row {
	r := row{id: d.id, time: d.time, count: d.count}
	if p.kind.isBranch() {
		r.child = d.ref
	} else if d.ref > 0 {
		r.props = p.props[d.ref-1]
	}
	return r
}

// deltaBound returns the index of the first delta with key >= k.
func (p *Page) deltaBound(o Order, k Key) int {
	lo, hi := 0, len(p.deltas)
	for lo < hi {
		mid := int(uint(lo+hi) >> 1)
		if o.compare(p.deltas[mid].key(o), k) < 0 {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	return lo
}

// location holds a key's index in a page's encoded rows (baseIdx) and in the page's later changes
// (deltaIdx). If either lacks the key, that index is where the key would be inserted.
type location struct {
	baseIdx, deltaIdx int
	inBase, inDelta   bool
}

func (p *Page) find(k Key) location {
	o := p.kind.order()
	at := location{deltaIdx: p.deltaBound(o, k)}
	if at.deltaIdx < len(p.deltas) && o.compare(p.deltas[at.deltaIdx].key(o), k) == 0 {
		d := &p.deltas[at.deltaIdx]
		at.inDelta, at.inBase, at.baseIdx = true, d.has(flagInBase), d.baseIdx()
		return at
	}
	at.baseIdx = p.lowerBound(o, k)
	at.inBase = at.baseIdx < p.n && o.compare(p.keyAt(o, at.baseIdx), k) == 0
	return at
}

// get returns the entry at a location returned by find, or false if it is absent or deleted.
func (p *Page) get(at location) (row, bool) {
	if at.inDelta {
		d := &p.deltas[at.deltaIdx]
		if d.has(flagDrop) {
			return row{}, false
		}
		return p.deltaRow(d), true
	}
	if !at.inBase {
		return row{}, false
	}
	return p.rowAt(at.baseIdx), true
}

// put inserts or replaces r at a location returned by find. The page retains r.props.
func (p *Page) put(at location, r row) {
	p.forgetSortedTail()
	if old, ok := p.get(at); ok {
		p.propBytes -= len(old.props)
	} else {
		p.live++
	}
	p.propBytes += len(r.props)
	d := p.deltaFor(at, r.key(p.kind.order()))
	d.bits = d.bits&^flagDrop | flagUnflushed
	d.time = r.time
	d.count = r.count
	d.ref = r.child
	if len(r.props) > 0 {
		p.props = append(p.props, r.props)
		d.ref = uint32(len(p.props))
	}
}

// drop deletes the entry with key k, if there is one. The location must be the result of p.find(k).
func (p *Page) drop(at location, k Key) {
	old, ok := p.get(at)
	if !ok {
		return
	}
	p.forgetSortedTail()
	p.live--
	p.propBytes -= len(old.props)
	if at.inDelta && !p.deltas[at.deltaIdx].has(flagInBase|flagStored) {
		p.deltas = slices.Delete(p.deltas, at.deltaIdx, at.deltaIdx+1)
		return
	}
	d := p.deltaFor(at, k)
	d.bits |= flagDrop | flagUnflushed
	d.count = 0
	d.ref = 0
}

// deltaFor returns the delta at a location, creating it if necessary.
func (p *Page) deltaFor(at location, k Key) *delta {
	if !at.inDelta {
		d := delta{id: k.ID, time: k.Time, bits: uint32(at.baseIdx) << numDeltaFlags}
		if at.inBase {
			d.bits |= flagInBase
		}
		p.deltas = slices.Insert(p.deltas, at.deltaIdx, d)
	}
	return &p.deltas[at.deltaIdx]
}

func (p *Page) countUnflushed() int {
	n := 0
	for i := range p.deltas {
		if p.deltas[i].has(flagUnflushed) {
			n++
		}
	}
	return n
}

// markFlushed marks all changes in p.deltas as written to storage. It discards deletions of keys
// that are not in the page's encoded rows. Such a deletion only cancels an insert in an earlier
// merge operand, so it is not needed once it has been written.
func (p *Page) markFlushed() {
	hasNoOp := false
	inUse := 0
	for i := range p.deltas {
		d := &p.deltas[i]
		if d.ref > 0 {
			inUse++
		}
		if d.has(flagUnflushed) {
			d.bits = d.bits&^flagUnflushed | flagStored
			hasNoOp = hasNoOp || d.isNoOp()
		}
	}

	if hasNoOp {
		p.deltas = slices.DeleteFunc(p.deltas, func(d delta) bool { return d.isNoOp() })
	}
	if inUse < len(p.props) { // Some properties were overwritten or deleted.
		p.compactProps(inUse)
	}
}

// compactProps releases overwritten properties. Otherwise a frequently updated edge would keep all
// its old properties in memory until the page is rewritten.
func (p *Page) compactProps(inUse int) {
	props := make([][]byte, 0, inUse)
	for i := range p.deltas {
		if d := &p.deltas[i]; d.ref > 0 {
			props = append(props, p.props[d.ref-1])
			d.ref = uint32(len(props))
		}
	}
	p.props = props
}

func (d *delta) isNoOp() bool { return d.has(flagDrop) && !d.has(flagInBase) }
