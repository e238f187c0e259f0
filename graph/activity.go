package graph

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/edgelist"
)

// Activity is what the replicas of a node are busy with, since it started. It is fed where
// reads and changes pass anyway, by a few instructions each.
type Activity struct {
	slots   [NumSlots]slotActivity
	longest longest
	deleted atomic.Uint64 // see Space.DeletedBytes
}

// PaddedCounter shares its cache line with nothing that others read.
type PaddedCounter struct {
	_ [64]byte
	atomic.Uint64
	_ [56]byte
}

type slotActivity struct{ reads, writes atomic.Uint64 }

// longest keeps candidates for the longest lists: those that were long when somebody
// opened them.
type longest struct {
	// floor is the length that a list must have passed to be noted, if it is above leastLong.
	floor atomic.Uint64
	known atomic.Pointer[map[ListKey]uint64] // with their lengths when they were noted; nil: none
	mu    sync.Mutex                         // guards changes
}

const (
	mostLong  = 128 // candidates
	leastLong = 10  // a list of so many edges is not long
)

// note is told the length of each list that is opened.
func (t *longest) note(l ListKey, n uint64) {
	if n <= leastLong || n <= t.floor.Load() {
		return
	}
	if _, ok := t.candidates()[l]; !ok {
		t.add(l, n)
	}
}

// candidates are not to be changed.
func (t *longest) candidates() map[ListKey]uint64 {
	if known := t.known.Load(); known != nil {
		return *known
	}
	return nil
}

// add takes a list in, in the place of the shortest where there are enough.
func (t *longest) add(l ListKey, n uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	known := map[ListKey]uint64{l: n}
	maps.Copy(known, t.candidates())
	if len(known) > mostLong {
		least := l
		for k, n := range known { // any order: of equal ones any may go
			if n < known[least] {
				least = k
			}
		}
		t.floor.Store(known[least])
		delete(known, least)
	}
	t.known.Store(&known)
}

// SlotActivity tells of each slot how often this node was asked to read something in it,
// and how many changes its replicas have applied, whoever leads them.
func (g *Store) SlotActivity(tell func(slot Slot, reads, writes uint64)) {
	for s := range Slot(NumSlots) {
		reads, writes := g.activity.Slot(s)
		tell(s, reads, writes)
	}
}

// LongestLists returns the n longest lists, the longest first, of those in this node's
// replicas that were read or changed since it started.
func (g *Store) LongestLists(n int) []ListCount {
	var out []ListCount
	for l := range g.activity.LongLists() { // any order: sorted below
		if count, ok := g.lengthHere(l); ok && count > 0 {
			out = append(out, ListCount{l, count})
		}
	}
	slices.SortFunc(out, func(a, b ListCount) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.List.Vertex.ID, b.List.Vertex.ID), cmp.Compare(a.List.Type, b.List.Type),
			cmp.Compare(a.List.Dir, b.List.Dir))
	})
	return out[:min(n, len(out))]
}

// lengthHere is the present length of a list in this node's replica, if there is one.
func (g *Store) lengthHere(l ListKey) (uint64, bool) {
	mb := g.members[g.shardOf(SlotOf(l.Vertex))].Load()
	if mb == nil {
		return 0, false
	}
	v, err := mb.views.Acquire()
	if err != nil {
		return 0, false
	}
	defer v.release()
	list, err := v.list(l)
	if err != nil {
		return 0, false
	}
	return list.Count(), true
}

// ListShape tells how a list lies in the pages of this node's replica. Replicas may differ.
func (g *Store) ListShape(ctx context.Context, l ListKey) (shape edgelist.Shape, err error) {
	_, err = g.eachList(ctx, ReadOptions{Level: AtLeastAsFresh}, []ListKey{l}, func(_ int, list *edgelist.List) (err error) {
		shape, err = list.Shape()
		return err
	})
	return shape, err
}

// AddRead counts a read of a slot.
func (a *Activity) AddRead(s Slot) { a.slots[s].reads.Add(1) }

// AddWrite counts a change of a slot.
func (a *Activity) AddWrite(s Slot) { a.slots[s].writes.Add(1) }

// Slot returns the numbers of reads and changes of a slot.
func (a *Activity) Slot(s Slot) (reads, writes uint64) {
	return a.slots[s].reads.Load(), a.slots[s].writes.Load()
}

// ListWritten records the new length of a list and the number of bytes that were deleted from it.
func (a *Activity) ListWritten(l ListKey, length, deletedBytes uint64) {
	a.longest.note(l, length)
	if deletedBytes > 0 {
		a.deleted.Add(deletedBytes)
	}
}

// DeletedBytes returns the sum of the deleted bytes that ListWritten has recorded.
func (a *Activity) DeletedBytes() uint64 { return a.deleted.Load() }

// LongLists returns the candidates for the longest lists. The caller must not modify the map.
func (a *Activity) LongLists() map[ListKey]uint64 { return a.longest.candidates() }
