package store

import (
	"cmp"
	"context"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// SlotActivity tells of each slot how often this node was asked to read something in it,
// and how many changes its replicas have applied, whoever leads them.
func (g *Store) SlotActivity(tell func(slot graph.Slot, reads, writes uint64)) {
	for s := range graph.Slot(graph.NumSlots) {
		reads, writes := g.activity.Slot(s)
		tell(s, reads, writes)
	}
}

// LongestLists returns the n longest lists, the longest first, of those in this node's
// replicas that were read or changed since it started.
func (g *Store) LongestLists(n int) []graph.ListCount {
	var out []graph.ListCount
	for l := range g.activity.LongLists() { // any order: sorted below
		if count, ok := g.lengthHere(l); ok && count > 0 {
			out = append(out, graph.ListCount{List: l, Count: count})
		}
	}
	slices.SortFunc(out, func(a, b graph.ListCount) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.List.Vertex.ID, b.List.Vertex.ID), cmp.Compare(a.List.Type, b.List.Type),
			cmp.Compare(a.List.Dir, b.List.Dir))
	})
	return out[:min(n, len(out))]
}

// lengthHere is the present length of a list in this node's replica, if there is one.
func (g *Store) lengthHere(l graph.ListKey) (uint64, bool) {
	mb := g.members[g.ShardOf(graph.SlotOf(l.Vertex))].Load()
	if mb == nil {
		return 0, false
	}
	v, err := mb.views.Acquire()
	if err != nil {
		return 0, false
	}
	defer v.Release()
	list, err := v.List(l)
	if err != nil {
		return 0, false
	}
	return list.Count(), true
}

// ListShape tells how a list lies in the pages of this node's replica. Replicas may differ.
func (g *Store) ListShape(ctx context.Context, l graph.ListKey) (shape edgelist.Shape, err error) {
	_, err = g.eachList(ctx, graph.ReadOptions{Level: graph.AtLeastAsFresh}, []graph.ListKey{l}, func(_ int, list *edgelist.List) (err error) {
		shape, err = list.Shape()
		return err
	})
	return shape, err
}
