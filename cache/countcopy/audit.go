package countcopy

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
)

// An audit compares up to auditedCopies copies of one partition with storage.
const (
	auditInterval = time.Second
	auditedCopies = 64
)

// runAudits audits a random partition after each auditInterval, until ctx is done.
func (c *Copies) runAudits(ctx context.Context, onMismatch func(graph.Vertex)) {
	for wait.Sleep(ctx, auditInterval) == nil {
		tables := c.currentTables()
		if len(tables) == 0 {
			continue
		}

		// A small table has few partitions that are not empty.
		t := tables[rand.IntN(len(tables))]
		var ids []uint64
		first := rand.IntN(numPartitions)
		for n := 0; n < numPartitions && len(ids) == 0; n++ {
			ids = t.appendIDs(nil, (first+n)%numPartitions, auditedCopies)
		}

		ids = slices.DeleteFunc(ids, func(id uint64) bool { return !c.isFollowed(t.slot(id)) })
		if len(ids) > 0 {
			c.audit(ctx, t, ids, onMismatch)
		}
	}
}

// audit compares the copies of vertices with storage, until one differs.
func (c *Copies) audit(ctx context.Context, t *table, ids []uint64, onMismatch func(graph.Vertex)) {
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()

	rows, err := c.cfg.Storage.LookupVertices(ctx, t.lookups, ids, c.cfg.Follower.LastChange)
	if err != nil {
		c.stats.Audit.Skipped.Add(uint64(len(ids)))
		return
	}

	record := make([]uint32, t.width)
	for i, row := range rows {
		v := t.vertex(ids[i])
		slot := graph.SlotOf(v)
		through := c.cfg.Follower.ObservedRound(slot).Through
		records, cell := t.find(v.Hash())
		hasCopy := records != nil && records.read(cell, record)

		// Storage keeps no old versions, so both sides must have the changes up to the progress, and no others.
		latest := max(row.Version.Changed, c.changed[slot].Load())
		switch {
		case !hasCopy || latest > through || row.Version.Applied < c.cfg.Follower.LastChange(slot):
			c.stats.Audit.Skipped.Add(1)
		case slices.Equal(record, t.encode(nil, row.Results)):
			c.stats.Audit.Matches.Add(1)
		default:
			c.stats.Audit.Mismatches.Add(1)
			c.Discard(slot)
			onMismatch(v)
			return
		}
	}
}
