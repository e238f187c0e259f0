package store

import (
	"cmp"
	"slices"

	"github.com/lianadb/liana/graph"
)

// A slotVisit holds the slot of one item of a batch, and the position of that item in the batch.
type slotVisit struct {
	slot  graph.Slot
	index int
}

// inSlotOrder returns the items in the order of their slots. That is nearly the order of their rows, which makes a
// pointread.Reader cheapest.
func inSlotOrder[T any](items []T, slotOf func(T) graph.Slot) []slotVisit {
	visits := make([]slotVisit, len(items))
	for i, item := range items {
		visits[i] = slotVisit{slotOf(item), i}
	}
	slices.SortFunc(visits, func(a, b slotVisit) int { return cmp.Compare(a.slot, b.slot) })
	return visits
}
