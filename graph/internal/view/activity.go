package view

import (
	"maps"
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/graph"
)

// Activity counts reads and writes per slot and tracks the longest lists of a node since it
// started. It is cheap enough for hot paths and safe for concurrent use.
type Activity struct {
	slots   [graph.NumSlots]slotActivity
	longest longestLists
	deleted atomic.Uint64 // bytes deleted from lists
}

type slotActivity struct{ reads, writes atomic.Uint64 }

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

// LongLists returns an approximate set of the longest edge lists seen, with their lengths. The
// caller must not modify the map.
func (a *Activity) LongLists() map[graph.ListKey]uint64 { return a.longest.candidates() }

// longestLists estimates which edge lists are the longest. It avoids a scan by observing the
// lengths of lists as they are accessed.
type longestLists struct {
	// floor is the length of the most recently evicted list. Only longer lists are added.
	floor atomic.Uint64
	known atomic.Pointer[map[graph.ListKey]uint64] // copy-on-write; lengths at the time of insertion
	mu    sync.Mutex                               // serializes writers
}

const (
	maxCandidates   = 128
	shortListLength = 10 // lists up to this length are ignored
)

// observe starts tracking list l, which has n edges, if it may be among the longest.
func (t *longestLists) observe(l graph.ListKey, n uint64) {
	if n <= shortListLength || n <= t.floor.Load() {
		return
	}
	if _, ok := t.candidates()[l]; !ok {
		t.add(l, n)
	}
}

// candidates returns the tracked lists and their recorded lengths. The caller must not modify the map.
func (t *longestLists) candidates() map[graph.ListKey]uint64 {
	if known := t.known.Load(); known != nil {
		return *known
	}
	return nil
}

// add starts tracking l. It evicts the shortest tracked list if there are more than maxCandidates.
func (t *longestLists) add(l graph.ListKey, n uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	known := map[graph.ListKey]uint64{l: n}
	maps.Copy(known, t.candidates())
	if len(known) > maxCandidates {
		shortest := l
		for k, n := range known { // any order: ties may be broken either way
			if n < known[shortest] {
				shortest = k
			}
		}
		t.floor.Store(known[shortest])
		delete(known, shortest)
	}
	t.known.Store(&known)
}
