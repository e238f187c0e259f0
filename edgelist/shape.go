package edgelist

// Shape says how a list lies in pages.
type Shape struct {
	Count     uint64
	PropBytes uint64       // of all properties
	Tree      bool         // else it is one packed page
	Trees     [2]TreeStats // by order
}

// Pages is the number of pages, the head included.
func (s *Shape) Pages() int {
	n := 1
	for _, t := range s.Trees {
		n += t.Leaves + t.Branches
	}
	return n
}

// Shape reads the branches of a list, and no leaf: of a hundred pages about one.
func (l *List) Shape() (Shape, error) {
	s := Shape{Count: l.Count(), PropBytes: uint64(l.head.propBytes)}
	t := l.head.tree
	if t == nil {
		return s, nil
	}
	s.Tree, s.PropBytes = true, t.propBytes
	for o, root := range t.roots {
		s.Trees[o].Height = int(root.height)
		if err := l.countPages(Order(o), root, &s.Trees[o]); err != nil {
			return s, err
		}
	}
	return s, nil
}

// countPages counts the pages of a subtree.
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
