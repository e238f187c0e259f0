package watch

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wait"
)

const (
	// feedBufferBytes limits the memory for the recent changes of one shard.
	feedBufferBytes = 16 << 20
	// feedPollTimeout is how long one read waits for a new change.
	feedPollTimeout = time.Second
	// retryDelay is the pause after a failed read.
	retryDelay = 100 * time.Millisecond
	// catchUpTimeout is how long a watch that is behind its feed waits for an unavailable shard.
	catchUpTimeout = 10 * time.Second
	// feedReadInterval is the pause after a read that returned changes. It makes batches larger
	// under load.
	feedReadInterval = 10 * time.Millisecond
	// changeOverhead estimates the bytes of memory that a buffered change uses in addition to its
	// encoded form.
	changeOverhead = 300
)

var errFeedDiverged = errors.New("the feed has read changes that its shard has lost")

// changeBatch is a buffered batch. Only its converted field is mutable.
type changeBatch struct {
	*changelog.Batch
	size int // estimated bytes of memory

	mu        sync.Mutex
	converted []any // cached results of Query.Convert, or nil
}

// convert applies the given function to each change and caches the results for all watches. It does
// not cache errors, because the conversion may succeed with a newer schema.
func (b *changeBatch) convert(convert func(*graph.Change) (any, error)) ([]any, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.converted != nil {
		return b.converted, nil
	}
	converted := make([]any, len(b.Changes))
	for i := range b.Changes {
		if b.Changes[i].Kind == graph.SlotsMoved {
			continue // Splits are never emitted.
		}
		var err error
		if converted[i], err = convert(&b.Changes[i]); err != nil {
			return nil, err
		}
	}
	b.converted = converted
	return converted, nil
}

// feed tails the change log of one shard and buffers the latest changes.
type feed struct {
	hub         *Hub
	shard       uint32
	subscribers int // guarded by hub.mu
	stop        context.CancelFunc

	done    sync.WaitGroup
	changed wait.Notifier
	// diverged is set if the shard has lost changes that the feed has read. A new feed then replaces this one.
	diverged atomic.Bool

	mu      sync.Mutex
	started bool
	head    changelog.Cursor // up to which the shard was read; it has no slots
	// batches holds the most recent changes without gaps, up to the position in head.
	batches []*changeBatch
	size    int
	err     error // error of the last read
}

// run tails the log until ctx is done.
func (f *feed) run(ctx context.Context) {
	for ctx.Err() == nil {
		req := graph.ChangesRequest{Shard: f.shard, After: graph.ChangesNow}
		if f.started {
			req.After = f.head.After
			req.Wait = feedPollTimeout
		}
		b, err := f.hub.readBatch(ctx, req)
		if err == nil && f.head.Diverges(b.Batch) {
			f.diverged.Store(true)
			f.update(nil, errFeedDiverged)
			return
		}

		f.update(b, err)
		switch {
		case err != nil:
			_ = wait.Sleep(ctx, retryDelay)
		case len(b.Changes) > 0 && !b.More():
			_ = wait.Sleep(ctx, feedReadInterval)
		}
	}
}

func (f *feed) update(b *changeBatch, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.err = err
	if err == nil {
		f.dropTrimmed(b.Trimmed)
	}

	switch {
	case err != nil:
	case !f.started:
		f.started = true
		f.head.Seek(b.Through, b.History)
	case b.Trimmed > f.head.After: // Unread changes were trimmed; subscribers get a TrimmedError.
		f.head.Seek(max(b.Trimmed, b.Through), b.History)
		f.batches = nil
		f.size = 0
	case b.Through > f.head.After:
		f.head.Seek(b.Through, b.History)
		f.batches = append(f.batches, b)
		f.size += b.size
		for f.size > feedBufferBytes && len(f.batches) > 1 {
			f.dropOldest()
		}
	default:
		return // There is nothing new to wake subscribers for.
	}

	f.changed.Notify()
}

// dropTrimmed removes the batches that the change log no longer holds. Otherwise an old resume
// token could read deleted data from the buffer of a quiet shard long after the log's age limit.
func (f *feed) dropTrimmed(trimmed graph.Position) {
	for len(f.batches) > 0 && f.batches[0].Through <= trimmed {
		f.dropOldest()
	}
}

func (f *feed) dropOldest() {
	f.size -= f.batches[0].size
	f.batches[0] = nil
	f.batches = f.batches[1:]
}

// next returns the batch that holds the first change with a position > after. It blocks
// until there is such a change.
func (f *feed) next(ctx context.Context, after graph.Position) (*changeBatch, error) {
	for {
		changed := f.changed.Changed()
		b, behind, err := f.lookup(after)
		switch {
		case err != nil:
			return nil, err
		case b != nil:
			return b, nil
		case behind:
			// This read may reach a lagging replica and return nothing. In that case, read again instead of
			// waiting on f.changed: the feed has already passed these changes and may never signal again.
			b, err := f.readUnbuffered(ctx, after)
			if err != nil {
				return b, err
			}
			if b.Through != after || b.Trimmed > after {
				return b, nil
			}
			continue
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-f.hub.ctx.Done():
			return nil, kv.ErrClosed
		}
	}
}

// readUnbuffered reads the changes after a position from the shard. It repeats a failed read for catchUpTimeout, so
// that a slow election or a short outage does not disconnect the watcher.
func (f *feed) readUnbuffered(ctx context.Context, after graph.Position) (*changeBatch, error) {
	for start := time.Now(); ; {
		b, err := f.hub.readBatch(ctx, graph.ChangesRequest{Shard: f.shard, After: after, Wait: feedPollTimeout})
		if !graph.CanRetryRead(err) || time.Since(start) >= catchUpTimeout {
			return b, err
		}
		if err := wait.Sleep(ctx, retryDelay); err != nil {
			return nil, err
		}
	}
}

// lookup returns the buffered batch that holds the first change with a position > after. The
// result behind is true if that change is older than the buffer.
func (f *feed) lookup(after graph.Position) (b *changeBatch, behind bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err != nil && !graph.CanRetryRead(f.err) && !errors.Is(f.err, context.Canceled) {
		return nil, false, f.err
	}
	if !f.started || after >= f.head.After {
		return nil, false, nil
	}
	for _, b := range f.batches {
		if b.After <= after && after < b.Through {
			return b, false, nil
		}
	}
	return nil, true, nil
}
