package router

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/calltrace"
)

var errBehindToken = fmt.Errorf("the replica has not reached the consistency token: %w", graph.ErrNotFresh)

// A lookupCall is a call of Router.Lookup that needs routing. Later calls reuse its memory.
type lookupCall struct {
	readCall[vertexLookup, vertexResult]
	joiner graph.RowJoiner
	bytes  int           // what the call adds to the size of a batch
	done   chan struct{} // receives a value when a batch has finished with the call

	// A batch may use the caller's lookups and results only while it holds mu and the call is not abandoned.
	mu        sync.Mutex
	abandoned bool
	values    []graph.LookupResult // the caller's results

	// While the call is in a batch, these fields belong to the batch.
	indexes []int    // the items to read, and afterward those that have failed
	shards  shardSet // of those items
	failure error    // why items have failed
}

// routeLookups is Lookup for a call that tryLocally has not finished.
func (r *Router) routeLookups(
	ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
	localErr error,
) (*graph.Token, error) {
	c, ok := r.lookupCalls.Get().(*lookupCall)
	if !ok {
		c = &lookupCall{done: make(chan struct{}, 1)}
	}

	// The rows of a column belong to different shards, so a column is routed in parts. Join first gives every lookup
	// the IDs that splitByVertex needs.
	columns := c.joiner.Join(qs)
	items := splitByVertex(c.items[:0], columns)
	c.values = results

	c.readCall = readCall[vertexLookup, vertexResult]{
		router:   r,
		opts:     ro,
		items:    items,
		results:  resize(c.results, len(items)),
		slotOf:   vertexSlot,
		localErr: localErr,
		read: func(
			ctx context.Context, s Service, ro graph.ReadOptions, items []vertexLookup, results []vertexResult,
		) (*graph.Token, error) {
			var req columnRequest
			req.join(items, results)
			return s.Lookup(ctx, ro, req.columns, w, req.values)
		},
	}

	// A batch serves several callers, so it has no time window, consistency level or trace of its own.
	if w.IsAll() && !c.opts.NeedsLeader() && !calltrace.IsSampled(ctx) && c.prepareForBatch(columns) {
		c.readBatched = c.joinBatch
	}

	token, err := c.run(ctx)
	if err != nil {
		return nil, err // A batch may still refer to c, so it is not reused.
	}

	// The results arrived by vertex, but the caller expects them by column.
	for i := range items {
		if c.results[i].values != nil { // A batch has already stored the others.
			items[i].store(results, &c.results[i])
		}
	}

	r.lookupCalls.Put(c)
	return token, nil
}

// prepareForBatch sets the size of c and the positions that its items require. It reports whether c may join a batch.
func (c *lookupCall) prepareForBatch(columns []graph.Lookup) bool {
	// The rows of one vertex share an ID in the request, whereas a column of one slot carries all of its IDs.
	c.bytes = len(c.items) * idBytes
	for i := range columns {
		q := &columns[i]
		if c.router.ranksUndeclaredLabels(q) {
			return false
		}

		c.bytes += columnBytes + len(q.Key)
		if readsOneSlot(q) {
			c.bytes += len(q.IDs) * idBytes
		}
	}

	// A batch carries no token, so finish must be able to check it by comparing positions. Only a replica can tell
	// whether a pending inverse edge has arrived.
	for i := range c.items {
		item := &c.items[i]
		required := c.opts.Token.Requirement(item.slot, item.slot)
		if !required.IsPositional() {
			return false
		}
		item.required = max(required.Position, required.Floor)
	}

	// A request is limited in rows as well as in bytes. A minimum size per row lets maxBatchBytes enforce both.
	c.bytes = max(c.bytes, len(c.values)*minRowBytes)
	return c.bytes <= maxBatchBytes/2 // A larger call would gain little.
}

// ranksUndeclaredLabels reports whether q may visit any number of labels, which would delay the rest of a batch.
func (r *Router) ranksUndeclaredLabels(q *graph.Lookup) bool {
	if q.Kind != graph.LookupTopLabels {
		return false
	}
	def, ok := r.meta.Schema().EdgeTypeByID(q.List.Type)
	return !ok || len(def.AllowedLabels) == 0
}

// joinBatch implements readCall.readBatched.
func (c *lookupCall) joinBatch(ctx context.Context, attempt int, indexes []int) (failed []int, failure, err error) {
	r := c.router

	// A call that stays on this node has no request to share. If a replica is behind its token, however, the versions
	// of a batch show which few items need the leader.
	isRemote := func(i int) bool { return !r.ServesShard(r.meta.ShardOf(c.slotAt(i))) }
	if attempt == 0 && !errors.Is(c.localErr, graph.ErrNotFresh) && !slices.ContainsFunc(indexes, isRemote) {
		return indexes, nil, nil
	}

	// The queue needs the shards to tell whether c would have to wait for the previous batch anyway.
	c.indexes = indexes
	c.failure = nil
	c.shards = 0
	for _, i := range indexes {
		c.shards |= r.shardSetOf(c.slotAt(i))
	}

	_, step := calltrace.Start(ctx, "batch")
	defer step.End()

	// A batch chooses one node for each shard, so calls that would choose differently must not share a queue.
	queue := &r.queues[attempt]
	if attempt == 0 && c.opts.PreferLeader {
		queue = &r.preferLeaderQueue
	}

	if err := c.wait(ctx, queue.add(c, attempt)); err != nil {
		return nil, nil, err
	}
	return c.indexes, c.failure, nil
}

// wait waits until the batch has finished with c. If ctx ends first, it abandons c.
func (c *lookupCall) wait(ctx context.Context, overdue <-chan struct{}) error {
	// Watching a context costs a channel and a timer, so calls with enough time share the timer of their batch.
	if deadline, ok := ctx.Deadline(); !ok || time.Until(deadline) > overdueDelay {
		select {
		case <-c.done:
			return ctx.Err()
		case <-overdue:
		}
	}

	// The caller may reuse its lookups and results as soon as it returns. The lock waits for a batch that is using
	// them, and the flag prevents any later use.
	select {
	case <-c.done:
	case <-ctx.Done():
		c.mu.Lock()
		defer c.mu.Unlock()
		c.abandoned = true
	}
	return ctx.Err()
}

// finish stores the results of b that satisfy the token of c, and wakes the caller. It returns false, and does
// nothing, if an item of c is not settled yet.
func (c *lookupCall) finish(b *lookupBatch, progress *readProgress) bool {
	for _, i := range c.indexes {
		if !progress.isSettled(c.items[i].batchIndex) {
			return false
		}
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.abandoned {
		return true
	}

	// The nodes have not seen the token of c, so each result is checked here. A row that several calls share can be
	// recent enough for one of them and too old for another.
	token := &graph.Token{Seen: make([]graph.SlotPosition, 0, min(len(c.indexes), graph.MaxTokenSlots))}
	failed := c.indexes[:0]
	for _, i := range c.indexes {
		item := &c.items[i]
		result := &b.results[item.batchIndex]

		err := progress.errs[item.batchIndex]
		if err == nil && result.version.Applied < item.required {
			err = errBehindToken
		}
		if err != nil {
			failed = append(failed, i)
			c.failure = err
			continue
		}

		item.store(c.values, result)
		if result.version.Changed != 0 {
			token.Observe(item.slot, result.version.Changed)
		}
	}

	if errors.Is(c.failure, errBehindToken) {
		c.router.readCounters.behind.Add(1)
	}

	// The caller may reuse c as soon as it wakes, so the signal comes last. The channel is buffered, so a caller that
	// is not waiting yet cannot block the batch.
	c.indexes = failed
	c.tokens = append(c.tokens, token)
	c.done <- struct{}{}
	return true
}
