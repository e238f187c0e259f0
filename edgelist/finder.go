package edgelist

// Finder looks up many edges of one list by neighbor ID. It caches the last B+ tree leaf that it read,
// so lookups in ascending ID order cost about as much as merging two sorted lists. Lookups in any
// other order are also correct.
type Finder struct {
	list *List
	leaf *Page
	// The cached leaf page covers neighbor IDs in [lower, upper). upper is valid only if hasUpper is set.
	lower, upper uint64
	hasUpper     bool
}

// Finder returns a Finder for l.
func (l *List) Finder() Finder { return Finder{list: l} }

// Time returns the time of the edge to neighbor and whether the edge exists.
func (f *Finder) Time(neighbor uint64) (int64, bool, error) {
	if f.list.belongsInHead(neighbor) {
		head := f.list.head
		r, ok := head.get(head.find(Key{ID: neighbor}))
		return r.time, ok, nil
	}
	pastLeaf := f.hasUpper && neighbor >= f.upper
	if f.leaf == nil || neighbor < f.lower || pastLeaf {
		if err := f.descend(neighbor); err != nil {
			return 0, false, err
		}
	}
	r, ok := f.leaf.get(f.leaf.find(Key{ID: neighbor}))
	return r.time, ok, nil
}

// descend loads the leaf whose key range contains neighbor.
func (f *Finder) descend(neighbor uint64) error {
	f.leaf, f.lower, f.hasUpper = nil, 0, false
	k := Key{ID: neighbor}
	root := f.list.head.tree.roots[ByID]
	p, err := f.list.loadNode(ByID, root.num, root.height)
	for level := root.height; level > 0 && err == nil; level-- {
		var r row
		after := p.after(k)
		c := after
		if !c.prev(&r) {
			return corruptf("%s tree: branch page at height %d has no child for id %d", ByID, level, neighbor)
		}
		child := r.child
		f.lower = max(f.lower, r.id)
		if after.next(&r) && (!f.hasUpper || r.id < f.upper) {
			f.upper, f.hasUpper = r.id, true
		}
		p, err = f.list.loadNode(ByID, child, level-1)
	}
	if err != nil {
		return err
	}
	f.leaf = p
	return nil
}
