package countcopy

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
)

const (
	// batchDelay is how long wanted copies wait for others, with which they share a request.
	batchDelay = 50 * time.Millisecond
	// loadTimeout limits a request of the background work.
	loadTimeout = 5 * time.Second

	// maxListedIDs is the number of IDs at which List stops, and the most that it returns of one partition.
	maxListedIDs = 1 << 16
	// maxAskedPeers limits the nodes that a fill asks for their vertices.
	maxAskedPeers = 4
	// minFillInterval is the pause after a fill.
	minFillInterval = 10 * time.Second
)

// want queues the vertices that had no copy. Those that find no room are queued again by their next read.
func (c *Copies) want(copies []wantedCopy) {
	if c.budget.isFull.Load() {
		return
	}

	for _, w := range copies {
		select {
		case c.wanted <- w:
		default:
			return
		}
	}
}

// loadWanted loads the queued vertices in batches until ctx is done.
func (c *Copies) loadWanted(ctx context.Context) {
	for {
		ids := map[*table][]uint64{}
		select {
		case <-ctx.Done():
			return
		case w := <-c.wanted:
			ids[w.table] = []uint64{w.id}
		}

		_ = wait.Sleep(ctx, batchDelay)
		for range len(c.wanted) {
			w := <-c.wanted
			ids[w.table] = append(ids[w.table], w.id)
		}

		for t := range ids { // any order: the tables are independent
			slices.Sort(ids[t])
			c.loadAbsent(ctx, t, slices.Compact(ids[t]))
		}
	}
}

// loadAbsent loads those of the given vertices that have no copy. It ignores failures, because the next read of such a
// vertex queues it again.
func (c *Copies) loadAbsent(ctx context.Context, t *table, ids []uint64) {
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()

	// Each shard gets its own requests, so that one that fails cannot keep the copies of the others out.
	byShard := map[uint32][]uint64{}
	for _, id := range ids {
		if slot := t.slot(id); !t.has(id) && c.isFollowed(slot) {
			shard := c.meta.ShardOf(slot)
			byShard[shard] = append(byShard[shard], id)
		}
	}

	var loads sync.WaitGroup
	for _, ids := range byShard { // any order: the shards are independent
		loads.Go(func() { _ = c.load(ctx, t, ids) })
	}
	loads.Wait()
}

// Load implements cache.Source for the reads that miss the copies. It gets the entries from Config.Redis, and makes
// copies from their packed counts, so that storage need not serve them again.
func (c *Copies) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	invalidations := c.invalidations.Load()
	err := c.cfg.Redis.Load(ctx, reqs, got)
	if c.budget.isFull.Load() {
		return err
	}

	var record []uint32
	for _, t := range c.currentTables() {
		results := make([]graph.LookupResult, len(t.columns))
		for i := range got {
			e, v := &got[i], reqs[i].Key.Vertex
			if e.Kind != cache.KindCounts || v.Type != t.vertexType || t.has(v.ID) || !t.evaluate(e.Data, results) {
				continue
			}

			record = t.encode(record, results)
			if c.store(t, v.ID, record, graph.ReadVersion{Applied: e.At, Changed: e.At}, invalidations) {
				e.IsCopied = true
			}
		}
	}
	return err
}

// A ListFunc calls Copies.List on another node.
type ListFunc func(ctx context.Context, shape string, cursor int) (ids []uint64, next int, err error)

// List returns some of the vertices that have copies of a shape, and the cursor for more. The first cursor is 0, and so
// is the one after the last vertex.
func (c *Copies) List(shape string, cursor int) (ids []uint64, next int) {
	tables := c.currentTables()
	i := slices.IndexFunc(tables, func(t *table) bool { return t.shape == shape })
	if i < 0 {
		return nil, 0
	}

	for next = cursor; next < numPartitions && len(ids) < maxListedIDs; next++ {
		ids = tables[i].appendIDs(ids, next, maxListedIDs)
	}
	return ids, next % numPartitions
}

// runFills gives the tables the vertices that other nodes have in theirs, whenever a table is new or has lost copies.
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
			for _, t := range c.currentTables() {
				c.fillFrom(ctx, t, list)
			}
		}

		// An import can drop copies in every round.
		_ = wait.Sleep(ctx, minFillInterval)
	}
}

// fillFrom loads the vertices that one node lists.
func (c *Copies) fillFrom(ctx context.Context, t *table, list ListFunc) {
	for cursor := 0; !c.budget.isFull.Load(); {
		listCtx, cancel := context.WithTimeout(ctx, loadTimeout)
		ids, next, err := list(listCtx, t.shape, cursor)
		cancel()
		if err != nil {
			return
		}

		c.fill(ctx, t, slices.DeleteFunc(ids, t.has))
		if next <= cursor {
			return
		}
		cursor = next
	}
}

// fill loads vertices, from Redis if it has them.
func (c *Copies) fill(ctx context.Context, t *table, ids []uint64) {
	if len(ids) == 0 {
		return
	}

	// This node may not have read some of the shards yet, so their first rounds need time.
	for _, shard := range c.meta.Owners() {
		c.cfg.Follower.MarkRead(shard.First, c.cfg.Follower.Now())
	}
	_ = wait.Sleep(ctx, c.cfg.Follower.Bound()/4)

	for batch := range slices.Chunk(ids, cache.MaxLoads) {
		if c.cfg.Redis != nil {
			c.loadFromRedis(ctx, t, batch)
		}
		c.loadAbsent(ctx, t, batch)
	}
}

func (c *Copies) loadFromRedis(ctx context.Context, t *table, ids []uint64) {
	reqs := make([]cache.Request, len(ids))
	for i, id := range ids {
		reqs[i].Key = cache.CountsKey(t.slot(id), t.vertex(id))
	}
	_ = c.Load(ctx, reqs, make([]cache.Entry, len(reqs))) // The caller asks storage for the rest.
}
