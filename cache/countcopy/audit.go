package countcopy

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/kv/wait"
)

// An audit compares up to auditedCopies copies of neighboring slots with storage.
const (
	auditInterval = time.Second
	auditedCopies = 64
)

// runAudits audits some copies of each vertex type after each auditInterval, until ctx is done.
func (c *Copies) runAudits(ctx context.Context, onMismatch func(graph.Vertex)) {
	for wait.Sleep(ctx, auditInterval) == nil {
		for _, plan := range c.currentPlans() { // any order: the plans are independent
			if ids := c.sampleCopies(plan); len(ids) > 0 {
				c.audit(ctx, plan, ids, onMismatch)
			}
		}
	}
}

// sampleCopies returns up to auditedCopies vertices of one shard that is followed, from a random slot on.
func (c *Copies) sampleCopies(plan *store.CopyPlan) (ids []uint64) {
	first := rand.IntN(graph.NumSlots)
	var shard uint32
	for n := 0; n < graph.NumSlots && len(ids) < auditedCopies; n++ {
		slot := graph.Slot((first + n) % graph.NumSlots)
		if len(ids) > 0 && c.meta.ShardOf(slot) != shard {
			break
		}

		shard = c.meta.ShardOf(slot)
		if !c.cfg.Table.Replicates(slot) && c.isFollowed(slot) {
			ids = c.cfg.Table.AppendUsedIDs(ids, slot, vertexType(plan), auditedCopies-len(ids))
		}
	}
	return ids
}

// audit compares the copies of vertices with storage, until one differs.
func (c *Copies) audit(ctx context.Context, plan *store.CopyPlan, ids []uint64, onMismatch func(graph.Vertex)) {
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()

	rows, err := c.cfg.Storage.LookupVertices(ctx, plan.Columns, ids, c.cfg.Follower.LastChange)
	if err != nil {
		c.stats.Audit.Skipped.Add(uint64(len(ids)))
		return
	}

	for i, row := range rows {
		v := vertexOf(plan, ids[i])
		slot := graph.SlotOf(v)
		through := c.cfg.Follower.ObservedRound(slot).Through
		compared, differs := c.cfg.Table.CompareCopy(plan, v.ID, row.Results)

		// Storage keeps no old versions, so both sides must have the changes up to the round, and no others.
		latest := max(row.Version.Changed, c.changed[slot].Load())
		switch {
		case compared == 0 || latest > through || row.Version.Applied < c.cfg.Follower.LastChange(slot):
			c.stats.Audit.Skipped.Add(1)
		case !differs:
			c.stats.Audit.Matches.Add(1)
		default:
			c.stats.Audit.Mismatches.Add(1)
			c.Discard(slot)
			onMismatch(v)
			return
		}
	}
}
