package edgelist

// Shape describes the page structure of a list.
type Shape struct {
	Count      uint64
	PropBytes  uint64       // total size of properties
	Tree       bool         // false if the list is a single packed page
	Trees      [2]TreeStats // indexed by Order
	LabelPages int          // number of pages of the label index
}

// Pages returns the number of pages, including the head.
func (s *Shape) Pages() int {
	n := 1 + s.LabelPages
	for _, t := range s.Trees {
		n += t.Leaves + t.Branches
	}
	return n
}

// Shape returns the page structure of l. It reads only the branches, about 1% of the pages, and
// the label directory.
func (l *List) Shape() (Shape, error) {
	s := Shape{Count: l.Count(), PropBytes: l.propBytes()}
	t := l.head.tree
	if t == nil {
		return s, nil
	}

	s.Tree = true
	for o, root := range t.roots {
		s.Trees[o].Height = int(root.height)
		if err := l.countPages(Order(o), root, &s.Trees[o]); err != nil {
			return s, err
		}
	}

	if !l.hasIndex() {
		return s, nil
	}
	var directory TreeStats
	if err := l.directory().countPages(ByID, t.labels, &directory); err != nil {
		return s, err
	}
	s.LabelPages = directory.Leaves + directory.Branches

	err := l.forEachLabel(func(_ labelEntry, list *List) error {
		shape, err := list.Shape()
		s.LabelPages += shape.Pages() - 1 // The head is in the directory.
		return err
	})
	return s, err
}

func (l *List) countPages(o Order, at root, s *TreeStats) error {
	if at.height == 0 {
		s.Leaves++
		return nil
	}

	p, err := l.loadNode(o, at.num, at.height)
	if err != nil {
		return err
	}
	s.Branches++
	if at.height == 1 {
		s.Leaves += p.live
		return nil
	}

	var r row
	for c := p.first(); c.next(&r); {
		if err := l.countPages(o, root{num: r.child, height: at.height - 1}, s); err != nil {
			return err
		}
	}
	return nil
}
