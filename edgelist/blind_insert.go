package edgelist

import (
	"cmp"
	"slices"
)

// AppendInsert appends to dst a merge operand that inserts edges into a list and sets the list's version,
// without reading the list. The caller must ensure that the list is absent or stored in a single page. The
// list must not already contain any of the edges, because they would be overwritten. The page may grow
// beyond Options.SplitEntries; it is not split until a Writer next modifies it.
//
// AppendInsert sorts edges in place.
func (s *Scratch) AppendInsert(dst []byte, version uint64, edges []Edge) ([]byte, error) {
	s.puts.reset(kindPacked)
	s.drops.reset(kindPacked)
	for i := range edges {
		if len(edges[i].Props) > MaxProps {
			return nil, ErrPropsTooLarge
		}
	}
	slices.SortFunc(edges, func(a, b Edge) int { return cmp.Compare(a.Neighbor, b.Neighbor) })
	for i, e := range edges {
		if i > 0 && edges[i-1].Neighbor == e.Neighbor {
			return nil, corruptf("the edge to vertex %d appears twice in one batch of inserts", e.Neighbor)
		}
		s.puts.append(&row{id: e.Neighbor, time: e.Time, props: e.Props})
	}
	return appendOperand(dst, kindPacked, max(1, len(edges)), version, &s.puts, &s.drops), nil
}

// WithInserts returns the head page that results from inserting edges into a single-page list. The
// result has the same content as head after the merge operand from Scratch.AppendInsert is applied.
// head is nil if the list does not exist. WithInserts does not modify it.
func WithInserts(head *Page, version uint64, edges []Edge) (*Page, error) {
	switch {
	case head == nil:
		head = &Page{kind: kindPacked}
	case head.kind != kindPacked:
		return nil, corruptf("cannot insert edges directly into a head page of kind %d", head.kind)
	default:
		head = head.clone()
	}
	head.version = version
	for _, e := range edges {
		head.put(head.find(Key{ID: e.Neighbor}), row{id: e.Neighbor, time: e.Time, props: cloneProps(e.Props)})
	}
	return head, nil
}

// IsTree reports whether the list is stored as B+ trees rather than in a single page.
func (l *List) IsTree() bool { return l.head.tree != nil }
