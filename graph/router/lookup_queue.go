package router

import (
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
)

const (
	// maxBatchDelay limits how long a batch waits for the previous one. A slow link or disk therefore has several
	// batches in flight.
	maxBatchDelay = 8 * time.Millisecond
	// overdueDelay is the age of a batch at which its calls begin to watch for their cancellation.
	overdueDelay = 50 * time.Millisecond

	// maxBatchBytes keeps a request below callmux.MaxRequestBytes, even if one node gets the whole batch.
	maxBatchBytes = 30 << 10
	// These are upper bounds on the encoded sizes of a column without its key, and of an ID with its slot.
	columnBytes, idBytes = 40, 10
	// minRowBytes is the least that a row counts for, so that a batch has at most graph.MaxBatch rows.
	minRowBytes = maxBatchBytes/graph.MaxBatch + 1
)

// A shardSet has a bit for each shard. In a cluster with more than 64 shards, some share a bit. A call may then wait
// up to maxBatchDelay for a shard that it does not need.
type shardSet uint64

func (r *Router) shardSetOf(slot graph.Slot) shardSet { return 1 << (r.meta.ShardOf(slot) % 64) }

// A batchQueue collects concurrent calls into batches, and decides when each batch leaves. A batch waits only while
// every one of its calls needs a shard that has not answered the previous batch. Batches thus grow with the load,
// and a call never waits for a shard that it does not need.
type batchQueue struct {
	mu   sync.Mutex
	next *lookupBatch // the batch that calls may join, or nil
	last *lookupBatch // the batch that left most recently
	busy shardSet     // the shards that have not answered last
}

// add puts c into the next batch. It returns a channel that is closed if the batch takes longer than overdueDelay.
// All calls in a queue must choose their nodes in the same way.
func (q *batchQueue) add(c *lookupCall, attempt int) (overdue <-chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()

	// A full batch has nothing to gain from waiting.
	if q.next != nil && q.next.bytes+c.bytes > maxBatchBytes {
		q.next.release()
		q.next = nil
	}

	// The batch gets its own goroutine, because any of its callers may return before it ends.
	if q.next == nil {
		q.next = c.router.newLookupBatch(q, c.opts.PreferLeader)
		go q.send(q.next, attempt)
	}

	b := q.next
	b.calls = append(b.calls, c)
	b.bytes += c.bytes
	b.shards |= c.shards

	// If none of the shards that c needs is busy, holding the batch would only delay c.
	if c.shards&q.busy == 0 {
		b.release()
	}
	return b.overdue
}

// send waits until b may leave, and then runs it.
func (q *batchQueue) send(b *lookupBatch, attempt int) {
	// The timer may fire while a later batch is reusing b, so its function must not read b.overdue.
	overdue := b.overdue
	timer := time.AfterFunc(overdueDelay, func() { close(overdue) })
	defer timer.Stop()

	select {
	case <-b.released:
	case <-time.After(maxBatchDelay):
	}
	runtime.Gosched() // The calls that are ready to run, such as the rest of a frame, join first.

	// No call may join from here on, because it could get data from before it began.
	q.mu.Lock()
	if q.next == b {
		q.next = nil
	}
	q.last = b
	q.mu.Unlock()

	q.setBusy(b, b.shards)
	b.readAll(attempt)
	b.router.lookupBatches.Put(b)
}

// setBusy records the shards that have not answered b.
func (q *batchQueue) setBusy(b *lookupBatch, busy shardSet) {
	q.mu.Lock()
	defer q.mu.Unlock()

	// Several batches can be in flight, but only the latest one holds back the next.
	if q.last != b {
		return
	}

	q.busy = busy
	if q.next != nil && slices.ContainsFunc(q.next.calls, func(c *lookupCall) bool { return c.shards&busy == 0 }) {
		q.next.release()
	}
}
