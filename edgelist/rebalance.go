package edgelist

import "math"

// pathStep is one page on the way from a root to a leaf.
type pathStep struct {
	num   uint32
	page  *Page
	sep   Key  // of the page's entry in the branch above
	first bool // the page is the first of its level
	last  bool // the page is the last of its level
}

// splitBias says where a page that must be split is cut. Lists mostly grow at one end,
// by time or by ids that ascend: there the full side is left nearly full, as
// nothing will be added to it.
type splitBias uint8

const (
	splitEven      splitBias = iota
	splitNearEnd             // grows at its end: the left part keeps nine tenths
	splitNearStart           // grows at its start
)

// descend fills w.path with the pages from the root of order o to the leaf of k
// and returns k's place there.
func (w *Writer) descend(o Order, k Key) (location, error) {
	root := w.head.tree.roots[o]
	p, err := w.loadNode(o, root.num, root.height)
	w.path = append(w.path[:0], pathStep{num: root.num, page: p, first: true, last: true})
	for level := root.height; level > 0 && err == nil; level-- {
		parent := w.path[len(w.path)-1]
		var r row
		c := p.after(k)
		last := c.baseIdx == p.n && c.deltaIdx == len(p.deltas)
		if !c.prev(&r) {
			return location{}, corruptf("%s branch at height %d has no child for id %d, time %d", o, level, k.ID, k.Time)
		}
		p, err = w.loadNode(o, r.child, level-1)
		w.path = append(w.path, pathStep{
			num: r.child, page: p, sep: r.key(o),
			first: parent.first && c.baseIdx == 0 && c.deltaIdx == 0,
			last:  parent.last && last,
		})
	}
	if err != nil {
		return location{}, err
	}
	return p.find(k), nil
}

// modifyLeaf applies do, which adds d entries at a place, to the leaf at the end of
// w.path, and brings counts, fills and heights above it in order.
func (w *Writer) modifyLeaf(o Order, at location, added int, modify func(p *Page)) error {
	depth := len(w.path) - 1
	leaf := w.mutablePathPage(o, depth)
	bias := splitEven
	switch s := &w.path[depth]; {
	case s.last && at.baseIdx == leaf.n && at.deltaIdx == len(leaf.deltas):
		bias = splitNearEnd
	case s.first && at.baseIdx == 0 && at.deltaIdx == 0:
		bias = splitNearStart
	}
	propBytes := leaf.propBytes
	modify(leaf)
	shrunk := added < 0 || leaf.propBytes < propBytes
	for i := depth; i > 0; i-- {
		if err := w.rebalance(o, i, added, bias, shrunk); err != nil {
			return err
		}
	}
	return w.rebalanceRoot(o, bias)
}

// mutablePathPage makes the page at a depth of w.path changeable.
func (w *Writer) mutablePathPage(o Order, depth int) *Page {
	s := &w.path[depth]
	s.page = w.mutablePage(PageID{Order: o, Num: s.num}, s.page)
	return s.page
}

// rebalance counts a change of d edges below the page at a depth in the branch
// above it, and splits or fills up the page.
func (w *Writer) rebalance(o Order, depth, added int, bias splitBias, shrunk bool) error {
	s := &w.path[depth]
	level := uint8(len(w.path) - 1 - depth)
	switch {
	case w.isOverfull(s.page):
		parts := w.partition(w.loadRows(s.page), bias)
		return w.replaceChildren(o, depth, s.sep, level, []uint32{s.num}, parts)
	case shrunk && w.isUnderfull(s.page):
		return w.mergeWithSibling(o, depth, level)
	case added == 0:
		return nil
	}
	parent := w.mutablePathPage(o, depth-1)
	at := parent.find(s.sep)
	r, ok := parent.get(at)
	if !ok {
		return corruptf("%s branch %d lost its child %d", o, w.path[depth-1].num, s.num)
	}
	r.count += uint64(added)
	parent.put(at, r)
	return nil
}

// rebalanceRoot splits a root that is over its bounds, and drops a root branch
// with one child.
func (w *Writer) rebalanceRoot(o Order, bias splitBias) error {
	s := &w.path[0]
	r := &w.mutableHead().tree.roots[o]
	if w.isOverfull(s.page) {
		parts := w.partition(w.loadRows(s.page), bias)
		top, err := w.writePages(o, r.height, minKey(), []uint32{s.num}, parts)
		if err != nil {
			return err
		}
		return w.buildBranches(o, top)
	}
	for p := s.page; r.height > 0 && p.live == 1; {
		var child row
		c := p.first()
		c.next(&child)
		w.remove(PageID{Order: o, Num: r.num})
		r.num, r.height = child.child, r.height-1
		var err error
		if p, err = w.loadNode(o, r.num, r.height); err != nil {
			return err
		}
	}
	return nil
}

// isUnderfull says that a page is below a quarter of its bounds and should be merged
// with a neighbour.
func (w *Writer) isUnderfull(p *Page) bool {
	if p.kind.isBranch() {
		return p.live < max(2, w.opt.MaxChildren/4)
	}
	return p.live < max(1, w.opt.SplitEntries/4) && p.sizeBound() < w.opt.MaxPageBytes/4
}

// mergeWithSibling merges the page at a depth with a neighbour, or evens the two out when
// they do not fit in three quarters of a page.
func (w *Writer) mergeWithSibling(o Order, depth int, level uint8) error {
	s := &w.path[depth]
	parent := w.mutablePathPage(o, depth-1)
	var left, right row
	c := parent.after(s.sep)
	if !c.prev(&right) {
		return corruptf("%s branch %d lost its child %d", o, w.path[depth-1].num, s.num)
	}
	if !c.prev(&left) {
		left = right
		c = parent.after(s.sep)
		if !c.next(&right) {
			return corruptf("%s branch %d has one child", o, w.path[depth-1].num)
		}
	}
	lp, err := w.loadNode(o, left.child, level)
	if err != nil {
		return err
	}
	rp, err := w.loadNode(o, right.child, level)
	if err != nil {
		return err
	}
	rp.appendRows(w.loadRows(lp))
	sep := right.key(o)
	parent.drop(parent.find(sep), sep)
	parts := []table{w.rows}
	if !w.fits(&w.rows, 3, 4) {
		parts = w.partition(&w.rows, splitEven)
	}
	return w.replaceChildren(o, depth, left.key(o), level, []uint32{left.child, right.child}, parts)
}

// replaceChildren stores parts in place of the pages nos, and as the children of the
// branch above depth. The first part keeps the separator; the branch has no
// entries any more for the other pages.
func (w *Writer) replaceChildren(o Order, depth int, sep Key, level uint8, nums []uint32, parts []table) error {
	children, err := w.writePages(o, level, sep, nums, parts)
	if err != nil {
		return err
	}
	parent := w.mutablePathPage(o, depth-1)
	for _, r := range children {
		parent.put(parent.find(r.key(o)), r)
	}
	return nil
}

// writePages writes parts as pages of a level, to the pages nos first and to new
// ones then, and removes pages left over. It returns the branch entries.
func (w *Writer) writePages(o Order, level uint8, sep Key, nums []uint32, parts []table) ([]row, error) {
	children := make([]row, 0, len(parts))
	for i := range parts {
		part := &parts[i]
		num, err := w.pageNumber(o, nums, i)
		if err != nil {
			return nil, err
		}
		if i > 0 {
			sep = part.keyAt(o, 0)
		}
		if _, err := w.rewrite(PageID{Order: o, Num: num}, part); err != nil {
			return nil, err
		}
		children = append(children, row{id: sep.ID, time: sep.Time, child: num, count: part.edgeCount()})
	}
	for _, num := range nums[min(len(parts), len(nums)):] {
		w.remove(PageID{Order: o, Num: num})
	}
	return children, nil
}

// pageNumber returns nos[i] or a new page number.
func (w *Writer) pageNumber(o Order, nums []uint32, i int) (uint32, error) {
	if i < len(nums) {
		return nums[i], nil
	}
	t := w.mutableHead().tree
	if t.nextPage > math.MaxUint32 {
		return 0, ErrFull
	}
	num := uint32(t.nextPage)
	t.nextPage++
	if id := (PageID{Order: o, Num: num}); w.pages[id.pack()] == nil {
		w.track(id, &pageState{unstored: true})
	}
	return num, nil
}

// fits says whether rows keep to num/den of a page's bounds.
func (w *Writer) fits(rows *table, numerator, denominator int) bool {
	if rows.kind.isBranch() {
		return rows.n*denominator <= w.opt.MaxChildren*numerator
	}
	size := sizeBound(rows.kind, rows.n, rows.propsLen())
	return rows.n*denominator <= w.opt.SplitEntries*numerator && size*denominator <= w.opt.MaxPageBytes*numerator
}

// partition cuts rows into parts that each fit a page: one when they do, two by
// weight when that is enough, else as many as it takes.
func (w *Writer) partition(rows *table, bias splitBias) []table {
	if w.fits(rows, 1, 1) {
		return []table{*rows}
	}
	i := w.splitIndex(rows, bias)
	left, right := rows.slice(0, i), rows.slice(i, rows.n)
	if w.fits(&left, 1, 1) && w.fits(&right, 1, 1) {
		return []table{left, right}
	}
	var parts []table
	from, propBytes := 0, 0
	if rows.kind.isBranch() {
		// Evenly, as no branch may be left with one child.
		for n := (rows.n + w.opt.MaxChildren - 1) / w.opt.MaxChildren; n > 1; n-- {
			size := (rows.n - from) / n
			parts = append(parts, rows.slice(from, from+size))
			from += size
		}
		return append(parts, rows.slice(from, rows.n))
	}
	for i := range rows.n {
		size := rows.propsLenAt(i)
		propBytes += size
		if w.exceedsLimits(rows.kind, i+1-from, propBytes) {
			parts = append(parts, rows.slice(from, i))
			from, propBytes = i, size
		}
	}
	return append(parts, rows.slice(from, rows.n))
}

// splitIndex returns the row at which the bias cuts. A row weighs its share of a
// page's entries and its share of a page's bytes. Neither part of a branch has
// less than two children.
func (w *Writer) splitIndex(rows *table, bias splitBias) int {
	weigh := func(i int) int {
		return w.opt.MaxPageBytes + w.opt.SplitEntries*(leafRowBytes+propsRowBytes+rows.propsLenAt(i))
	}
	total := 0
	for i := range rows.n {
		total += weigh(i)
	}
	goal := total / 2
	switch bias {
	case splitNearEnd:
		goal = total / 10 * 9
	case splitNearStart:
		goal = total / 10
	}
	minRows := 1
	if rows.kind.isBranch() {
		minRows = 2
	}
	at, sum := 0, 0
	for at < rows.n && sum < goal {
		sum += weigh(at)
		at++
	}
	return min(max(at, minRows), rows.n-minRows)
}
