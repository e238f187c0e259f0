package edgelist

import "math"

// gap is the position immediately before or after a key. The key need not exist.
type gap struct {
	key   Key
	after bool
}

// compare returns -1, 0 or 1 if g is before, equal to or after h.
func (g gap) compare(o Order, h gap) int {
	if c := o.compare(g.key, h.key); c != 0 || g.after == h.after {
		return c
	}
	if g.after {
		return 1
	}
	return -1
}

// at returns a cursor positioned at g.
func (p *Page) at(g gap) cursor {
	if g.after {
		return p.after(g.key)
	}
	return p.before(g.key)
}

// edgesBefore returns the number of edges in the subtrees before c, which must be in a branch page.
func (c *cursor) edgesBefore() uint64 {
	n, _ := c.p.sumTo(0, c.baseIdx, math.MaxUint64)
	for i := range c.p.deltas[:c.deltaIdx] {
		d := &c.p.deltas[i]
		if d.has(flagInBase) {
			n -= c.p.block.at(colCount, d.baseIdx())
		}
		if !d.has(flagDrop) {
			n += d.count
		}
	}
	return n
}

// sumTo sums the count column of rows [i, j), stopping before the sum would reach limit. It returns
// the sum and the index of the first row that it did not include.
func (b *block) sumTo(i, j int, limit uint64) (sum uint64, stop int) {
	col := b.cols[colCount]
	for ; i < j; i++ {
		next := sum + b.read(&col, i)
		if next >= limit {
			break
		}
		sum = next
	}
	return sum, i
}

// rank returns the number of edges before g in order o, excluding the tail. For a single-page list, o must be ByID.
func (l *List) rank(o Order, g gap) (uint64, error) {
	if l.head.tree == nil {
		c := l.head.at(g)
		return uint64(c.rank()), nil
	}

	root := l.head.tree.roots[o]
	p, err := l.loadNode(o, root.num, root.height)
	var before uint64
	for level := root.height; level > 0 && err == nil; level-- {
		var r row
		c := p.after(g.key)
		if !c.prev(&r) {
			return 0, corruptf("%s tree: branch page at height %d has no child for id %d, time %d",
				o, level, g.key.ID, g.key.Time)
		}

		before += c.edgesBefore()
		p, err = l.loadNode(o, r.child, level-1)
	}
	if err != nil {
		return 0, err
	}

	c := p.at(g)
	return before + uint64(c.rank()), nil
}

// childAtRank finds the child of branch page p that holds a given edge. rank is the edge's index among all
// edges under p. It returns a cursor before that child and the edge's index within the child's subtree.
func (p *Page) childAtRank(rank uint64) (cursor, uint64) {
	c := p.first()
	for {
		upto := p.n
		if c.deltaIdx < len(p.deltas) {
			upto = p.deltas[c.deltaIdx].baseIdx()
		}
		sum, stop := p.sumTo(c.baseIdx, upto, rank)
		rank -= sum
		c.baseIdx = stop
		if stop < upto || c.deltaIdx == len(p.deltas) {
			return c, rank
		}

		d := &p.deltas[c.deltaIdx]
		if !d.has(flagDrop) {
			if d.count >= rank {
				return c, rank
			}
			rank -= d.count
		}
		c.deltaIdx++
		if d.has(flagInBase) {
			c.baseIdx++
		}
	}
}
