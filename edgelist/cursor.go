package edgelist

// cursor iterates over a page's entries by merging the encoded rows (indexed by baseIdx) with the
// changes made since they were encoded (indexed by deltaIdx). Both indexes always mark the same
// point between two entries, so the cursor can change direction at any time.
type cursor struct {
	p                 *Page
	baseIdx, deltaIdx int
}

// first and last return cursors before the first entry and after the last entry.
func (p *Page) first() cursor { return cursor{p: p} }
func (p *Page) last() cursor  { return cursor{p: p, baseIdx: p.n, deltaIdx: len(p.deltas)} }

// before returns a cursor before the first entry with key >= k.
func (p *Page) before(k Key) cursor {
	o := p.kind.order()
	return cursor{p: p, baseIdx: p.lowerBound(o, k), deltaIdx: p.deltaBound(o, k)}
}

// after returns a cursor after the last entry with key <= k.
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

// atRank returns a cursor before the entry at zero-based index r in key order, or at the end of the
// page if there is no such entry.
func (p *Page) atRank(r int) cursor {
	// An entry's position in the page is its index in the encoded rows, adjusted for the rows that
	// p.deltas inserts or deletes before it.
	shift := 0 // rows inserted minus rows deleted by the deltas seen so far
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

// next stores the entry after the cursor in r and advances. It returns false at the end.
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

// prev stores the entry before the cursor in r and moves back. It returns false at the start.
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

// rank returns the number of entries before the cursor, excluding deleted ones.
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

// appendRows appends the current entries of p to t, including the changes in p.deltas.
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
