package countcopy

import (
	"context"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
)

const (
	// checkInterval is the period over which LacksMemory is decided, and the shortest time between sweeps.
	checkInterval = 10 * time.Second
	// maxMissOneIn is the share of the vertices that may lack a copy. With one in 100, a fifth of the pages do.
	maxMissOneIn = 100

	// Whenever the copies have become full, a sweep evicts one in fullEvictOneIn of those that were not read.
	fullEvictOneIn = 4
	// Otherwise, a sweep evicts all copies that were not read for idleSweepInterval.
	idleSweepInterval = time.Hour
)

// LacksMemory reports whether the copies were full during the last check, and many reads found none.
func (c *Copies) LacksMemory() bool { return c.lacksMemory.Load() }

// IsStalled reports whether the copies of a shard that clients read have stopped following its log. One check cannot
// show that, because it may come between the first read of a shard and its first round.
func (c *Copies) IsStalled() bool { return c.lateChecks.Load() > 1 }

// runSweeps evicts copies, and decides LacksMemory and IsStalled, until ctx is done.
func (c *Copies) runSweeps(ctx context.Context) {
	var hitsBefore, absentBefore int64
	lastSweep := time.Now()

	for wait.Sleep(ctx, checkInterval) == nil {
		isFull := c.isFull.Load()
		hits, absent := c.stats.Hits.Load(), int64(c.stats.Absent.Load())
		c.lacksMemory.Store(isFull && (absent-absentBefore)*maxMissOneIn > hits-hitsBefore)
		hitsBefore, absentBefore = hits, absent

		if late := c.lateSlot.Swap(0); late > 0 && !c.isFollowed(graph.Slot(late-1)) {
			c.lateChecks.Add(1)
		} else {
			c.lateChecks.Store(0)
		}

		switch {
		case time.Since(lastSweep) >= idleSweepInterval:
			c.sweep(1)
			lastSweep = time.Now()
		case isFull:
			c.sweep(fullEvictOneIn)
			lastSweep = time.Now()
		}
	}
}

// sweep evicts about 1/oneIn of the copies that nobody has read since the previous sweep.
func (c *Copies) sweep(oneIn int) {
	c.cfg.Table.SweepCopies(oneIn)
	c.isFull.Store(false)
}
