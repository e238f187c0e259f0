package view

import (
	"maps"
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/graph"
)

// Activity is what the replicas of a node are busy with, since it started. It is fed where
// reads and changes pass anyway, by a few instructions each.
type Activity struct {
	slots   [graph.NumSlots]slotActivity
	longest longestLists
	deleted atomic.Uint64 // see Space.DeletedBytes
}

// paddedCounter shares its cache line with nothing that others read.
type paddedCounter struct {
	_ [64]byte
	atomic.Uint64
	_ [56]byte
}

type slotActivity struct{ reads, writes atomic.Uint64 }

// longestLists keeps candidates for the longest lists: those that were long when somebody
// opened them.
type longestLists struct {
	// floor is the length that a list must have passed to be noted, if it is above shortListLength.
	floor atomic.Uint64
	known atomic.Pointer[map[graph.ListKey]uint64] // with their lengths when they were noted; nil: none
	mu    sync.Mutex                               // guards changes
}

const (
	maxCandidates   = 128 // candidates
	shortListLength = 10  // a list of so many edges is not long
)

// observe is told the length of each list that is opened.
func (t *longestLists) observe(l graph.ListKey, n uint64) {
	if n <= shortListLength || n <= t.floor.Load() {
		return
	}
	if _, ok := t.candidates()[l]; !ok {
		t.add(l, n)
	}
}

// candidates are not to be changed.
func (t *longestLists) candidates() map[graph.ListKey]uint64 {
	if known := t.known.Load(); known != nil {
		return *known
	}
	return nil
}

// add takes a list in, in the place of the shortest where there are enough.
func (t *longestLists) add(l graph.ListKey, n uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	known := map[graph.ListKey]uint64{l: n}
	maps.Copy(known, t.candidates())
	if len(known) > maxCandidates {
		shortest := l
		for k, n := range known { // any order: of equal ones any may go
			if n < known[shortest] {
				shortest = k
			}
		}
		t.floor.Store(known[shortest])
		delete(known, shortest)
	}
	t.known.Store(&known)
}

// AddRead counts a read of a slot.
func (a *Activity) AddRead(s graph.Slot) { a.slots[s].reads.Add(1) }

// AddWrite counts a change of a slot.
func (a *Activity) AddWrite(s graph.Slot) { a.slots[s].writes.Add(1) }

// Slot returns the numbers of reads and changes of a slot.
func (a *Activity) Slot(s graph.Slot) (reads, writes uint64) {
	return a.slots[s].reads.Load(), a.slots[s].writes.Load()
}

// ListWritten records the new length of a list and the number of bytes that were deleted from it.
func (a *Activity) ListWritten(l graph.ListKey, length, deletedBytes uint64) {
	a.longest.observe(l, length)
	if deletedBytes > 0 {
		a.deleted.Add(deletedBytes)
	}
}

// DeletedBytes returns the sum of the deleted bytes that ListWritten has recorded.
func (a *Activity) DeletedBytes() uint64 { return a.deleted.Load() }

// LongLists returns the candidates for the longest lists. The caller must not modify the map.
func (a *Activity) LongLists() map[graph.ListKey]uint64 { return a.longest.candidates() }
