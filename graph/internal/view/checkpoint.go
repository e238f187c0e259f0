package view

import (
	"sync"
	"time"
)

// checkpointTTL limits how long a snapshot that was saved for a checksum is kept if nobody uses it.
// An open snapshot prevents compactions from freeing space.
const checkpointTTL = time.Minute

// Checkpoint holds at most one saved snapshot of the shard, so that all replicas can compute a
// checksum as of the same Raft log entry.
type Checkpoint struct {
	mu       sync.Mutex
	id       uint64
	view     *View
	pinnedAt time.Time
}

func (c *Checkpoint) pin(id uint64, v *View) {
	c.release()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.id = id
	c.view = v
	c.pinnedAt = time.Now()
}

// Take returns the view pinned under id, or nil. The caller must release it.
func (c *Checkpoint) Take(id uint64) *View {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.id != id {
		return nil
	}
	v := c.view
	c.view = nil
	return v
}

func (c *Checkpoint) release() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.view != nil {
		c.view.Release()
		c.view = nil
	}
}

// Expire releases the view if it has been pinned for longer than checkpointTTL.
func (c *Checkpoint) Expire() {
	c.mu.Lock()
	old := c.view != nil && time.Since(c.pinnedAt) > checkpointTTL
	c.mu.Unlock()
	if old {
		c.release()
	}
}
