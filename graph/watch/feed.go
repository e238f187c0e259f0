package watch

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/wait"
	"github.com/lianadb/liana/kv"
)

// Bounds of a feed.
const (
	// feedBufferBytes is how much memory the newest changes of a shard that a feed keeps take.
	feedBufferBytes = 16 << 20
	// feedPollTimeout is how long a feed waits at a shard for a change before it asks anew.
	feedPollTimeout = time.Second
	// retryDelay is how long it waits after an error.
	retryDelay = 100 * time.Millisecond
	// feedReadInterval is the time between two reads that bring something: under load all watches
	// share fewer and larger batches.
	feedReadInterval = 10 * time.Millisecond
	// changeOverhead is what a change takes beside its row, with its form.
	changeOverhead = 300
)

// Hub are the feeds of all shards: who follows changes on one node shares the reading of
// them. A feed runs as long as somebody uses it.
type Hub struct {
	ctx  context.Context // canceled when the node shuts down
	meta *graph.Metadata
	read func(context.Context, graph.ChangesRequest) (graph.ChangeRows, error)

	mu      sync.Mutex
	feeds   map[uint32]*feed
	origins map[uint32]*graph.SplitOrigin // nil: of a shard that was not split off
}

func NewHub(ctx context.Context, meta *graph.Metadata, read func(context.Context, graph.ChangesRequest) (graph.ChangeRows, error)) *Hub {
	return &Hub{ctx: ctx, meta: meta, read: read, feeds: map[uint32]*feed{}, origins: map[uint32]*graph.SplitOrigin{}}
}

// feed keeps the newest changes of a shard.
type feed struct {
	hub         *Hub
	shard       uint32
	subscribers int // guarded by feeds.mu
	stop        context.CancelFunc

	done    sync.WaitGroup
	changed wait.Notifier
	mu      sync.Mutex
	started bool
	head    uint64 // position up to which the shard was read
	// batches follow one another without a gap, up to head.
	batches []*changeBatch
	size    int
	err     error // of the last attempt to read
}

// changeBatch is a run of changes of a shard. Only its forms are made later.
type changeBatch struct {
	after, through uint64
	floor          uint64
	timeline       uint64
	owners         graph.Owners
	changes        []graph.Change
	size           int
	full           bool // there may be more

	mu        sync.Mutex
	converted []any // of the changes, as Query.Form makes them; nil: not made yet
}

// convert returns the forms of the changes. An error is not kept: a newer schema may mend it.
func (b *changeBatch) convert(convert func(*graph.Change) (any, error)) ([]any, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.converted != nil {
		return b.converted, nil
	}
	converted := make([]any, len(b.changes))
	for i := range b.changes {
		if b.changes[i].Kind == graph.SlotsMoved {
			continue // told to nobody
		}
		var err error
		if converted[i], err = convert(&b.changes[i]); err != nil {
			return nil, err
		}
	}
	b.converted = converted
	return converted, nil
}

// subscribe returns the feed of a shard, running; leave is called when it is needed no more.
func (h *Hub) subscribe(id uint32) (f *feed, unsubscribe func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f = h.feeds[id]
	if f == nil {
		ctx, cancel := context.WithCancel(h.ctx)
		f = &feed{hub: h, shard: id, stop: cancel}
		h.feeds[id] = f
		if ctx.Err() == nil {
			f.done.Go(func() { f.run(ctx) })
		}
	}
	f.subscribers++
	return f, sync.OnceFunc(func() {
		h.mu.Lock()
		f.subscribers--
		last := f.subscribers == 0
		if last {
			delete(h.feeds, id)
		}
		h.mu.Unlock()
		if last {
			f.stop()
			f.done.Wait()
		}
	})
}

// splitOrigin tells of which shard one was split off. Shards never change that.
func (h *Hub) splitOrigin(ctx context.Context, id uint32) (*graph.SplitOrigin, error) {
	h.mu.Lock()
	b, known := h.origins[id]
	h.mu.Unlock()
	if known {
		return b, nil
	}
	rows, err := h.read(ctx, graph.ChangesRequest{Shard: id, After: graph.ChangesNow})
	if err != nil {
		return nil, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.origins[id] = rows.Origin
	return rows.Origin, nil
}

// readBatch reads changes past a position at the shard itself.
func (h *Hub) readBatch(ctx context.Context, req graph.ChangesRequest) (*changeBatch, error) {
	rows, err := h.read(ctx, req)
	if err != nil {
		return nil, err
	}
	h.meta.ObserveTimeline(rows.Timeline)
	b := &changeBatch{after: req.After, through: rows.Through, floor: rows.Floor, timeline: rows.Timeline, owners: rows.Owners}
	if b.changes, err = codec.DecodeChanges(rows.Rows, req.After); err != nil {
		return nil, fmt.Errorf("shard %d: changes past %d: %w", req.Shard, req.After, err)
	}
	b.size, b.full = len(b.changes)*changeOverhead+rows.Size(), rows.More()
	return b, nil
}

// run reads the log on and on.
func (f *feed) run(ctx context.Context) {
	for ctx.Err() == nil {
		req := graph.ChangesRequest{Shard: f.shard, After: graph.ChangesNow}
		if f.started {
			req.After, req.Wait = f.head, feedPollTimeout
		}
		b, err := f.hub.readBatch(ctx, req)
		f.update(b, err)
		switch {
		case err != nil:
			_ = wait.Sleep(ctx, retryDelay)
		case len(b.changes) > 0 && !b.full:
			_ = wait.Sleep(ctx, feedReadInterval)
		}
	}
}

func (f *feed) update(b *changeBatch, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case err != nil:
		f.err = err
	case !f.started:
		f.started, f.head, f.err = true, b.through, nil
	case b.floor > f.head: // what readers missed they learn when they ask for it
		f.head, f.batches, f.size, f.err = max(b.floor, b.through), nil, 0, nil
	case b.through > f.head:
		f.err = nil
		f.head = b.through
		f.batches = append(f.batches, b)
		for f.size += b.size; f.size > feedBufferBytes && len(f.batches) > 1; {
			f.size -= f.batches[0].size
			f.batches = f.batches[1:]
		}
	default:
		f.err = nil
		return // nothing new: nobody needs to wake
	}
	f.changed.Notify()
}

// next returns a batch that tells what comes past a position, once there is something.
func (f *feed) next(ctx context.Context, after uint64) (*changeBatch, error) {
	for {
		changed := f.changed.Changed()
		b, behind, err := f.lookup(after)
		switch {
		case err != nil:
			return nil, err
		case b != nil:
			return b, nil
		case behind:
			// A replica that has not come so far yet may answer: there is more, and perhaps
			// nothing that wakes who waits for it.
			b, err := f.hub.readBatch(ctx, graph.ChangesRequest{Shard: f.shard, After: after, Wait: feedPollTimeout})
			if err != nil || b.through > after || b.floor > after {
				return b, err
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

// lookup returns the batch of what is kept that goes on past a position. behind: it was kept
// once, or never.
func (f *feed) lookup(after uint64) (b *changeBatch, behind bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err != nil && !graph.CanRetryRead(f.err) && !errors.Is(f.err, context.Canceled) {
		return nil, false, f.err
	}
	if !f.started || after >= f.head {
		return nil, false, nil
	}
	for _, b := range f.batches {
		if b.after <= after && after < b.through {
			return b, false, nil
		}
	}
	return nil, true, nil
}
