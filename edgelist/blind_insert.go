package edgelist

import (
	"cmp"
	"slices"
)

// AppendInsert appends to dst a merge operand that inserts edges into a list and sets the list's version,
// without reading the list. The caller must ensure that the list is absent or stored in a single page. The
// list must not already contain any of the edges, because they would be overwritten. The page may grow
// beyond Options.SplitEntries; it is not split until a Writer next modifies it.
func AppendInsert(dst []byte, version uint64, edges []Edge) ([]byte, error) {
	var puts, drops table
	puts.reserve(kindPacked, len(edges))
	drops.reset(kindPacked)
	for i := range edges {
		if len(edges[i].Props) > MaxProps {
			return nil, ErrPropsTooLarge
		}
	}
	sorted := slices.Clone(edges)
	slices.SortFunc(sorted, func(a, b Edge) int { return cmp.Compare(a.Peer, b.Peer) })
	for i := range sorted {
		if i > 0 && sorted[i-1].Peer == sorted[i].Peer {
			return nil, corruptf("the edge to vertex %d appears twice in one batch of inserts", sorted[i].Peer)
		}
		puts.append(&row{id: sorted[i].Peer, time: sorted[i].Time, props: sorted[i].Props})
	}
	return appendOperand(dst, kindPacked, max(1, len(edges)), version, &puts, &drops), nil
}

// IsTree reports whether the list is stored as B+ trees rather than in a single page.
func (l *List) IsTree() bool { return l.head.tree != nil }
