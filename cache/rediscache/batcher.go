package rediscache

import (
	"context"
	"runtime"
	"sync"
	"time"

	"github.com/lianadb/liana/cache"
)

// maxSharedEntries limits the entries that several callers may put in one lookup.
const maxSharedEntries = 1024

// A batcher combines the requests of concurrent callers, such as the pages of one frame, into one lookup. The system
// calls, timers and goroutines of a round trip cost the gateway and Redis more than the keys of a typical page do.
//
// A lookup collects requests while the previous one is in flight, so an idle gateway adds no delay. It waits for at
// most maxDelay, so a stuck connection does not hold up later callers.
type batcher struct {
	tier     *Tier
	maxDelay time.Duration
	ctx      context.Context // of all lookups, so that no caller's deadline affects another caller
	cancel   context.CancelFunc
	senders  sync.WaitGroup

	mu    sync.Mutex
	last  *lookup       // the newest lookup, or nil
	full  chan struct{} // closing it sends last at once; nil if last accepts no more requests
	index keyIndex      // of last.reqs
	lists int           // in last.reqs
}

// skipped is the index of a request that a lookup does not include.
const skipped = -1

// join adds reqs to a lookup that has not been sent, and appends the index of each in that lookup. It returns nil if
// the batcher is closed.
func (b *batcher) join(reqs []cache.Request, indexes []int) (*lookup, []int) {
	lists := 0
	for i := range reqs {
		if reqs[i].Key.Kind == cache.KindNewestEdges {
			lists++
		}
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ctx.Err() != nil {
		return nil, nil
	}

	// The requests of a caller are never divided, so that it waits for only one lookup.
	if b.full == nil || len(b.last.reqs)+len(reqs) > maxSharedEntries || b.lists+lists > cache.MaxLists {
		b.startLocked(len(reqs))
	}
	for i := range reqs {
		indexes = append(indexes, b.addLocked(&reqs[i]))
	}
	return b.last, indexes
}

// startLocked starts a lookup whose first caller has n requests.
func (b *batcher) startLocked(n int) {
	if b.full != nil {
		close(b.full)
	}

	previous := b.last
	l := &lookup{tier: b.tier, fetched: make(chan struct{})}
	if previous != nil {
		// Under a steady load, consecutive lookups have similar sizes.
		l.reqs = make([]cache.Request, 0, len(previous.reqs)*5/4)
	}

	full := make(chan struct{})
	b.last, b.full, b.lists = l, full, 0
	b.index.reset(max(n, maxSharedEntries))
	b.senders.Go(func() { b.send(l, previous, full) })
}

// addLocked adds a request to b.last and returns its index. It skips the lists beyond cache.MaxLists, because a very
// large reply would time out and open the circuit breaker for all callers.
func (b *batcher) addLocked(req *cache.Request) int {
	l := b.last
	isList := req.Key.Kind == cache.KindNewestEdges
	if isList && b.lists == cache.MaxLists {
		return skipped
	}

	// Callers that need the same entry share one key and, after a miss, one load.
	i := b.index.findOrAdd(&req.Key)
	if i < len(l.reqs) {
		l.reqs[i].Min = max(l.reqs[i].Min, req.Min)
		return i
	}

	l.reqs = append(l.reqs, *req)
	if isList {
		b.lists++
	}
	return i
}

func (b *batcher) send(l, previous *lookup, full <-chan struct{}) {
	if previous != nil {
		select {
		case <-previous.fetched:
		case <-full:
		case <-time.After(b.maxDelay):
		}
	}

	// Yield, so that the remaining pages of the frame can add their requests.
	runtime.Gosched()

	// The lookup must accept no more requests, because run reads them without the lock.
	b.mu.Lock()
	if b.last == l {
		b.full = nil
	}
	b.mu.Unlock()

	l.run(b.ctx)
}

// close cancels all lookups and waits for them.
func (b *batcher) close() {
	b.mu.Lock()
	b.cancel()
	b.mu.Unlock()

	b.senders.Wait()
}
