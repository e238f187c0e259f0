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

		if v, ok := c.audit(ctx, t, ids); !ok {
			c.Discard(graph.SlotOf(v))
			onMismatch(v)
		}
	}
}

// A sample is a copy, and the position up to which it must include all changes.
type sample struct {
	record  []uint32
	through graph.Position
}

// audit compares the copies of vertices with storage. If one differs, it returns that vertex and false.
//
// Storage keeps no old versions, so audit skips a copy whose slot has changed since its progress.
func (c *Copies) audit(ctx context.Context, t *table, ids []uint64) (wrong graph.Vertex, ok bool) {
	ids, samples := c.takeSamples(t, ids)
	if len(ids) == 0 {
		return wrong, true
	}

	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()

	// The replica must have every change that the copies should or may include.
	rows, err := c.cfg.Storage.LookupVertices(ctx, t.lookups(), ids, func(slot graph.Slot) graph.Position {
		return max(c.cfg.Follower.LastChange(slot), graph.Position(c.changed[slot].Load()))
	})
	if err != nil {
		c.stats.AuditsSkipped.Add(uint64(len(ids)))
		return wrong, true
	}

	for i, row := range rows {
		switch {
		case row.Version.Changed > samples[i].through:
			c.stats.AuditsSkipped.Add(1)
		case slices.Equal(samples[i].record, t.encode(nil, row.Results)):
			c.stats.AuditMatches.Add(1)
		default:
			c.stats.AuditMismatches.Add(1)
			return t.vertex(ids[i]), false
		}
	}
	return wrong, true
}

// takeSamples returns those of the given vertices whose copies a read would use now, and their samples.
func (c *Copies) takeSamples(t *table, ids []uint64) (sampled []uint64, samples []sample) {
	for _, id := range ids {
		hash := t.vertex(id).Hash()
		p := c.progress[graph.SlotOfHash(hash)].Load()
		if p == nil || time.Since(p.Began) > c.cfg.Poller.Bound() {
			continue
		}

		record := make([]uint32, t.width)
		if records, cell := t.find(hash); records != nil && records.read(cell, record) {
			sampled = append(sampled, id)
			samples = append(samples, sample{record, p.Through})
		}
	}
	return sampled, samples
}
