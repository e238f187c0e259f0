package edgelist

import (
	"cmp"
	"slices"
)

// Finder looks up many edges of one list by neighbor ID. It caches the path to the last leaf that it read,
// so lookups in ascending ID order cost about as much as merging two sorted lists. Lookups in any
// other order are also correct.
type Finder struct {
	list *List
	leaf *Page
	// The cached leaf page covers neighbor IDs in [lower, upper). upper is valid only if hasUpper is set.
	lower, upper uint64
	hasUpper     bool
	// branches starts with the parent of the leaf. With the default options, three levels hold a billion edges.
	branches [3]struct {
		page *Page
		num  uint32
	}
}

// Finder returns a Finder for l.
func (l *List) Finder() Finder { return Finder{list: l} }

// Time returns the time of the edge to neighbor and whether the edge exists.
func (f *Finder) Time(neighbor uint64) (int64, bool, error) {
	r, ok, err := f.find(neighbor)
	return r.time, ok, err
}

func (f *Finder) find(neighbor uint64) (row, bool, error) {
	page := f.list.head
	if !f.list.belongsInHead(neighbor) {
		pastLeaf := f.hasUpper && neighbor >= f.upper
		if f.leaf == nil || neighbor < f.lower || pastLeaf {
			if err := f.descend(neighbor); err != nil {
				return row{}, false, err
			}
		}
		page = f.leaf
	}

	r, ok := page.get(page.find(Key{ID: neighbor}))
	return r, ok, nil
}

// NeedsFetch reports whether the edges that l's iterators return may lack their properties. That is only so for the
// result of WithLabel, because the label index does not store them.
func (l *List) NeedsFetch() bool { return l.parent != nil && l.parent.propBytes() > 0 }

// MeanPropBytes returns the mean size of the edges' properties. For the result of WithLabel, it returns that of the
// whole list.
func (l *List) MeanPropBytes() int {
	whole := cmp.Or(l.parent, l)
	return int(whole.propBytes() / max(whole.Count(), 1))
}

// FetchProps sets the properties of edges that an iterator of l has returned. It reads each page only once. It
// reorders edges. The caller must not modify the properties.
func (l *List) FetchProps(edges []*Edge) error {
	slices.SortFunc(edges, func(a, b *Edge) int { return cmp.Compare(a.Neighbor, b.Neighbor) })

	finder := cmp.Or(l.parent, l).Finder()
	for _, e := range edges {
		r, ok, err := finder.find(e.Neighbor)
		if err != nil {
			return err
		}
		if !ok || r.time != e.Time {
			return errMissingByID(e.Neighbor, e.Time)
		}
		e.Props = r.props
	}
	return nil
}

// descend loads the leaf whose key range contains neighbor.
func (f *Finder) descend(neighbor uint64) error {
	f.leaf = nil
	f.lower = 0
	f.hasUpper = false
	root := f.list.head.tree.roots[ByID]

	num := root.num
	for level := root.height; level > 0; level-- {
		branch, err := f.loadBranch(num, level)
		if err != nil {
			return err
		}

		var r row
		after := branch.after(Key{ID: neighbor})
		if before := after; !before.prev(&r) {
			return corruptf("%s tree: branch page at height %d has no child for id %d", ByID, level, neighbor)
		}
		num = r.child
		f.lower = max(f.lower, r.id)
		if after.next(&r) && (!f.hasUpper || r.id < f.upper) {
			f.upper = r.id
			f.hasUpper = true
		}
	}

	leaf, err := f.list.loadNode(ByID, num, 0)
	if err != nil {
		return err
	}
	f.leaf = leaf
	return nil
}

// loadBranch returns a branch page, which it keeps until it needs another one at that level.
func (f *Finder) loadBranch(num uint32, level uint8) (*Page, error) {
	if int(level) > len(f.branches) {
		return f.list.loadNode(ByID, num, level)
	}

	kept := &f.branches[level-1]
	if kept.page == nil || kept.num != num {
		page, err := f.list.loadNode(ByID, num, level)
		if err != nil {
			return nil, err
		}
		kept.page = page
		kept.num = num
	}
	return kept.page, nil
}
