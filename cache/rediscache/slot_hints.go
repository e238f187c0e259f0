package rediscache

import (
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
)

// slotHints remembers the last header read from Redis for each slot. Lookups use it to build the
// Redis keys of entries, and sometimes to avoid fetching the header again.
type slotHints struct {
	start time.Time
	mu    sync.Mutex
	hints [graph.NumSlots]slotHint
}

type slotHint struct {
	timeline graph.Timeline
	nonce    nonce
	readAt   time.Duration // when the header was read, relative to slotHints.start
	// minEntryPos is the lowest change log position among the entries returned by the last lookup
	// that fetched the slot header. stalePos is the position required by the last lookup that skipped
	// the header and got a cache miss as a result.
	minEntryPos, stalePos graph.Position
}

// maxHeaderAge is how long lookups may go without rereading a slot header. It bounds the time to
// notice that an operator has invalidated the slot.
const maxHeaderAge = time.Second

// canSkipHeader reports whether a lookup is likely to succeed without fetching the slot header. The
// header is unnecessary if the change log position stored in each entry is at least min, which is
// true if the slot has not changed since the entries were written.
func (k *slotHint) canSkipHeader(min graph.Position, now time.Duration) bool {
	return k.minEntryPos >= min && k.stalePos != min && now-k.readAt < maxHeaderAge
}

func (k *slotHint) matches(timeline graph.Timeline) bool {
	return k.timeline == timeline && timeline != 0
}

// apply sets nonce, nonceKnown and skipHeader in each group from the hint for its slot.
func (s *slotHints) apply(groups []slotGroup) {
	now := time.Since(s.start)
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range groups {
		g := &groups[i]
		k := &s.hints[g.id.slot]
		g.nonce, g.nonceKnown = k.nonce, k.matches(g.id.timeline)
		g.skipHeader = g.nonceKnown && k.canSkipHeader(g.min, now)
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
			*k = slotHint{g.id.timeline, g.nonce, now, g.minEntryPos, k.stalePos}
		}
	}
}

func (s *slotHints) reset(slot graph.Slot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hints[slot] = slotHint{}
}
