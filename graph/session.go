package graph

import (
	"slices"
	"sort"

	"github.com/lianadb/liana/graph/consistency"
)

// Session provides read-your-writes consistency for protocols whose clients do not pass consistency tokens.
// For each hash slot, it remembers the latest position that a connection has seen. Unlike a
// Token, a Session has no limit on the number of slots that it tracks. It is not safe for concurrent use.
type Session struct {
	sparse map[Slot]Position
	dense  *[NumSlots]Position // replaces the sparse map once that holds denseThreshold slots
	// rest accumulates the tokens passed to Join, except for their Seen fields.
	rest Token
}

// NewSession returns an empty session.
func NewSession() *Session { return &Session{sparse: map[Slot]Position{}} }

// ObserveEdit records the position of a counter edit, so that later reads in the
// session see the edit.
func (s *Session) ObserveEdit(c *CounterRef, r *EditResult) {
	if r.Err != nil {
		return
	}
	if r.Position == 0 {
		s.rest.Overflow = s.rest.Overflow || r.Changed
		return
	}
	s.observe(c.Slot(), r.Position)
}

// denseThreshold is the number of slots at which a session switches from a map to an array.
const denseThreshold = 512

func (s *Session) observe(slot Slot, pos Position) {
	if s.dense != nil {
		s.dense[slot] = max(s.dense[slot], pos)
		return
	}
	s.sparse[slot] = max(s.sparse[slot], pos)
	if len(s.sparse) < denseThreshold {
		return
	}
	s.dense = new([NumSlots]Position)
	for slot, pos := range s.sparse { // any order
		s.dense[slot] = pos
	}
	s.sparse = nil
}

func (s *Session) position(slot Slot) Position {
	if s.dense != nil {
		return s.dense[slot]
	}
	return s.sparse[slot]
}

// ObserveRead records the positions in the token that a read returned. If some did not fit
// in the token (Token.Overflow), they are ignored. That is safe because a session guarantees only
// read-your-writes, not monotonic reads.
func (s *Session) ObserveRead(t *Token) {
	if t == nil {
		return
	}
	for _, p := range t.Seen {
		s.observe(p.Slot, p.Position)
	}
}

// Join merges a token, which may be nil, into the session.
func (s *Session) Join(t *Token) {
	if t.IsEmpty() {
		return
	}
	s.ObserveRead(t)
	rest := *t
	rest.Seen = nil
	s.rest.Merge(&rest)
}

// Token returns a token that covers everything the session has seen.
func (s *Session) Token() *Token {
	t := s.rest
	t.Pending = slices.Clone(t.Pending)
	for slot := Slot(0); slot < NumSlots && !t.Overflow; slot++ { // An overflowed token needs no more positions.
		if pos := s.position(slot); pos > 0 {
			t.Observe(slot, pos)
		}
	}
	return &t
}

// TokenFor returns the consistency token that makes the given lookups see the session's
// writes, or nil if no token is needed.
//
// A token can list only MaxTokenSlots slots. Beyond that it overflows, which forces a linearizable
// read. For more lookups than that, TokenFor therefore returns a token with one minimum position
// (a floor) for each shard in owners. The token is correct even if owners is out of date.
func (s *Session) TokenFor(owners Owners, qs []Lookup) *Token {
	if s.dense == nil && len(s.sparse) == 0 && s.rest.IsEmpty() {
		return nil
	}

	t := Token{Overflow: s.rest.Overflow}
	if len(qs) > MaxTokenSlots && len(owners) > 0 {
		t.Floors = s.floors(owners, qs)
	} else {
		for i := range qs {
			slot := qs[i].Slot()
			if pos := s.position(slot); pos > 0 {
				t.Observe(slot, pos)
			}
		}
	}

	t.Merge(&Token{Floors: s.rest.Floors})
	if t.IsEmpty() {
		return nil
	}
	return &t
}

// floors returns, for each shard, the highest position that the session has seen in the slots
// of the given lookups.
func (s *Session) floors(owners Owners, qs []Lookup) []consistency.Floor {
	floors := make([]consistency.Floor, len(owners))
	for i := range owners {
		floors[i].First = owners[i].First
	}
	for i := range qs {
		slot := qs[i].Slot()
		f := &floors[sort.Search(len(owners)-1, func(j int) bool { return owners[j].Last >= slot })]
		f.Position = max(f.Position, s.position(slot))
	}
	floors = slices.CompactFunc(floors, func(a, b consistency.Floor) bool { return a.Position == b.Position })
	if floors[0].Position == 0 {
		return floors[1:]
	}
	return floors
}
