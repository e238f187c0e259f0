package countcopy

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/kv/wait"
)

const (
	// batchDelay is how long wanted copies wait for others, with which they share a request.
	batchDelay = 50 * time.Millisecond
	// loadTimeout limits a request of the background work.
	loadTimeout = 5 * time.Second

	// These constants limit what waits for the next batch.
	maxWantedVertices = 1 << 15
	maxWantedColumns  = 1 << 10
)

var errOvertaken = errors.New("a count has changed again while it was being read")

// offer queues items. Those that find no room are queued again by their next read.
func offer[T any](queue chan<- T, items []T) {
	for _, item := range items {
		select {
		case queue <- item:
		default:
			return
		}
	}
}

// drain appends the queued items. The queue must have no other receiver.
func drain[T any](items []T, queue <-chan T) []T {
	for range len(queue) {
		items = append(items, <-queue)
	}
	return items
}

// loadWanted loads the queued vertices in batches until ctx is done.
func (c *Copies) loadWanted(ctx context.Context) {
	for {
		var vertices []graph.Vertex
		select {
		case <-ctx.Done():
			return
		case v := <-c.wantedVertices:
			_ = wait.Sleep(ctx, batchDelay)
			vertices = drain([]graph.Vertex{v}, c.wantedVertices)
		}

		for _, plan := range c.extendPlans(drain(nil, c.wantedColumns)) { // any order: the plans are independent
			c.loadAbsent(ctx, plan, idsOfType(vertices, vertexType(plan)))
		}
	}
}

// idsOfType returns the distinct IDs of the vertices that have a type.
func idsOfType(vertices []graph.Vertex, t graph.VertexType) (ids []uint64) {
	for _, v := range vertices {
		if v.Type == t {
			ids = append(ids, v.ID)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// loadAbsent loads those of the given vertices that have no whole copy. For a replicated one, that makes the replica
// cache its counts. loadAbsent ignores failures, because the next read of such a vertex queues it again.
func (c *Copies) loadAbsent(ctx context.Context, plan *store.CopyPlan, ids []uint64) {
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()

	// Each shard gets its own requests, so that one that fails cannot keep the copies of the others out.
	byShard := map[uint32][]uint64{}
	for _, id := range ids {
		slot := graph.SlotOf(vertexOf(plan, id))
		isAbsent := c.cfg.Table.Replicates(slot) || !c.cfg.Table.HasWholeCopy(plan, id)
		if isAbsent && c.isFollowed(slot) {
			shard := c.meta.ShardOf(slot)
			byShard[shard] = append(byShard[shard], id)
		}
	}

	var loads sync.WaitGroup
	for _, ids := range byShard { // any order: the shards are independent
		loads.Go(func() {
			if c.cfg.Redis != nil && !c.cfg.Table.Replicates(graph.SlotOf(vertexOf(plan, ids[0]))) {
				ids = c.loadFromRedis(ctx, plan, ids)
			}
			_ = c.load(ctx, plan, ids)
		})
	}
	loads.Wait()
}

// loadFromRedis makes copies from packed counts, so that storage need not serve them again. It returns the vertices for
// which that has failed.
func (c *Copies) loadFromRedis(ctx context.Context, plan *store.CopyPlan, ids []uint64) (remaining []uint64) {
	results := make([]graph.LookupResult, len(plan.Columns))
	for batch := range slices.Chunk(ids, cache.MaxLoads) {
		reqs := make([]cache.Request, len(batch))
		for i, id := range batch {
			v := vertexOf(plan, id)
			slot := graph.SlotOf(v)
			reqs[i] = cache.Request{Key: cache.CountsKey(slot, v), Min: c.cfg.Follower.LastChangeOf(slot, v)}
		}

		invalidations := c.invalidations.Load()
		got := make([]cache.Entry, len(reqs))
		_ = c.cfg.Redis.Load(ctx, reqs, got) // Even a load that fails may return some entries.

		for i, e := range got {
			version := graph.ReadVersion{Applied: e.At, Changed: e.At}
			isComplete := !e.IsZero() && evaluate(e.Data, plan.Columns, results)
			if !isComplete || !c.store(plan, batch[i], results, version, invalidations) {
				remaining = append(remaining, batch[i])
			}
		}
	}
	return remaining
}

// evaluate sets the results of all columns from packed counts. It returns false if those lack one.
func evaluate(counts cache.Counts, columns []graph.Lookup, results []graph.LookupResult) bool {
	var labels []byte
	for i := range columns {
		if !counts.Lookup(&columns[i], &results[i], &labels) {
			return false
		}
	}
	return true
}

// load reads the counts of vertices from storage, and stores them. Even after errOvertaken, it has stored the others.
func (c *Copies) load(ctx context.Context, plan *store.CopyPlan, ids []uint64) error {
	var overtaken error
	for batch := range slices.Chunk(ids, max(graph.MaxBatch/len(plan.Columns), 1)) {
		rows, err := c.cfg.Storage.LookupVertices(ctx, plan.Columns, batch, c.cfg.Follower.LastChange)
		if err != nil {
			return err
		}

		for i, row := range rows {
			if !c.store(plan, batch[i], row.Results, row.Version, c.invalidations.Load()) {
				overtaken = errOvertaken
			}
		}
	}
	return overtaken
}

// store stores the counts of a vertex if there is room, and reports whether they were current. They are not if the
// vertex has changed since their version, or if Discard has been called since the number of invalidations was taken.
func (c *Copies) store(
	plan *store.CopyPlan, id uint64, results []graph.LookupResult, version graph.ReadVersion, invalidations uint64,
) bool {
	v := vertexOf(plan, id)
	slot := graph.SlotOf(v)
	if c.cfg.Follower.ObservedRound(slot) == nil {
		return false // The slot has no history yet with which dropUnconfirmed could compare.
	}

	s := &c.slots[slot]
	s.mu.Lock()
	defer s.mu.Unlock()
	if version.Applied < c.cfg.Follower.LastChangeOf(slot, v) || invalidations != c.invalidations.Load() {
		return false
	}

	// The position rises before the copy is stored, so that no token lacks a change that its read has seen.
	c.changed[slot].Raise(version.Changed)
	s.loaded.Raise(version.Changed)

	delete(s.dirty, v)
	if !c.cfg.Table.StoreCopy(plan, v, results, c.cfg.MaxCopies) {
		c.isFull.Store(true)
	}
	return true
}
