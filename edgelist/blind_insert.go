package edgelist

import (
	"cmp"
	"slices"
)

// AppendInsert appends to dst a merge operand that inserts edges into a list's head page and sets the list's
// version, without reading the list. The list should not already contain any of the edges: one that is in the head
// is overwritten, and one that is in the trees gets a duplicate. The head may grow beyond its limits
// until a Writer next inserts into a packed list or merges a tail.
//
// AppendInsert sorts edges in place. If several have the same neighbor, the last one wins, as it would in
// separate operands.
func (s *Scratch) AppendInsert(dst []byte, version uint64, edges []Edge) ([]byte, error) {
	s.puts.reset(kindPacked)
	s.drops.reset(kindPacked)
	for i := range edges {
		if len(edges[i].Props) > MaxProps {
			return nil, ErrPropsTooLarge
		}
	}
	slices.SortStableFunc(edges, func(a, b Edge) int { return cmp.Compare(a.Neighbor, b.Neighbor) })
	for i, e := range edges {
		if i+1 < len(edges) && edges[i+1].Neighbor == e.Neighbor {
			continue
		}
		s.puts.append(&row{id: e.Neighbor, time: e.Time, props: e.Props})
	}
	return appendOperand(dst, kindPacked, max(1, len(edges)), version, &s.puts, &s.drops), nil
}

// WithInserts returns the head page that results from inserting edges into a list. The
// result has the same content as head after the merge operand from Scratch.AppendInsert is applied.
// head is nil if the list does not exist. WithInserts does not modify it.
func WithInserts(head *Page, version uint64, edges []Edge) (*Page, error) {
	switch {
	case head == nil:
		head = &Page{kind: kindPacked}
	case !head.kind.isHead():
		return nil, corruptf("cannot insert edges directly into a head page of kind %d", head.kind)
	default:
		head = head.clone()
	}
	head.version = version
	for _, e := range edges {
		head.put(head.find(Key{ID: e.Neighbor}), newRow(e))
	}
	return head, nil
}

// IsTree reports whether the list is stored as B+ trees rather than in a single page.
func (l *List) IsTree() bool { return l.head.tree != nil }
