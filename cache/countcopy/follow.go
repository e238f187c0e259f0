package countcopy

import (
	"context"
	"errors"
	"slices"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
)

var errOvertaken = errors.New("a count has changed again while it was being read")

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

// Changed implements cache.LogObserver.
func (c *Copies) Changed(change *graph.Change) {
	c.changed[change.Slot].Raise(change.Position)

	for _, t := range c.tables.Load().tables {
		if t.vertexType == change.List.Vertex.Type {
			t.apply(change, c.cfg.Follower)
		}
	}
}

// Skipped implements cache.LogObserver. It also drops the copies of the other slots in the same partition.
func (c *Copies) Skipped(slot graph.Slot) {
	for _, t := range c.tables.Load().tables {
		t.drop(int(slot / slotsPerPartition))
	}

	c.budget.isFull.Store(false)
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

	for _, t := range c.currentTables() {
		ids := t.dirtyIDs(round.First, round.Last)
		c.stats.Refreshes.Add(uint64(len(ids)))
		if err := c.load(ctx, t, ids); err != nil {
			return err
		}
	}
	return nil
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

		loaded := c.loaded[slot].Load()
		if loaded > p.Through && loaded.Timeline(p.History) != loaded.Timeline(round.History) {
			c.Skipped(slot)
		}
	}
}

// load reads the counts of vertices from storage, and stores them. Even after errOvertaken, it has stored the others.
func (c *Copies) load(ctx context.Context, t *table, ids []uint64) error {
	var overtaken error
	var record []uint32
	for batch := range slices.Chunk(ids, graph.MaxBatch/len(t.columns)) {
		rows, err := c.cfg.Storage.LookupVertices(ctx, t.lookups, batch, c.cfg.Follower.LastChange)
		if err != nil {
			return err
		}

		for i, row := range rows {
			record = t.encode(record, row.Results)
			if !c.store(t, batch[i], record, row.Version, c.invalidations.Load()) {
				overtaken = errOvertaken
			}
		}
	}
	return overtaken
}

// store stores the counts of a vertex, and reports whether they were current. They are not if the vertex has changed
// since their version, or if Discard has been called since the number of invalidations was taken.
func (c *Copies) store(t *table, id uint64, record []uint32, version graph.ReadVersion, invalidations uint64) bool {
	v := t.vertex(id)
	slot := graph.SlotOf(v)
	if c.cfg.Follower.ObservedRound(slot) == nil {
		return false // The slot has no history yet with which dropUnconfirmed could compare.
	}

	return t.store(id, record, func() bool {
		if version.Applied < c.cfg.Follower.LastChangeOf(slot, v) || invalidations != c.invalidations.Load() {
			return false
		}

		// The position rises before the record is stored, so that no token lacks a change that its read has seen.
		c.changed[slot].Raise(version.Changed)
		c.loaded[slot].Raise(version.Changed)
		return true
	})
}
