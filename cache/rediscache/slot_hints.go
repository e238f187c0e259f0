package rediscache

import (
	"sync"
	"time"

	"github.com/lianadb/liana/cache"
)

// slots is what a Tier remembers of slots from reading their p.
type slots struct {
	begun time.Time
	mu    sync.Mutex
	known [cache.NumSlots]knownSlot
}

type knownSlot struct {
	timeline uint64
	gen      gen
	read     time.Duration // when p was, after begun
	// own is where the entries that were read with p stood by themselves, and behind a
	// position that was wanted, and where some entry did not.
	own, behind uint64
}

// aloneFor is for how long after a read of p entries are read without it. By then a gen that
// an operator dropped is noticed.
const aloneFor = time.Second

// alone reports whether entries will do without p: they stand at a position by themselves
// where the slot has not changed since they were stored.
func (k *knownSlot) alone(min uint64, now time.Duration) bool {
	return k.own >= min && k.behind != min && now-k.read < aloneFor
}

// isOf reports whether anything is known of the slot on a timeline.
func (k *knownSlot) isOf(timeline uint64) bool { return k.timeline == timeline && timeline != 0 }

// tell fills in what is known of the slots of groups.
func (s *slots) tell(groups []group) {
	now := time.Since(s.begun)
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range groups {
		g := &groups[i]
		k := &s.known[g.of.slot]
		g.gen, g.known = k.gen, k.isOf(g.of.timeline)
		g.alone = g.known && k.alone(g.min, now)
	}
}

// learn takes in what came of asking for groups.
func (s *slots) learn(groups []group) {
	now := time.Since(s.begun)
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range groups {
		g := &groups[i]
		k := &s.known[g.of.slot]
		switch {
		case g.behind:
			k.behind = g.min
		case g.told:
			*k = knownSlot{g.of.timeline, g.gen, now, g.own, k.behind}
		}
	}
}

func (s *slots) forget(slot cache.Slot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.known[slot] = knownSlot{}
}
