package edgelist

// reindex updates the label index of a tree for an edge that changes from old to new. The row of an
// absent edge is zero.
func (w *Writer) reindex(old, new row) error {
	before, after := labelsOf(old.props), labelsOf(new.props)
	for label := range before.distinct {
		keep := after.has(label)
		if keep && old.time == new.time {
			continue
		}

		err := w.modifyLabel(label, func() (ok bool, err error) {
			if keep {
				_, ok, err = w.Update(Edge{Neighbor: new.id, Time: new.time})
			} else {
				_, ok, err = w.Delete(old.id)
			}
			return ok, err
		})
		if err != nil {
			return err
		}
	}

	for label := range after.distinct {
		if before.has(label) {
			continue
		}
		err := w.modifyLabel(label, func() (bool, error) { return w.Insert(Edge{Neighbor: new.id, Time: new.time}) })
		if err != nil {
			return err
		}
	}
	return nil
}

// modifyLabel calls modify while w writes the list of label, and then updates the label's directory
// entry. modify reports whether it changed the list.
func (w *Writer) modifyLabel(label []byte, modify func() (bool, error)) error {
	t := w.mutableHead().tree
	e, err := w.findLabel(label)
	if err != nil {
		return err
	}
	list, err := w.labelList(e)
	if err != nil {
		return err
	}

	err = w.within(list, func() error {
		ok, err := modify()
		if err == nil && !ok {
			err = corruptf("the index of label %q does not match the list's edges", label)
		}
		return err
	})
	if err != nil {
		return err
	}

	if list.head.tree != nil {
		list.head.tree.nextPage = t.nextPage
	}
	e.count = list.Count()
	e.head = list.head.canonical()

	directory := w.directory()
	err = w.within(directory, func() error { return w.writeLabelEntry(e) })
	t.labels = directory.head.tree.roots[ByID]
	return err
}

// within calls fn while w writes l, which is the label directory or the list of a label. The head of
// w must be mutable, because it allocates the page numbers.
func (w *Writer) within(l *List, fn func() error) error {
	outer := w.List
	state := w.headState
	deleted := w.deleted
	w.parent = &outer
	w.setHead(l.head)
	err := fn()
	l.head = w.head
	w.List = outer
	w.headState = state
	w.deleted = deleted
	return err
}

// writeLabelEntry stores e in the directory that w writes, or deletes e if it has no edges. An empty
// directory has no pages.
func (w *Writer) writeLabelEntry(e labelEntry) error {
	top := &w.head.tree.roots[ByID]
	r := e.row()
	if top.num == 0 {
		w.rows.reset(kindIDLeaf)
		w.rows.append(&r)
		return w.buildTree(ByID, &w.rows)
	}

	at, err := w.descend(ByID, r.key(ByID))
	if err != nil {
		return err
	}

	leaf := w.path[len(w.path)-1].page
	switch _, exists := leaf.get(at); {
	case e.count > 0 && exists:
		return w.modifyLeaf(ByID, at, 0, func(p *Page) { p.put(at, r) })
	case e.count > 0:
		return w.modifyLeaf(ByID, at, 1, func(p *Page) { p.put(at, r) })
	case top.height > 0 || leaf.live > 1:
		return w.dropFromLeaf(ByID, at, r.key(ByID))
	}

	w.remove(w.pageID(ByID, top.num))
	*top = root{}
	return nil
}

// removeTrees deletes all pages of l except the head, including those of its label index.
func (w *Writer) removeTrees(l *List) error {
	if l.head.tree == nil {
		return nil
	}
	if l.hasIndex() {
		if err := l.forEachLabel(func(_ labelEntry, list *List) error { return w.removeTrees(list) }); err != nil {
			return err
		}
		if err := w.removeSubtree(l.directory(), ByID, l.head.tree.labels); err != nil {
			return err
		}
	}
	for o, root := range l.head.tree.roots {
		if err := w.removeSubtree(l, Order(o), root); err != nil {
			return err
		}
	}
	return nil
}
