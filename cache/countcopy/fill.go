package countcopy

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/kv/wait"
)

const (
	// maxListedIDs is the number of IDs at which List stops, and the most that it returns of one slot.
	maxListedIDs = 1 << 16
	// maxAskedPeers limits the nodes that a fill asks for their vertices.
	maxAskedPeers = 4
	// minFillInterval is the pause after a fill.
	minFillInterval = 10 * time.Second
)

// A ListFunc calls Copies.List on another node.
type ListFunc func(ctx context.Context, shape string, cursor int) (ids []uint64, next int, err error)

// List returns some of the vertices whose counts this node uses, and the cursor for more. The shape is the number of
// their type. The first cursor is 0, and so is the one after the last vertex.
func (c *Copies) List(shape string, cursor int) (ids []uint64, next int) {
	t, err := strconv.ParseUint(shape, 10, 16)
	if err != nil {
		return nil, 0
	}

	for next = cursor; next < graph.NumSlots && len(ids) < maxListedIDs; next++ {
		ids = c.cfg.Table.AppendUsedIDs(ids, graph.Slot(next), graph.VertexType(t), maxListedIDs)
	}
	return ids, next % graph.NumSlots
}

// runFills copies the vertices that other nodes use, whenever a plan has grown or copies were lost.
// Reads alone would take long to find the many vertices that are rarely read, and most pages have one of those.
func (c *Copies) runFills(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.needsFill:
		}

		// One node is not enough, because it may have just started too.
		peers := c.cfg.Peers()
		for _, list := range peers[:min(len(peers), maxAskedPeers)] {
			for _, plan := range c.currentPlans() { // any order: the plans are independent
				c.fillFrom(ctx, plan, list)
			}
		}

		// An import can drop copies in every round.
		_ = wait.Sleep(ctx, minFillInterval)
	}
}

// fillFrom loads the vertices that one node lists.
func (c *Copies) fillFrom(ctx context.Context, plan *store.CopyPlan, list ListFunc) {
	for cursor := 0; !c.isFull.Load(); {
		listCtx, cancel := context.WithTimeout(ctx, loadTimeout)
		ids, next, err := list(listCtx, strconv.Itoa(int(vertexType(plan))), cursor)
		cancel()
		if err != nil {
			return
		}

		c.fill(ctx, plan, ids)
		if next <= cursor {
			return
		}
		cursor = next
	}
}

// fill loads those of the given vertices that need a copy.
func (c *Copies) fill(ctx context.Context, plan *store.CopyPlan, ids []uint64) {
	ids = slices.DeleteFunc(ids, func(id uint64) bool {
		return c.cfg.Table.Replicates(graph.SlotOf(vertexOf(plan, id))) || c.cfg.Table.HasWholeCopy(plan, id)
	})
	if len(ids) == 0 {
		return
	}

	// This node may not have read some of the shards yet, so their first rounds need time.
	for _, shard := range c.meta.Owners() {
		c.cfg.Follower.MarkRead(shard.First, c.cfg.Follower.Now())
	}
	_ = wait.Sleep(ctx, c.cfg.Follower.Bound()/4)

	for batch := range slices.Chunk(ids, cache.MaxLoads) {
		c.loadAbsent(ctx, plan, batch)
	}
}
