package backup

import (
	"context"
	"slices"
)

// slotPositions holds for each slot the position up to which changes have been read. The zero value is at
// position 0 in all slots.
type slotPositions struct {
	bySlot []uint64
}

// at returns the position of a slot.
func (s *slotPositions) at(slot int) uint64 {
	if slot >= len(s.bySlot) {
		return 0
	}
	return s.bySlot[slot]
}

// isBehind reports whether s is behind the given positions in any slot.
func (s *slotPositions) isBehind(positions []LogPosition) bool {
	for _, p := range positions {
		for slot := int(p.FirstSlot); slot <= int(p.LastSlot); slot++ {
			if s.at(slot) < p.Position {
				return true
			}
		}
	}
	return false
}

// advance raises s to the given positions. It lowers no slot.
func (s *slotPositions) advance(positions []LogPosition) {
	for _, p := range positions {
		if missing := int(p.LastSlot) + 1 - len(s.bySlot); missing > 0 {
			s.bySlot = append(s.bySlot, make([]uint64, missing)...)
		}
		for slot := int(p.FirstSlot); slot <= int(p.LastSlot); slot++ {
			s.bySlot[slot] = max(s.bySlot[slot], p.Position)
		}
	}
}

// SalvageChain returns intact segments that roll a backup forward to the commit time until. Where a segment is
// lost or corrupt, it takes the same changes from any other chain. Unlike ChainAfter, it reads every segment.
// chains is the result of Chains.
//
// The segments may overlap, so their reader must skip the changes that it has already seen. If the changes do not
// reach until, the result ends earlier or is nil.
func (r *Repository) SalvageChain(
	ctx context.Context, chains map[string][]Chain, m *Manifest, until int64,
) (Chain, error) {
	later, err := r.laterChains(ctx, chains, m)
	if err != nil {
		return nil, err
	}

	var sources []Chain
	var end int64
	for _, c := range later {
		rest, err := r.after(ctx, c, m)
		if err != nil && !IsDamage(err) {
			return nil, err
		}
		if rest == nil { // The chain starts after the backup, but another one may lead to it.
			rest = c
		}
		sources = append(sources, rest)
		end = max(end, c.End())
	}
	if end < until {
		return nil, nil
	}

	s := &salvager{repo: r, backup: m, until: until, done: map[string]bool{}}
	s.reached.advance(m.Positions())

	// Progress in one chain can get past the damage in another.
	for before := -1; before < len(s.done); {
		before = len(s.done)
		for _, c := range sources {
			if err := s.follow(ctx, c); err != nil {
				return nil, err
			}
		}
	}

	if s.chain.End() < m.Time() {
		return nil, nil
	}
	return s.chain, nil
}

// A salvager joins the intact segments of several chains.
type salvager struct {
	repo   *Repository
	backup *Manifest
	until  int64

	chain   Chain
	reached slotPositions   // The backup and chain have all changes up to here.
	done    map[string]bool // the IDs of the segments that are in chain, redundant or damaged
}

// follow adds the segments of c until one of them starts after a change that is still missing.
func (s *salvager) follow(ctx context.Context, c Chain) error {
	c = slices.DeleteFunc(slices.Clone(c), func(info SegmentInfo) bool { return s.done[info.ID] })
	for batch := range slices.Chunk(c, concurrency) {
		if s.chain.End() >= s.until {
			return nil
		}

		segments, err := s.repo.readConcurrently(ctx, batch, true)
		if err != nil {
			return err
		}

		for i, segment := range segments {
			if segment != nil {
				followsGap := s.reached.isBehind(segment.Start)
				if s.chain.End() >= s.until || followsGap {
					return nil
				}
				s.add(segment)
			}
			s.done[batch[i].ID] = true
		}
	}
	return nil
}

// add appends a segment if it has new changes, or shows that there are none up to a later time.
func (s *salvager) add(segment *Segment) {
	hasNewChanges := s.reached.isBehind(segment.End)
	// A later segment that lacks changes of the backup is from before a clock reset.
	endsBeforeBackup := s.backup.exceeds(segment.End)
	isLater := !segment.More && !endsBeforeBackup && segment.Time > s.chain.End()

	if hasNewChanges || isLater {
		s.chain = append(s.chain, segment.SegmentInfo)
		s.reached.advance(segment.End)
	}
}

// Reaches reports whether c, which must not be empty, ends at or after the positions of a backup. The times do not
// show this, because the clock may have been set back.
func (r *Repository) Reaches(ctx context.Context, c Chain, m *Manifest) (bool, error) {
	last, err := r.ReadSegment(ctx, c.Last())
	if err != nil {
		return false, err
	}
	return !m.exceeds(last.End), nil
}
