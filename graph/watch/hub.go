package watch

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/wait"
)

// Hub serves the watches of one node. The watches share one change log reader (feed) per shard.
type Hub struct {
	ctx  context.Context // canceled when the node shuts down
	meta *graph.Metadata
	read func(context.Context, graph.ChangesRequest) (graph.ChangeRows, error)
	ids  Annotator

	mu      sync.Mutex
	feeds   map[uint32]*feed
	origins map[uint32]*graph.SplitOrigin // the value is nil for a shard created at bootstrap
}

// An Annotator fills in the string IDs of the vertices in changes. The timeline argument identifies
// the data history that the changes belong to.
type Annotator interface {
	AnnotateChanges(ctx context.Context, timeline uint64, changes []graph.Change) error
}

// NewHub returns a Hub that calls the read function to fetch changes. Canceling ctx stops the Hub's
// background readers.
func NewHub(
	ctx context.Context, meta *graph.Metadata, read func(context.Context, graph.ChangesRequest) (graph.ChangeRows, error),
	ids Annotator,
) *Hub {
	return &Hub{ctx: ctx, meta: meta, read: read, ids: ids, feeds: map[uint32]*feed{}, origins: map[uint32]*graph.SplitOrigin{}}
}

// subscribe returns the shared reader of a shard's change log, starting it if needed. The reader
// stops when its last subscriber unsubscribes.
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

// splitOrigin returns the split that created a shard, or nil for an initial shard. The result is cached.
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

// readBatch reads and decodes changes directly from a shard.
func (h *Hub) readBatch(ctx context.Context, req graph.ChangesRequest) (*changeBatch, error) {
	rows, err := h.read(ctx, req)
	if err != nil {
		return nil, err
	}
	h.meta.ObserveTimeline(rows.Timeline)
	b := &changeBatch{after: req.After, through: rows.Through, floor: rows.Floor, timeline: rows.Timeline, owners: rows.Owners}
	if b.changes, err = codec.DecodeChanges(rows.Rows, req.After); err != nil {
		return nil, fmt.Errorf("shard %d: decoding changes after sequence number %d: %w", req.Shard, req.After, err)
	}
	b.size, b.full = len(b.changes)*changeOverhead+rows.Size(), rows.More()
	if err := h.ids.AnnotateChanges(ctx, b.timeline, b.changes); err != nil {
		return nil, err
	}
	for i := range b.changes {
		b.size += 2 * (len(b.changes[i].StringID) + len(b.changes[i].PeerStringID)) // decoded and converted
	}
	return b, nil
}

// startPositions returns the sequence number at which the watch starts in each slot range. The
// ranges come from the resume token. Without a token, there is one range per shard.
func (h *Hub) startPositions(ctx context.Context, q *Query) ([]rangePosition, error) {
	t, err := parseResumeToken(q.Token)
	if err != nil {
		return nil, err
	}
	if t != nil {
		if err := h.meta.CheckTimeline(t.Timeline); err != nil {
			return nil, err
		}
		// Each range costs a goroutine. A real token has one range per shard, so reject a token
		// with many more. The margin allows for splits that this node has not seen yet.
		if limit := 2*len(h.meta.Owners()) + 64; len(t.Ranges) > limit {
			return nil, graph.Invalidf("resume_token", "an unmodified token from an earlier watch",
				"the token has too many slot ranges (%d)", len(t.Ranges))
		}
		return t.Ranges, nil
	}
	if q.Start > StartOldest {
		return nil, graph.Invalidf("start", "NOW, OLDEST", "unknown start mode %d", q.Start)
	}
	for start := time.Now(); ; {
		ranges, err := h.logPositions(ctx, q.Start)
		if err == nil || !errors.Is(err, errOwnersMoved) || time.Since(start) > 10*time.Second {
			return ranges, err
		}
		if err := wait.Sleep(ctx, retryDelay); err != nil {
			return nil, err
		}
	}
}

// errOwnersMoved means that a shard was split while the start positions were being read.
var errOwnersMoved = fmt.Errorf("a shard was split while the watch was starting: %w", graph.ErrUnreachable)

// logPositions returns the newest or the oldest sequence number in each shard's change log,
// depending on start.
func (h *Hub) logPositions(ctx context.Context, start Start) ([]rangePosition, error) {
	var ranges []rangePosition
	for _, c := range h.meta.Owners() {
		rows, err := h.read(ctx, graph.ChangesRequest{Shard: c.Shard, After: graph.ChangesNow})
		if err != nil {
			return nil, err
		}
		h.meta.ObserveTimeline(rows.Timeline)
		h.meta.ObserveOwners(rows.Owners)
		if own := graph.Owners(rows.Owners).OfShard(c.Shard); own == nil || own.First != c.First || own.Last != c.Last {
			return nil, errOwnersMoved
		}
		p := rangePosition{First: c.First, Last: c.Last, Pos: rows.Through}
		if start == StartOldest {
			if p.Pos, err = h.oldestPosition(ctx, rows); err != nil {
				return nil, err
			}
		}
		ranges = append(ranges, p)
	}
	return ranges, nil
}

// oldestPosition returns the earliest sequence number from which a shard's slots can be watched. If
// the shard was created by a split and still has its entire change log, the search continues in the
// parent shard's log.
func (h *Hub) oldestPosition(ctx context.Context, rows graph.ChangeRows) (uint64, error) {
	for rows.Origin != nil && rows.Floor == rows.Origin.Base {
		parent, err := h.read(ctx, graph.ChangesRequest{Shard: rows.Origin.Parent, After: graph.ChangesNow})
		if err != nil {
			return 0, err
		}
		if parent.Floor >= rows.Floor {
			break
		}
		rows = parent
	}
	return rows.Floor, nil
}
