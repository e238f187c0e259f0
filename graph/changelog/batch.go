package changelog

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// Source fetches encoded change log rows from a replica.
type Source func(context.Context, graph.ChangesRequest) (graph.ChangeRows, error)

// Batch holds the changes of a shard with positions in (After, Through], and the shard's
// metadata from the same view. Cursors do not modify a Batch, so they can share it.
type Batch struct {
	graph.ChangeRows
	Shard   uint32
	After   graph.Position
	Changes []graph.Change // in order; they share memory with Rows

	// lost is set if the shard has confirmed that it ends at Through, although the reader had seen a later position.
	lost bool
}

// Lists selects the edge lists whose changes a Batch includes. Changes of counters and splits are
// always included.
type Lists bool

// Values of Lists.
const (
	AllLists      Lists = true
	OutgoingLists Lists = false
)

// Read fetches and decodes one batch. Use a Cursor to check that the batch continues earlier ones.
func Read(ctx context.Context, source Source, req graph.ChangesRequest, lists Lists) (*Batch, error) {
	b, err := source.fetch(ctx, req)
	if err != nil {
		return nil, err
	}

	if lists == AllLists { // Most positions have one change, but the log can have large gaps.
		b.Changes = make([]graph.Change, 0, min(b.Through-b.After, graph.Position(b.Size())))
	}
	for _, row := range b.Rows {
		if err := codec.ForEachChange(row, req.After, func(c *graph.Change) {
			if lists == AllLists || c.List.Dir == graph.Out {
				b.Changes = append(b.Changes, *c)
			}
		}); err != nil {
			return nil, fmt.Errorf("shard %d: decoding changes after position %d: %w", req.Shard, req.After, err)
		}
	}
	return b, nil
}

// fetch is like Read, but does not decode the rows.
func (s Source) fetch(ctx context.Context, req graph.ChangesRequest) (*Batch, error) {
	rows, err := s(ctx, req)
	if err != nil {
		return nil, err
	}
	if req.After == graph.ChangesNow || rows.Through >= req.After {
		return &Batch{ChangeRows: rows, Shard: req.Shard, After: req.After}, nil
	}

	// The reader is ahead of a replica that takes itself for the leader.
	b, err := ReadHead(ctx, s.fetch, req.Shard, req.After)
	if err != nil {
		return nil, err
	}
	b.After = req.After
	b.Through = min(b.Through, req.After)
	return b, nil
}

// ReadHead returns the end of a shard's log, for a reader that has seen the changes up to the position seen. It is the
// only place that decides whether a shard that ends before such a position has lost changes. Cursor.Diverges reports
// the result.
//
// A linearizable read cannot decide that, because the reader may have seen a change on a replica that has applied it
// before the leader. A tick fails on a deposed leader, and makes the current one apply all committed changes.
func ReadHead(
	ctx context.Context, read func(context.Context, graph.ChangesRequest) (*Batch, error),
	shard uint32, seen graph.Position,
) (*Batch, error) {
	head, err := read(ctx, graph.ChangesRequest{Shard: shard, After: graph.ChangesNow})
	if err != nil || head.Through >= seen {
		return head, err
	}

	head, err = read(ctx, graph.ChangesRequest{Shard: shard, After: graph.ChangesNow, Tick: true})
	if err != nil {
		return nil, err
	}
	head.lost = head.Through < seen
	return head, nil
}

// Cut returns about limit changes from the start of changes, which end at the position
// through. It also returns the position at which that part ends. It never separates changes
// with the same position, because a reader could not resume between them.
func Cut(changes []graph.Change, limit int, through graph.Position) (part []graph.Change, end graph.Position) {
	for n := limit; n < len(changes); n++ {
		if end = changes[n-1].Position; end != changes[n].Position {
			return changes[:n], end
		}
	}
	return changes, through
}
