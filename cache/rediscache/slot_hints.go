package rediscache

import (
	"sync"
	"time"

	"github.com/lianadb/liana/cache"
)

// slotHints is what a Tier remembers of slots from reading their p.
type slotHints struct {
	start time.Time
	mu    sync.Mutex
	hints [cache.NumSlots]slotHint
}

type slotHint struct {
	timeline uint64
	gen      generation
	readAt   time.Duration // when p was, after begun
	// minEntryPos is where the entries that were read with p stood by themselves, and behind a
	// position that was wanted, and where some entry did not.
	minEntryPos, stalePos uint64
}

// maxHeaderAge is for how long after a read of p entries are read without it. By then a gen that
// an operator dropped is noticed.
const maxHeaderAge = time.Second

// canSkipHeader reports whether entries will do without p: they stand at a position by themselves
// where the slot has not changed since they were stored.
func (k *slotHint) canSkipHeader(min uint64, now time.Duration) bool {
	return k.minEntryPos >= min && k.stalePos != min && now-k.readAt < maxHeaderAge
}

// matches reports whether anything is known of the slot on a timeline.
func (k *slotHint) matches(timeline uint64) bool { return k.timeline == timeline && timeline != 0 }

// emit fills in what is known of the slots of groups.
func (s *slotHints) emit(groups []slotGroup) {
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

// update takes in what came of asking for groups.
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

func (s *slotHints) reset(slot cache.Slot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hints[slot] = slotHint{}
}
