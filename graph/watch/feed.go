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
	// feedBytes is how much memory the newest changes of a shard that a feed keeps take.
	feedBytes = 16 << 20
	// feedWait is how long a feed waits at a shard for a change before it asks anew.
	feedWait = time.Second
	// feedPause is how long it waits after an error.
	feedPause = 100 * time.Millisecond
	// feedPace is the time between two reads that bring something: under load all watches
	// share fewer and larger batches.
	feedPace = 10 * time.Millisecond
	// changeBytes is what a change takes beside its row, with its form.
	changeBytes = 300
)

// Hub are the feeds of all shards: who follows changes on one node shares the reading of
// them. A feed runs as long as somebody uses it.
type Hub struct {
	ctx   context.Context // canceled when the node shuts down
	graph *graph.Metadata
	read  func(context.Context, graph.ChangesRequest) (graph.ChangeRows, error)

	mu     sync.Mutex
	of     map[uint32]*feed
	births map[uint32]*graph.SplitOrigin // nil: of a shard that was not split off
}

func NewHub(ctx context.Context, g *graph.Metadata, read func(context.Context, graph.ChangesRequest) (graph.ChangeRows, error)) *Hub {
	return &Hub{ctx: ctx, graph: g, read: read, of: map[uint32]*feed{}, births: map[uint32]*graph.SplitOrigin{}}
}

// feed keeps the newest changes of a shard.
type feed struct {
	feeds *Hub
	shard uint32
	users int // guarded by feeds.mu
	stop  context.CancelFunc

	done  sync.WaitGroup
	moved wait.Notifier
	mu    sync.Mutex
	begun bool
	head  uint64 // position up to which the shard was read
	// batches follow one another without a gap, up to head.
	batches []*changeBatch
	size    int
	err     error // of the last attempt to read
}

// changeBatch is a run of changes of a shard. Only its forms are made later.
type changeBatch struct {
	past, through uint64
	floor         uint64
	timeline      uint64
	owners        graph.Owners
	changes       []graph.Change
	size          int
	full          bool // there may be more

	forming sync.Mutex
	forms   []any // of the changes, as Query.Form makes them; nil: not made yet
}

// formed returns the forms of the changes. An error is not kept: a newer schema may mend it.
func (b *changeBatch) formed(form func(*graph.Change) (any, error)) ([]any, error) {
	b.forming.Lock()
	defer b.forming.Unlock()
	if b.forms != nil {
		return b.forms, nil
	}
	forms := make([]any, len(b.changes))
	for i := range b.changes {
		if b.changes[i].Kind == graph.SlotsMoved {
			continue // told to nobody
		}
		var err error
		if forms[i], err = form(&b.changes[i]); err != nil {
			return nil, err
		}
	}
	b.forms = forms
	return forms, nil
}

// join returns the feed of a shard, running; leave is called when it is needed no more.
func (fs *Hub) join(id uint32) (f *feed, leave func()) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	f = fs.of[id]
	if f == nil {
		ctx, cancel := context.WithCancel(fs.ctx)
		f = &feed{feeds: fs, shard: id, stop: cancel}
		fs.of[id] = f
		if ctx.Err() == nil {
			f.done.Go(func() { f.run(ctx) })
		}
	}
	f.users++
	return f, sync.OnceFunc(func() {
		fs.mu.Lock()
		f.users--
		last := f.users == 0
		if last {
			delete(fs.of, id)
		}
		fs.mu.Unlock()
		if last {
			f.stop()
			f.done.Wait()
		}
	})
}

// birth tells of which shard one was split off. Shards never change that.
func (fs *Hub) birth(ctx context.Context, id uint32) (*graph.SplitOrigin, error) {
	fs.mu.Lock()
	b, known := fs.births[id]
	fs.mu.Unlock()
	if known {
		return b, nil
	}
	rows, err := fs.read(ctx, graph.ChangesRequest{Shard: id, After: graph.ChangesNow})
	if err != nil {
		return nil, err
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.births[id] = rows.Origin
	return rows.Origin, nil
}

// batch reads changes past a position at the shard itself.
func (fs *Hub) batch(ctx context.Context, want graph.ChangesRequest) (*changeBatch, error) {
	rows, err := fs.read(ctx, want)
	if err != nil {
		return nil, err
	}
	fs.graph.ObserveTimeline(rows.Timeline)
	b := &changeBatch{past: want.After, through: rows.Through, floor: rows.Floor, timeline: rows.Timeline, owners: rows.Owners}
	if b.changes, err = codec.DecodeChanges(rows.Rows, want.After); err != nil {
		return nil, fmt.Errorf("shard %d: changes past %d: %w", want.Shard, want.After, err)
	}
	b.size, b.full = len(b.changes)*changeBytes+rows.Size(), rows.More()
	return b, nil
}

// run reads the log on and on.
func (f *feed) run(ctx context.Context) {
	for ctx.Err() == nil {
		want := graph.ChangesRequest{Shard: f.shard, After: graph.ChangesNow}
		if f.begun {
			want.After, want.Wait = f.head, feedWait
		}
		b, err := f.feeds.batch(ctx, want)
		f.take(b, err)
		switch {
		case err != nil:
			_ = wait.Sleep(ctx, feedPause)
		case len(b.changes) > 0 && !b.full:
			_ = wait.Sleep(ctx, feedPace)
		}
	}
}

func (f *feed) take(b *changeBatch, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case err != nil:
		f.err = err
	case !f.begun:
		f.begun, f.head, f.err = true, b.through, nil
	case b.floor > f.head: // what readers missed they learn when they ask for it
		f.head, f.batches, f.size, f.err = max(b.floor, b.through), nil, 0, nil
	case b.through > f.head:
		f.err = nil
		f.head = b.through
		f.batches = append(f.batches, b)
		for f.size += b.size; f.size > feedBytes && len(f.batches) > 1; {
			f.size -= f.batches[0].size
			f.batches = f.batches[1:]
		}
	default:
		f.err = nil
		return // nothing new: nobody needs to wake
	}
	f.moved.Notify()
}

// next returns a batch that tells what comes past a position, once there is something.
func (f *feed) next(ctx context.Context, past uint64) (*changeBatch, error) {
	for {
		moved := f.moved.Changed()
		b, behind, err := f.look(past)
		switch {
		case err != nil:
			return nil, err
		case b != nil:
			return b, nil
		case behind:
			// A replica that has not come so far yet may answer: there is more, and perhaps
			// nothing that wakes who waits for it.
			b, err := f.feeds.batch(ctx, graph.ChangesRequest{Shard: f.shard, After: past, Wait: feedWait})
			if err != nil || b.through > past || b.floor > past {
				return b, err
			}
			continue
		}
		select {
		case <-moved:
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-f.feeds.ctx.Done():
			return nil, kv.ErrClosed
		}
	}
}

// look returns the batch of what is kept that goes on past a position. behind: it was kept
// once, or never.
func (f *feed) look(past uint64) (b *changeBatch, behind bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err != nil && !graph.CanRetryRead(f.err) && !errors.Is(f.err, context.Canceled) {
		return nil, false, f.err
	}
	if !f.begun || past >= f.head {
		return nil, false, nil
	}
	for _, b := range f.batches {
		if b.past <= past && past < b.through {
			return b, false, nil
		}
	}
	return nil, true, nil
}
