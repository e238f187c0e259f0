package edgelist

import (
	"bytes"
	"slices"
)

// treeInsert adds r to the list's by-ID and by-time B+ trees, unless the list already has an edge to r.id.
func (w *Writer) treeInsert(r row) (bool, error) {
	inserted, err := w.idInsert(r)
	if err != nil {
		return false, err
	}
	if !inserted {
		return false, nil
	}

	if err := w.timeInsert(r); err != nil {
		return false, err
	}

	t := w.mutableHead().tree
	t.count++
	t.countProps(nil, r.props)
	return true, w.reindex(row{}, r)
}

func (w *Writer) idInsert(r row) (bool, error) {
	at, err := w.descend(ByID, Key{ID: r.id})
	if err != nil {
		return false, err
	}
	if _, ok := w.path[len(w.path)-1].page.get(at); ok {
		return false, nil
	}
	return true, w.modifyLeaf(ByID, at, 1, func(p *Page) { p.put(at, r) })
}

func (w *Writer) timeInsert(r row) error {
	at, err := w.descend(ByTime, r.key(ByTime))
	if err != nil {
		return err
	}
	if at.inBase || at.inDelta {
		if _, ok := w.path[len(w.path)-1].page.get(at); ok {
			return errMissingByID(r.id, r.time)
		}
	}
	return w.modifyLeaf(ByTime, at, 1, func(p *Page) { p.put(at, r) })
}

// treeDelete removes the edge to neighbor from the list's by-ID and by-time B+ trees.
func (w *Writer) treeDelete(neighbor uint64) (row, bool, error) {
	k := Key{ID: neighbor}
	at, err := w.descend(ByID, k)
	if err != nil {
		return row{}, false, err
	}
	old, ok := w.path[len(w.path)-1].page.get(at)
	if !ok {
		return row{}, false, nil
	}

	if err := w.dropFromLeaf(ByID, at, k); err != nil {
		return row{}, false, err
	}
	if err := w.timeDelete(old); err != nil {
		return row{}, false, err
	}

	t := w.mutableHead().tree
	t.count--
	t.countProps(old.props, nil)
	if err := w.reindex(old, row{}); err != nil {
		return row{}, false, err
	}

	return old, true, w.demote()
}

func (w *Writer) timeDelete(r row) error {
	at, err := w.locateByTime(r)
	if err != nil {
		return err
	}
	return w.dropFromLeaf(ByTime, at, r.key(ByTime))
}

// locateByTime sets w.path to the by-time leaf of an existing edge, and returns the edge's location in it.
func (w *Writer) locateByTime(r row) (location, error) {
	at, err := w.descend(ByTime, r.key(ByTime))
	if err != nil {
		return location{}, err
	}
	if _, ok := w.path[len(w.path)-1].page.get(at); !ok {
		return location{}, errMissingByTime(r.id, r.time)
	}
	return at, nil
}

func errMissingByTime(neighbor uint64, time int64) error {
	return corruptf("edge to neighbor %d at time %d is missing from the by-time tree", neighbor, time)
}

// dropFromLeaf removes k from the leaf at the end of w.path. If k is also a separator, the next key
// takes its place, so that no page keeps the neighbor or the time of a deleted edge.
func (w *Writer) dropFromLeaf(o Order, at location, k Key) error {
	isSeparator := func(depth int) bool {
		return depth > 0 && o.compare(w.path[depth].sep, k) == 0 && o.compare(k, minKey()) != 0
	}

	wasSeparator := isSeparator(len(w.path) - 1)
	if err := w.modifyLeaf(o, at, -1, func(p *Page) { p.drop(at, k) }); err != nil {
		return err
	}
	if !wasSeparator {
		return nil
	}

	if _, err := w.descend(o, k); err != nil { // Rebalancing may have changed the path.
		return err
	}
	leaf := len(w.path) - 1
	var next row
	if c := w.path[leaf].page.first(); !c.next(&next) {
		return corruptf("%s tree: leaf page %d is empty", o, w.path[leaf].num)
	}
	sep := next.key(o)

	for depth := leaf; isSeparator(depth); depth-- {
		parent := w.mutablePathPage(o, depth-1)
		at := parent.find(k)
		r, ok := parent.get(at)
		if !ok {
			return corruptf("%s tree: branch page %d has no entry for its child page %d",
				o, w.path[depth-1].num, w.path[depth].num)
		}

		parent.drop(at, k)
		r.id = sep.ID
		r.time = sep.Time
		parent.put(parent.find(sep), r)
	}
	return nil
}

// treeUpdate replaces the time and properties of the edge to n.id.
func (w *Writer) treeUpdate(n row) (row, bool, error) {
	at, err := w.descend(ByID, Key{ID: n.id})
	if err != nil {
		return row{}, false, err
	}
	old, ok := w.path[len(w.path)-1].page.get(at)
	if !ok {
		return old, false, nil
	}
	if old.time == n.time && bytes.Equal(old.props, n.props) {
		return old, true, nil
	}
	if err := w.modifyLeaf(ByID, at, 0, func(p *Page) { p.put(at, n) }); err != nil {
		return row{}, false, err
	}
	if err := w.timeUpdate(old, n); err != nil {
		return row{}, false, err
	}

	w.mutableHead().tree.countProps(old.props, n.props)
	if err := w.reindex(old, n); err != nil {
		return row{}, false, err
	}
	return old, true, nil
}

// timeUpdate replaces an edge in the by-time tree.
func (w *Writer) timeUpdate(old, n row) error {
	if old.time != n.time {
		if err := w.timeDelete(old); err != nil {
			return err
		}
		return w.timeInsert(n)
	}

	at, err := w.locateByTime(old)
	if err != nil {
		return err
	}
	return w.modifyLeaf(ByTime, at, 0, func(p *Page) { p.put(at, n) })
}

// countProps updates the property totals when an edge's properties change from old to new.
func (t *treeHead) countProps(old, new []byte) {
	if len(old) > 0 {
		t.withProps--
		t.propBytes -= uint64(len(old))
	}
	if len(new) > 0 {
		t.withProps++
		t.propBytes += uint64(len(new))
	}
}

// promote converts a list that has outgrown its single page into by-id and by-time B+ trees, and
// indexes its labels.
func (w *Writer) promote() error {
	head := w.head
	var rows table
	rows.reset(kindIDLeaf)
	head.appendRows(&rows)
	t := &treeHead{count: uint64(rows.n), nextPage: 1}
	for _, b := range rows.props {
		t.countProps(nil, b)
	}
	w.setHead(&Page{kind: kindTree, version: head.version, tree: t})
	if err := w.buildTree(ByID, &rows); err != nil {
		return err
	}

	byTime := make([]row, rows.n)
	for i := range byTime {
		byTime[i] = rows.at(i)
	}
	slices.SortFunc(byTime, compareByTime)
	rows.reset(kindTimeLeaf)
	for i := range byTime {
		rows.append(&byTime[i])
	}

	err := w.buildTree(ByTime, &rows)
	var r row
	for c := head.first(); err == nil && t.withProps > 0 && c.next(&r); {
		err = w.reindex(row{}, r)
	}
	return err
}

func compareByTime(a, b row) int { return ByTime.compare(a.key(ByTime), b.key(ByTime)) }

// buildTree builds the B+ tree for sort order o. rows must already be sorted in that order.
func (w *Writer) buildTree(o Order, rows *table) error {
	w.head.tree.roots[o] = root{}
	parts := w.partition(rows, splitEven)
	children, err := w.writePages(o, minKey(), nil, parts)
	if err != nil {
		return err
	}
	return w.buildBranches(o, children)
}

// buildBranches adds levels of branch pages to a B+ tree until it has a single root. top must list
// the pages of the tree's current highest level.
func (w *Writer) buildBranches(o Order, top []row) error {
	r := &w.head.tree.roots[o]
	for len(top) > 1 {
		w.rows.reset(nodeKind(o, r.height+1))
		for i := range top {
			w.rows.append(&top[i])
		}
		parts := w.partition(&w.rows, splitEven)
		above, err := w.writePages(o, minKey(), nil, parts)
		if err != nil {
			return err
		}
		r.height++
		top = above
	}
	r.num = top[0].child
	return nil
}

// demote replaces the list's B+ trees with a single page if its edges fit in half a page.
func (w *Writer) demote() error {
	count := w.Count()
	if !w.IsTree() || count > uint64(w.maxEdges(kindPacked)/2) {
		return nil
	}
	size := uint64(sizeBound(kindPacked, int(count), 0)) + count*propsRowBytes + w.propBytes()
	if size > uint64(w.opt.MaxPageBytes/2) {
		return nil
	}

	rows := &w.rows
	rows.reset(kindPacked)
	it := w.Iter(Query{})
	for it.Next() && uint64(rows.n) <= count {
		e := it.Edge()
		rows.append(&row{id: e.Neighbor, time: e.Time, props: e.Props})
	}
	if it.Err() != nil {
		return it.Err()
	}
	if found := rows.n + len(it.superseded); uint64(found) != count {
		return corruptf("the by-id tree and the tail have %d edges, but the head records %d", found, count)
	}

	w.duplicates = append(w.duplicates, it.superseded...)
	if err := w.removeTrees(&w.List); err != nil {
		return err
	}

	head, err := w.encode(w.head.version, rows, nil)
	if err != nil {
		return err
	}
	w.setHead(head)
	return nil
}

func (w *Writer) removeSubtree(l *List, o Order, at root) error {
	if at.height > 0 {
		p, err := l.loadNode(o, at.num, at.height)
		if err != nil {
			return err
		}
		var r row
		for c := p.first(); c.next(&r); {
			if err := w.removeSubtree(l, o, root{num: r.child, height: at.height - 1}); err != nil {
				return err
			}
		}
	}

	id := l.pageID(o, at.num)
	if s := w.pages[id.pack()]; s != nil && s.removed {
		return corruptf("page %s is used twice in the list's B+ trees", id)
	}
	w.remove(id)
	return nil
}
