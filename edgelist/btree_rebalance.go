package edgelist

import "math"

// pathStep is one page on the path from a root to a leaf.
type pathStep struct {
	num   uint32
	page  *Page
	sep   Key  // the page's separator key in its parent
	first bool // the page is the first of its level
	last  bool // the page is the last of its level
}

// splitBias selects where an overfull page is split. Most lists grow at one end, so always
// splitting in the middle would leave their pages permanently half empty.
type splitBias uint8

const (
	splitEven      splitBias = iota
	splitNearEnd             // the left page gets 90% of the entries
	splitNearStart           // the left page gets 10% of the entries
)

// descend fills w.path with the pages from the root of tree o to the leaf for k, and returns the
// location of k in that leaf.
func (w *Writer) descend(o Order, k Key) (location, error) {
	if err := w.descendBranches(o, k); err != nil {
		return location{}, err
	}
	leaf := &w.path[len(w.path)-1]
	p, err := w.loadNode(o, leaf.num, 0)
	if err != nil {
		return location{}, err
	}
	leaf.page = p
	return p.find(k), nil
}

// descendBranches is like descend, but does not load the leaf.
func (w *Writer) descendBranches(o Order, k Key) error {
	root := w.head.tree.roots[o]
	w.path = append(w.path[:0], pathStep{num: root.num, first: true, last: true})
	for level := root.height; level > 0; level-- {
		parent := &w.path[len(w.path)-1]
		p, err := w.loadNode(o, parent.num, level)
		if err != nil {
			return err
		}
		parent.page = p

		var r row
		c := p.after(k)
		last := c.baseIdx == p.n && c.deltaIdx == len(p.deltas)
		if !c.prev(&r) {
			return corruptf("%s tree: branch page at height %d has no child for id %d, time %d",
				o, level, k.ID, k.Time)
		}

		w.path = append(w.path, pathStep{
			num:   r.child,
			sep:   r.key(o),
			first: parent.first && c.baseIdx == 0 && c.deltaIdx == 0,
			last:  parent.last && last,
		})
	}
	return nil
}

// modifyLeaf calls modify on the leaf at the end of w.path, then updates counts and rebalances up
// to the root. added is the change in the number of edges.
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

// mutablePathPage returns a modifiable version of the page at w.path[depth].
func (w *Writer) mutablePathPage(o Order, depth int) *Page {
	s := &w.path[depth]
	s.page = w.mutablePage(w.pageID(o, s.num), s.page)
	return s.page
}

// rebalance splits or merges the page at w.path[depth] if necessary, and updates its edge count in
// its parent.
func (w *Writer) rebalance(o Order, depth, added int, bias splitBias, shrunk bool) error {
	s := &w.path[depth]
	switch {
	case w.isOverfull(s.page):
		parts := w.partition(w.loadRows(s.page), bias)
		return w.replaceChildren(o, depth, s.sep, []uint32{s.num}, parts)
	case shrunk && w.isUnderfull(s.page):
		return w.mergeWithSibling(o, depth, uint8(len(w.path)-1-depth))
	case added == 0:
		return nil
	}
	return w.addToCount(o, depth, added)
}

// addToCount updates the edge count of the page at w.path[depth] in its parent.
func (w *Writer) addToCount(o Order, depth, added int) error {
	s := &w.path[depth]
	parent := w.mutablePathPage(o, depth-1)
	at := parent.find(s.sep)
	r, ok := parent.get(at)
	if !ok {
		return corruptf("%s tree: branch page %d has no entry for its child page %d", o, w.path[depth-1].num, s.num)
	}
	r.count += uint64(added)
	parent.put(at, r)
	return nil
}

// rebalanceRoot splits an overfull root, or replaces a root that has one child with that child.
func (w *Writer) rebalanceRoot(o Order, bias splitBias) error {
	s := &w.path[0]
	r := &w.mutableHead().tree.roots[o]
	if w.isOverfull(s.page) {
		parts := w.partition(w.loadRows(s.page), bias)
		top, err := w.writePages(o, minKey(), []uint32{s.num}, parts)
		if err != nil {
			return err
		}
		return w.buildBranches(o, top)
	}

	for p := s.page; r.height > 0 && p.live == 1; {
		var child row
		c := p.first()
		c.next(&child)

		w.remove(w.pageID(o, r.num))
		r.num = child.child
		r.height--

		var err error
		if p, err = w.loadNode(o, r.num, r.height); err != nil {
			return err
		}
	}
	return nil
}

// isUnderfull reports whether p is less than a quarter full.
func (w *Writer) isUnderfull(p *Page) bool {
	if p.kind.isBranch() {
		return p.live < max(2, w.opt.MaxChildren/4)
	}
	return p.live < max(1, w.opt.SplitEntries/4) && p.sizeBound() < w.opt.MaxPageBytes/4
}

// mergeWithSibling merges the page at w.path[depth] with a sibling. If their entries do not fit in
// one page, it redistributes them evenly.
func (w *Writer) mergeWithSibling(o Order, depth int, level uint8) error {
	s := &w.path[depth]
	parent := w.mutablePathPage(o, depth-1)

	var left, right row
	c := parent.after(s.sep)
	if !c.prev(&right) {
		return corruptf("%s tree: branch page %d has no entry for its child page %d", o, w.path[depth-1].num, s.num)
	}
	if !c.prev(&left) {
		left = right
		c = parent.after(s.sep)
		if !c.next(&right) {
			return corruptf("%s tree: branch page %d has only one child", o, w.path[depth-1].num)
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
	parts := w.partition(&w.rows, splitEven)
	return w.replaceChildren(o, depth, left.key(o), []uint32{left.child, right.child}, parts)
}

// replaceChildren replaces the pages whose numbers are in nums with one page per element of parts, and adds
// the new pages to the parent of w.path[depth]. The first new page reuses the separator key sep. The caller
// must already have removed the parent's entries for all replaced pages except the first.
func (w *Writer) replaceChildren(o Order, depth int, sep Key, nums []uint32, parts []table) error {
	children, err := w.writePages(o, sep, nums, parts)
	if err != nil {
		return err
	}
	parent := w.mutablePathPage(o, depth-1)
	for _, r := range children {
		parent.put(parent.find(r.key(o)), r)
	}
	return nil
}

// writePages writes each element of parts as a page and returns the branch entries that point to
// those pages. It reuses the page numbers in nums before allocating new ones, and deletes any page
// in nums that it does not reuse.
func (w *Writer) writePages(o Order, sep Key, nums []uint32, parts []table) ([]row, error) {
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
		if err := w.rewrite(w.pageID(o, num), part); err != nil {
			return nil, err
		}
		children = append(children, row{id: sep.ID, time: sep.Time, child: num, count: part.edgeCount()})
	}

	for _, num := range nums[min(len(parts), len(nums)):] {
		w.remove(w.pageID(o, num))
	}
	return children, nil
}

// pageNumber returns nums[i], or allocates a page number if i is out of range.
func (w *Writer) pageNumber(o Order, nums []uint32, i int) (uint32, error) {
	if i < len(nums) {
		return nums[i], nil
	}
	t := w.mutableHead().tree
	if w.parent != nil {
		t = w.parent.head.tree
	}
	if t.nextPage > math.MaxUint32 {
		return 0, ErrFull
	}
	num := uint32(t.nextPage)
	t.nextPage++
	if id := w.pageID(o, num); w.pages[id.pack()] == nil {
		w.track(id, &pageState{unstored: true})
	}
	return num, nil
}

// fits reports whether rows fit in one page.
func (w *Writer) fits(rows *table) bool { return !w.exceedsLimits(rows.kind, rows.n, rows.propsLen()) }

// partition splits rows into parts that each fit in a page. It first tries one split at the point
// that bias selects, and ignores bias if either part would still be too large.
func (w *Writer) partition(rows *table, bias splitBias) []table {
	if w.fits(rows) {
		return []table{*rows}
	}

	i := w.splitIndex(rows, bias)
	left, right := rows.slice(0, i), rows.slice(i, rows.n)
	if w.fits(&left) && w.fits(&right) {
		return []table{left, right}
	}

	var parts []table
	from := 0
	propBytes := 0
	if rows.kind.isBranch() {
		// Distribute the children evenly, so that the last branch page is not left with fewer than the
		// required two.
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
			from = i
			propBytes = size
		}
	}
	return append(parts, rows.slice(from, rows.n))
}

// splitIndex returns the index at which to split rows. Pages limit both entry count and bytes, so
// it measures each row by how much of both limits the row uses. If a branch page is split, each
// side gets at least two children.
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

	at := 0
	sum := 0
	for at < rows.n && sum < goal {
		sum += weigh(at)
		at++
	}
	return min(max(at, minRows), rows.n-minRows)
}
