package cache

import "github.com/lianadb/liana/graph"

// Observe records in t that slot was read at the given change log position. If t has no timeline
// yet, t.Timeline is set to at.Timeline. If the two timelines differ, a backup was restored between
// the token and the read, and t is left unchanged.
func Observe(t *graph.Token, slot graph.Slot, at Position) {
	if t.Timeline == 0 {
		t.Timeline = at.Timeline
	}
	if t.Timeline == at.Timeline {
		t.Observe(slot, at.Number)
	}
}

// tokenMinPosition returns the minimum change log position that t requires for slot. cacheable is
// false if t requires an inverse edge that another shard may not have delivered to slot yet. Only a
// read from storage can wait for that delivery.
func tokenMinPosition(t *graph.Token, slot graph.Slot) (number uint64, cacheable bool) {
	for i := range t.Pending {
		if t.Pending[i].Dst == slot {
			return 0, false
		}
	}
	return t.Position(slot), true
}
