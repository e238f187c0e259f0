package countcopy

import (
	"context"
	"slices"
	"time"

	"github.com/lianadb/liana/kv/wait"
)

const (
	// checkInterval is the period over which LacksMemory is decided, and the shortest time between sweeps.
	checkInterval = 10 * time.Second
	// maxMissOneIn is the share of the vertices that may lack a copy. With one in 100, a fifth of the pages do.
	maxMissOneIn = 100

	// Whenever the copies have become full, a sweep evicts up to one in fullEvictOneIn of them.
	fullEvictOneIn = 8
	// Otherwise, a sweep evicts all copies that were not read for idleSweepInterval.
	idleSweepInterval = time.Hour
)

// LacksMemory reports whether the copies were full during the last check, and many reads found none.
func (c *Copies) LacksMemory() bool { return c.lacksMemory.Load() }

// runSweeps evicts copies, and decides LacksMemory, until ctx is done.
func (c *Copies) runSweeps(ctx context.Context) {
	var hitsBefore, absentBefore int64
	lastSweep := time.Now()

	for wait.Sleep(ctx, checkInterval) == nil {
		isFull := c.budget.isFull.Load()
		hits, absent := c.stats.Hits.Load(), int64(c.stats.Absent.Load())
		c.lacksMemory.Store(isFull && (absent-absentBefore)*maxMissOneIn > hits-hitsBefore)
		hitsBefore, absentBefore = hits, absent

		switch {
		case time.Since(lastSweep) >= idleSweepInterval:
			c.sweep(1)
			lastSweep = time.Now()
		case isFull:
			c.sweep(fullEvictOneIn)
			lastSweep = time.Now()
		}

		c.makeRoomForTable()
	}
}

// sweep evicts copies that nobody has read since the previous sweep, but at most one in oneIn of all.
func (c *Copies) sweep(oneIn int) {
	for _, t := range c.currentTables() {
		for i := range numPartitions {
			t.sweep(i, oneIn)
		}
	}
	c.budget.isFull.Store(false)
}

// makeRoomForTable removes the smallest table if there are maxTables. Shapes that were read only once thus cannot keep
// a popular one out.
func (c *Copies) makeRoomForTable() {
	if tables := c.currentTables(); len(tables) == maxTables {
		c.pruneTables(slices.MinFunc(tables, func(a, b *table) int { return a.cells() - b.cells() }))
	}
}
