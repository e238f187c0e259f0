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
	rows, err := source(ctx, req)
	if err != nil {
		return nil, err
	}

	b := &Batch{ChangeRows: rows, Shard: req.Shard, After: req.After}
	if lists == AllLists { // Most positions have one change, but the log can have large gaps.
		b.Changes = make([]graph.Change, 0, min(b.Through-b.After, graph.Position(b.Size())))
	}
	for _, row := range rows.Rows {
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

// EdgeRows selects the changes of visible edges that were committed after the given time, in Unix
// microseconds. It passes them to emit in order, as rows of about graph.MaxChangeBytes in total.
func EdgeRows(rows [][]byte, after int64, emit func(rows [][]byte) error) error {
	var batch [][]byte
	size := 0
	for _, row := range rows {
		in := codec.ReadRow(row)
		for in.CommitTime > after && in.Next() {
			if in.Rec.Kind > codec.RecUpdate {
				continue
			}

			out := codec.RowWriter{ChangeLog: true, CommitTime: in.CommitTime}
			out.Add(&in.Rec)
			batch = append(batch, out.Buf)
			size += len(out.Buf)

			if size >= graph.MaxChangeBytes {
				if err := emit(batch); err != nil {
					return err
				}
				batch = nil
				size = 0
			}
		}
		if err := in.Err(); err != nil {
			return err
		}
	}

	if size == 0 {
		return nil
	}
	return emit(batch)
}
