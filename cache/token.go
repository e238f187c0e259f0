package cache

import "github.com/lianadb/liana/graph"

// Observe records in t that slot was read at the given position. A zero token adopts the position's
// timeline. If t and the position have different timelines, a restore from backup separates them,
// and the position is ignored.
func Observe(t *graph.Token, slot graph.Slot, at Position) {
	if t.Timeline == 0 {
		t.Timeline = at.Timeline
	}
	if t.Timeline == at.Timeline {
		t.Observe(slot, at.Number)
	}
}

// tokenMinPosition returns the position that t requires for slot. It returns false if t lists an
// inverse edge that is still on its way to slot, because only storage can wait for it to arrive.
func tokenMinPosition(t *graph.Token, slot graph.Slot) (number uint64, cacheable bool) {
	for i := range t.Pending {
		if t.Pending[i].Dst == slot {
			return 0, false
		}
	}
	return t.Position(slot), true
}
