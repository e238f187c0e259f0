package countcopy

import (
	"context"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
)

// isFollowed reports whether the copies of a slot are within the staleness bound.
func (c *Copies) isFollowed(slot graph.Slot) bool {
	f := c.cfg.Follower
	return f.IsFresh(f.ObservedRound(slot), f.Now())
}

// freshRound returns the round whose changes all copies of a slot include, or nil if it is too old. It also keeps the
// slot's shard followed.
func (c *Copies) freshRound(slot graph.Slot, now cache.Moment) *cache.Round {
	f := c.cfg.Follower
	f.MarkRead(slot, now)

	round := f.ObservedRound(slot)
	if !f.IsFresh(round, now) {
		c.lateSlot.Store(int32(slot) + 1)
		return nil
	}
	return round
}

// Changed implements cache.LogObserver. It updates the copy of the vertex, if there is one, or marks it as dirty.
func (c *Copies) Changed(change *graph.Change) {
	c.changed[change.Slot].Raise(change.Position)

	s := &c.slots[change.Slot]
	s.mu.Lock()
	defer s.mu.Unlock()

	// Most changes are views, whose new values are in the log. A change that is read again must not undo a later one.
	if change.Kind == graph.CounterChanged && change.Position == c.cfg.Follower.LastChange(change.Slot) {
		c.cfg.Table.UpdateCopy(change)
		return
	}

	if v := change.List.Vertex; c.cfg.Table.HasCopy(v) {
		if s.dirty == nil {
			s.dirty = map[graph.Vertex]struct{}{}
		}
		s.dirty[v] = struct{}{}
	}
}

// Skipped implements cache.LogObserver.
func (c *Copies) Skipped(slot graph.Slot) {
	s := &c.slots[slot]
	s.mu.Lock()
	s.dirty = nil
	c.cfg.Table.DropCopies(slot)
	s.mu.Unlock()

	c.isFull.Store(false)
	wait.Signal(c.needsFill)
}

// Discard drops the copies of a slot because they may be wrong, including those that are arriving from Redis.
func (c *Copies) Discard(slot graph.Slot) {
	c.invalidations.Add(1)
	c.Skipped(slot)
}

// Followed implements cache.LogObserver. After a failure, the copies remain dirty and their round grows old.
func (c *Copies) Followed(ctx context.Context, round *cache.Round) error {
	c.dropUnconfirmed(round)

	dirty := c.dirtyVertices(round)
	plans := c.currentPlans()
	c.stats.Refreshes.Add(uint64(len(dirty)))
	for _, v := range dirty {
		if plans[v.Type] == nil { // The schema has lost all counts that were copied of the type.
			c.Skipped(graph.SlotOf(v))
		}
	}

	for _, plan := range plans { // any order: the plans are independent
		if err := c.load(ctx, plan, idsOfType(dirty, vertexType(plan))); err != nil {
			return err
		}
	}
	return nil
}

// dirtyVertices returns the vertices of a round's slots whose copies are dirty.
func (c *Copies) dirtyVertices(round *cache.Round) (dirty []graph.Vertex) {
	for slot := round.First; slot <= round.Last; slot++ {
		s := &c.slots[slot]
		s.mu.Lock()
		if len(s.dirty) == 0 {
			s.dirty = nil // A map keeps the memory of its largest size.
		}
		for v := range s.dirty { // any order: they are read in one batch
			dirty = append(dirty, v)
		}
		s.mu.Unlock()
	}
	return dirty
}

// dropUnconfirmed drops the copies with changes from after the previous round, if an election has come before those
// changes in the log. The shard may have started from a disk snapshot, and given their positions to other changes. The
// follower cannot notice that, because it has not read them.
func (c *Copies) dropUnconfirmed(round *cache.Round) {
	for slot := round.First; slot <= round.Last; slot++ {
		p := c.cfg.Follower.ObservedRound(slot)
		if p == nil || p.History == round.History {
			continue
		}

		loaded := c.slots[slot].loaded.Load()
		if loaded > p.Through && loaded.Timeline(p.History) != loaded.Timeline(round.History) {
			c.Skipped(slot)
		}
	}
}
