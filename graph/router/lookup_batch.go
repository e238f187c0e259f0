package router

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
)

// A lookupBatch makes one attempt for several calls. It is routed and hedged like a single call, and finishes each of
// its calls as soon as that call's own items are settled. Later batches reuse its memory.
type lookupBatch struct {
	readCall[vertexLookup, vertexResult]
	queue    *batchQueue
	released chan struct{} // receives a value when the batch may leave
	overdue  chan struct{}

	// The lock of the queue guards these fields until the batch leaves.
	calls  []*lookupCall // those that are not finished
	bytes  int
	shards shardSet

	builder batchBuilder

	mu       sync.Mutex
	requests []*columnRequest // hold the values to which the results point
}

func (r *Router) newLookupBatch(q *batchQueue, preferLeader bool) *lookupBatch {
	b, ok := r.lookupBatches.Get().(*lookupBatch)
	if !ok {
		b = new(lookupBatch)
		b.router = r
		b.slotOf = vertexSlot
		b.read = b.readVersioned
		b.batch = b
		b.builder.byID = map[uint64]int{}
	}

	// The channels are never reused, because they may still hold the signals of the previous batch.
	b.queue = q
	b.opts.PreferLeader = preferLeader
	b.released = make(chan struct{}, 1)
	b.overdue = make(chan struct{})
	b.bytes = 0
	b.shards = 0
	return b
}

// release lets b leave.
func (b *lookupBatch) release() {
	wait.Signal(b.released)
}

// readAll makes the attempt and finishes all calls.
func (b *lookupBatch) readAll(attempt int) {
	r := b.router
	r.readCounters.merged.Add(uint64(len(b.calls) - 1))

	// The items are copied, because a call may return while requests that include its rows are in flight.
	b.builder.reset()
	b.calls = slices.DeleteFunc(b.calls, func(c *lookupCall) bool { return !b.builder.add(c) })
	b.items = b.builder.build()
	b.results = resize(b.results, len(b.items))

	// The attempt uses no caller's context, so that one expired call does not fail the others.
	a := &readAttempt[vertexLookup, vertexResult]{call: &b.readCall, policy: b.policy(attempt)}
	if err := a.run(r.cfg.Local.Context(), allIndexes(len(b.items))); err != nil {
		// A call is finished only when all of its items are settled, so none may be left open.
		for i := range b.items {
			if !a.progress.isSettled(i) {
				a.progress.retryLater(i, err)
			}
		}
	}

	b.advance(&a.progress)

	// The results point into these requests, so they can be reused only now that every call has copied its values.
	for _, req := range b.requests {
		r.columnRequests.Put(req)
	}
	b.requests = b.requests[:0]
}

// readVersioned implements readCall.read.
func (b *lookupBatch) readVersioned(
	ctx context.Context, s Service, _ graph.ReadOptions, items []vertexLookup, results []vertexResult,
) (_ *graph.Token, err error) {
	// No handler is on this stack. The call that caused a panic repeats it alone, where its handler reports it.
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("a batch of lookups panicked: %v", cause)
		}
	}()

	// The request must outlive this function, because the results point into it. The lock is needed because the
	// requests to different nodes are built concurrently.
	req, ok := b.router.columnRequests.Get().(*columnRequest)
	if !ok {
		req = new(columnRequest)
	}
	b.mu.Lock()
	b.requests = append(b.requests, req)
	b.mu.Unlock()

	return nil, req.readVersioned(ctx, s, items, results)
}

func (b *lookupBatch) isFresh(i int, result *vertexResult) bool {
	return result.version.Applied >= b.items[i].required
}

func (b *lookupBatch) advance(progress *readProgress) {
	b.calls = slices.DeleteFunc(b.calls, func(c *lookupCall) bool { return c.finish(b, progress) })

	// A shard that has answered must not hold back the next batch while a slower one is still working.
	var busy shardSet
	for i := range b.items {
		if !progress.isSettled(i) {
			busy |= b.router.shardSetOf(b.items[i].slot)
		}
	}
	b.queue.setBusy(b, busy)
}

// A batchBuilder combines the items of several calls. Rows of equal columns become adjacent, so that a request has
// each column only once. A row that several calls need, such as that of a popular note, is read only once.
//
// The result shares no memory with the calls, because they may return before the batch ends.
type batchBuilder struct {
	items   []vertexLookup
	columns []graph.Lookup // the whole columns among items
	ids     []uint64       // of those columns
	groups  []rowGroup
	byID    map[uint64]int // locates the rows of one group in items
}

// A rowGroup lists the rows that calls read from the same columns.
type rowGroup struct {
	columns []graph.Lookup
	rows    []*vertexLookup
}

func (b *batchBuilder) reset() {
	*b = batchBuilder{items: b.items[:0], columns: b.columns[:0], ids: b.ids[:0], byID: b.byID}
}

// add adds the items of c. It returns false if the caller has abandoned c.
func (b *batchBuilder) add(c *lookupCall) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.abandoned {
		return false
	}

	var group *rowGroup
	for _, i := range c.indexes {
		item := &c.items[i]
		if item.isColumn {
			b.addColumn(item)
			continue
		}

		// Consecutive rows of a call usually have the same columns, which saves the search for their group.
		if group == nil || !item.sharesColumns(group.rows[len(group.rows)-1]) {
			group = b.groupOf(item.columns)
		}
		group.rows = append(group.rows, item)
	}
	return true
}

func (b *batchBuilder) addColumn(item *vertexLookup) {
	column := item.columns[0]
	b.ids = append(b.ids, column.IDs...)
	column.IDs = b.ids[len(b.ids)-len(column.IDs):]
	b.columns = append(b.columns, column)
	b.addItem(item, b.columns[len(b.columns)-1:])
}

// addItem adds a copy of item that reads the given columns.
func (b *batchBuilder) addItem(item *vertexLookup, columns []graph.Lookup) {
	item.batchIndex = len(b.items)
	b.items = append(b.items, *item)
	b.items[item.batchIndex].columns = columns
}

// groupOf returns the group of the given columns. The result is valid until the next call.
func (b *batchBuilder) groupOf(columns []graph.Lookup) *rowGroup {
	for i := range b.groups {
		if slices.EqualFunc(b.groups[i].columns, columns, func(p, q graph.Lookup) bool { return p.SameColumn(&q) }) {
			return &b.groups[i]
		}
	}

	b.groups = append(b.groups, rowGroup{columns: slices.Clone(columns)})
	return &b.groups[len(b.groups)-1]
}

// build returns the items of the batch. All items of the calls then have their batchIndex.
func (b *batchBuilder) build() []vertexLookup {
	for _, group := range b.groups {
		clear(b.byID)
		for _, row := range group.rows {
			// A shared row takes the highest requirement, so that isFresh speaks for all calls that need it.
			if i, ok := b.byID[row.id]; ok {
				row.batchIndex = i
				b.items[i].required = max(b.items[i].required, row.required)
				continue
			}

			b.addItem(row, group.columns)
			b.byID[row.id] = row.batchIndex
		}
	}
	return b.items
}
