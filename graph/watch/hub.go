package watch

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/kv/wait"
)

// Hub serves the watches of one node. The watches share one change log reader (feed) per shard.
type Hub struct {
	ctx  context.Context // canceled when the node shuts down
	meta *graph.Metadata
	read changelog.Source
	ids  Annotator

	mu      sync.Mutex
	feeds   map[uint32]*feed
	origins map[uint32]*graph.SplitOrigin // the value is nil for a shard created at bootstrap
}

// An Annotator fills in the string IDs of the vertices in changes.
type Annotator interface {
	AnnotateChanges(ctx context.Context, changes []graph.Change) error
}

// NewHub returns a Hub that calls the read function to fetch changes. Canceling ctx stops the Hub's
// background readers.
func NewHub(ctx context.Context, meta *graph.Metadata, read changelog.Source, ids Annotator) *Hub {
	return &Hub{
		ctx:     ctx,
		meta:    meta,
		read:    read,
		ids:     ids,
		feeds:   map[uint32]*feed{},
		origins: map[uint32]*graph.SplitOrigin{},
	}
}

// subscribe returns the shared reader of a shard's change log, starting it if needed. The reader
// stops when its last subscriber unsubscribes.
func (h *Hub) subscribe(id uint32) *feed {
	h.mu.Lock()
	defer h.mu.Unlock()
	f := h.feeds[id]
	if f == nil || f.diverged.Load() {
		ctx, cancel := context.WithCancel(h.ctx)
		f = &feed{hub: h, shard: id, stop: cancel}
		h.feeds[id] = f
		if ctx.Err() == nil {
			f.done.Go(func() { f.run(ctx) })
		}
	}
	f.subscribers++
	return f
}

// unsubscribe undoes a call to subscribe. It ignores a nil feed.
func (h *Hub) unsubscribe(f *feed) {
	if f == nil {
		return
	}
	h.mu.Lock()
	f.subscribers--
	last := f.subscribers == 0
	if last && h.feeds[f.shard] == f {
		delete(h.feeds, f.shard)
	}
	h.mu.Unlock()
	if last {
		f.stop()
		f.done.Wait()
	}
}

// splitOrigin returns the split that created a shard, or nil for an initial shard. The result is cached.
func (h *Hub) splitOrigin(ctx context.Context, id uint32) (*graph.SplitOrigin, error) {
	h.mu.Lock()
	b, known := h.origins[id]
	h.mu.Unlock()
	if known {
		return b, nil
	}
	head, err := h.head(ctx, id)
	if err != nil {
		return nil, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.origins[id] = head.Origin
	return head.Origin, nil
}

// head returns the current bounds of a shard's change log.
func (h *Hub) head(ctx context.Context, shard uint32) (*changeBatch, error) {
	return h.readBatch(ctx, graph.ChangesRequest{Shard: shard, After: graph.ChangesNow})
}

// verify returns an error if a shard may have lost changes that a cursor has passed. A feed cannot show that for a
// cursor that is ahead of it. verify waits for a shard that is unavailable.
func (h *Hub) verify(ctx context.Context, at changelog.Cursor) error {
	for at.First <= at.Last {
		shard := h.meta.Owners().OfSlot(at.First).Shard
		head, err := changelog.ReadHead(ctx, h.readLog, shard, at.After)
		if err != nil && !graph.CanRetryRead(err) {
			return err
		}
		if err != nil || !head.Owners.OfShard(shard).Owns(at.First) {
			if err := wait.Sleep(ctx, retryDelay); err != nil {
				return err
			}
			continue
		}

		switch {
		case at.Diverges(head):
			return fmt.Errorf("%w; either restore a backup to get them back, "+
				"or discard the data that was built from them and start again without the token", at.Check(head))
		case at.PrecedesRecovery(head):
			return &graph.TrimmedError{Shard: shard, Requested: at.After, Oldest: head.Trimmed, Recovered: true}
		}
		at.First = head.Owners.OfShard(shard).Last + 1
	}
	return nil
}

// readLog reads changes directly from a shard. It updates the node's slot owners.
func (h *Hub) readLog(ctx context.Context, req graph.ChangesRequest) (*changelog.Batch, error) {
	b, err := changelog.Read(ctx, h.read, req, changelog.OutgoingLists)
	if err != nil {
		return nil, err
	}
	h.meta.ObserveOwners(b.Owners)
	return b, nil
}

// readBatch is like readLog, but also fills in the string IDs.
func (h *Hub) readBatch(ctx context.Context, req graph.ChangesRequest) (*changeBatch, error) {
	b, err := h.readLog(ctx, req)
	if err != nil {
		return nil, err
	}
	if err := h.ids.AnnotateChanges(ctx, b.Changes); err != nil {
		return nil, err
	}
	size := b.Size()
	for i := range b.Changes {
		// Decoded and converted.
		size += changeOverhead + 2*(len(b.Changes[i].StringID)+len(b.Changes[i].NeighborStringID))
	}
	return &changeBatch{Batch: b, size: size}, nil
}

// startCursors returns the cursors at which a watch starts. They come from the resume token. Without
// a token, there is one cursor per shard.
func (h *Hub) startCursors(ctx context.Context, q *Query) (resumeToken, error) {
	t, err := parseResumeToken(q.Cluster, q.Token)
	if err != nil {
		return nil, err
	}

	if t != nil {
		// Each range costs a goroutine. A real token has one range per shard, so reject a token
		// with many more. The margin allows for splits that this node has not seen yet.
		if limit := 2*len(h.meta.Owners()) + 64; len(t) > limit {
			return nil, graph.Invalidf("resume_token", "an unmodified token from an earlier watch",
				"the token has too many slot ranges (%d)", len(t))
		}
		return t, nil
	}

	if q.Start > StartOldest {
		return nil, graph.Invalidf("start", "WATCH_START_NOW, WATCH_START_OLDEST", "unknown start mode %d", q.Start)
	}

	for start := time.Now(); ; {
		ranges, err := h.logCursors(ctx, q)
		if !errors.Is(err, errShardsChanged) || time.Since(start) > 10*time.Second {
			return ranges, err
		}
		if err := wait.Sleep(ctx, retryDelay); err != nil {
			return nil, err
		}
	}
}

var errShardsChanged = fmt.Errorf("a shard was split while the watch was starting: %w",
	graph.ErrUnreachable)

// logCursors returns a cursor at the newest or the oldest position of each shard, depending on q.Start.
func (h *Hub) logCursors(ctx context.Context, q *Query) (cursors resumeToken, err error) {
	for _, owner := range h.meta.Owners() {
		head, err := h.head(ctx, owner.Shard)
		if err != nil {
			return nil, err
		}
		if now := head.Owners.OfShard(owner.Shard); now == nil || *now != owner {
			return nil, errShardsChanged
		}

		c := changelog.Cursor{First: owner.First, Last: owner.Last}
		c.Seek(head.Through, head.History)
		if q.Start == StartOldest {
			if head, err = h.oldestLog(ctx, head); err != nil {
				return nil, err
			}
			c.Seek(head.Trimmed, head.History)
			if q.CompleteAfter != 0 && head.TrimmedTime > q.CompleteAfter {
				return nil, fmt.Errorf("the change log of shard %d is complete only after %s: %w", owner.Shard,
					time.UnixMicro(head.TrimmedTime).UTC().Format(time.RFC3339Nano), graph.ErrTrimmed)
			}
		}

		cursors = append(cursors, c)
	}

	return cursors, nil
}

// oldestLog returns the bounds of the log that has the oldest retained changes of a shard's slots. If
// the shard was created by a split and still has its entire change log, the search continues in the
// parent shard's log.
func (h *Hub) oldestLog(ctx context.Context, head *changeBatch) (*changeBatch, error) {
	for head.Origin != nil && head.Trimmed == head.Origin.Base {
		parent, err := h.head(ctx, head.Origin.Parent)
		if err != nil {
			return head, err
		}
		if parent.Trimmed >= head.Trimmed {
			return head, nil
		}
		head = parent
	}
	return head, nil
}
