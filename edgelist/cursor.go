package edgelist

// cursor walks the live entries of a page: its base with its deltas laid over.
// It stands in a gap: all base rows before bi and all deltas before di have
// smaller keys than all from there on, so it can walk either way from anywhere.
type cursor struct {
	p                 *Page
	baseIdx, deltaIdx int
}

// first stands before all entries, last after all.
func (p *Page) first() cursor { return cursor{p: p} }
func (p *Page) last() cursor  { return cursor{p: p, baseIdx: p.n, deltaIdx: len(p.deltas)} }

// before stands before the first entry whose key is >= k.
func (p *Page) before(k Key) cursor {
	o := p.kind.order()
	return cursor{p: p, baseIdx: p.lowerBound(o, k), deltaIdx: p.deltaBound(o, k)}
}

// after stands behind the last entry whose key is <= k.
func (p *Page) after(k Key) cursor {
	c := p.before(k)
	o := p.kind.order()
	if c.baseIdx < p.n && o.compare(p.keyAt(o, c.baseIdx), k) == 0 {
		c.baseIdx++
	}
	if c.deltaIdx < len(p.deltas) && o.compare(p.deltas[c.deltaIdx].key(o), k) == 0 {
		c.deltaIdx++
	}
	return c
}

// atRank stands before the entry with rank r (from 0), behind all when there
// are at most r.
func (p *Page) atRank(r int) cursor {
	// Between two deltas the rank grows with the base row.
	shift := 0 // rank of the next base row less its number
	for i := range p.deltas {
		d := &p.deltas[i]
		pos := d.baseIdx()
		if r < pos+shift {
			return cursor{p: p, baseIdx: r - shift, deltaIdx: i}
		}
		if d.has(flagDrop) {
			if d.has(flagInBase) {
				shift--
			}
			continue
		}
		if r == pos+shift {
			return cursor{p: p, baseIdx: pos, deltaIdx: i}
		}
		if !d.has(flagInBase) {
			shift++
		}
	}
	return cursor{p: p, baseIdx: min(max(r-shift, 0), p.n), deltaIdx: len(p.deltas)}
}

// next stores the entry behind the gap in r and steps over it.
func (c *cursor) next(r *row) bool {
	o := c.p.kind.order()
	for c.deltaIdx < len(c.p.deltas) {
		d := &c.p.deltas[c.deltaIdx]
		if c.baseIdx < c.p.n {
			cmp := o.compare(c.p.keyAt(o, c.baseIdx), d.key(o))
			if cmp < 0 {
				break
			}
			if cmp == 0 {
				c.baseIdx++
			}
		}
		c.deltaIdx++
		if !d.has(flagDrop) {
			*r = c.p.deltaRow(d)
			return true
		}
	}
	if c.baseIdx >= c.p.n {
		return false
	}
	*r = c.p.rowAt(c.baseIdx)
	c.baseIdx++
	return true
}

// prev stores the entry before the gap in r and steps back over it.
func (c *cursor) prev(r *row) bool {
	o := c.p.kind.order()
	for c.deltaIdx > 0 {
		d := &c.p.deltas[c.deltaIdx-1]
		if c.baseIdx > 0 {
			cmp := o.compare(c.p.keyAt(o, c.baseIdx-1), d.key(o))
			if cmp > 0 {
				break
			}
			if cmp == 0 {
				c.baseIdx--
			}
		}
		c.deltaIdx--
		if !d.has(flagDrop) {
			*r = c.p.deltaRow(d)
			return true
		}
	}
	if c.baseIdx == 0 {
		return false
	}
	c.baseIdx--
	*r = c.p.rowAt(c.baseIdx)
	return true
}

// rank is the number of live entries before the gap.
func (c *cursor) rank() int {
	n := c.baseIdx
	for i := range c.p.deltas[:c.deltaIdx] {
		d := &c.p.deltas[i]
		if d.has(flagDrop) && d.has(flagInBase) {
			n--
		} else if !d.has(flagDrop) && !d.has(flagInBase) {
			n++
		}
	}
	return n
}

// appendRows adds all live entries of p to t.
func (p *Page) appendRows(t *table) {
	i := 0
	for j := range p.deltas {
		d := &p.deltas[j]
		t.appendBlock(&p.block, i, d.baseIdx())
		i = d.baseIdx()
		if d.has(flagInBase) {
			i++
		}
		if !d.has(flagDrop) {
			r := p.deltaRow(d)
			t.append(&r)
		}
	}
	t.appendBlock(&p.block, i, p.n)
}
