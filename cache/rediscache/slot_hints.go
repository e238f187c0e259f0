package rediscache

import (
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
)

// slotHints remembers the last header read for each slot, so that lookups can build entry keys and
// sometimes skip the header.
type slotHints struct {
	start time.Time
	mu    sync.Mutex
	hints [graph.NumSlots]slotHint
}

type slotHint struct {
	timeline uint64
	gen      generation
	readAt   time.Duration // when the header was read, relative to slotHints.start
	// minEntryPos is the lowest position among the entries last fetched together with the slot header.
	// stalePos is the minimum position of the last lookup that missed because it did not fetch the header.
	minEntryPos, stalePos uint64
}

// maxHeaderAge is how long lookups may go without rereading a slot header. It bounds the time to
// notice that an operator has invalidated the slot.
const maxHeaderAge = time.Second

// canSkipHeader reports whether a lookup can omit the slot header because the entries' own positions are
// likely to be at least min. That is the case if the slot has not changed since the entries were
// written.
func (k *slotHint) canSkipHeader(min uint64, now time.Duration) bool {
	return k.minEntryPos >= min && k.stalePos != min && now-k.readAt < maxHeaderAge
}

func (k *slotHint) matches(timeline uint64) bool { return k.timeline == timeline && timeline != 0 }

// apply sets gen, genKnown and skipHeader in each group from the hint for its slot.
func (s *slotHints) apply(groups []slotGroup) {
	now := time.Since(s.start)
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range groups {
		g := &groups[i]
		k := &s.hints[g.id.slot]
		g.gen, g.genKnown = k.gen, k.matches(g.id.timeline)
		g.skipHeader = g.genKnown && k.canSkipHeader(g.min, now)
	}
}

// update refreshes the hints for the groups' slots after the groups were fetched from Redis.
func (s *slotHints) update(groups []slotGroup) {
	now := time.Since(s.start)
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range groups {
		g := &groups[i]
		k := &s.hints[g.id.slot]
		switch {
		case g.needsHeader:
			k.stalePos = g.min
		case g.headerRead:
			*k = slotHint{g.id.timeline, g.gen, now, g.minEntryPos, k.stalePos}
		}
	}
}

func (s *slotHints) reset(slot graph.Slot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hints[slot] = slotHint{}
}
