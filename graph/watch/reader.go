package watch

import (
	"context"
	"errors"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
)

// readRange sends the changes that follow a cursor to w.updates until an error occurs. If a split
// divides the cursor's slots, readRange keeps only the first part.
func (w *watch) readRange(ctx context.Context, at changelog.Cursor) error {
	meta := w.hub.meta
	var f *feed
	defer func() { w.hub.unsubscribe(f) }()

	originOf := func(shard uint32) (*graph.SplitOrigin, error) { return w.hub.splitOrigin(ctx, shard) }
	for {
		owners := meta.Owners()
		update := rangeUpdate{cursors: at.Divide(owners)}
		if len(update.cursors) == 1 {
			shard, end, err := at.Locate(owners.OfSlot(at.First).Shard, originOf)
			if err != nil {
				return err
			}

			if f == nil || f.shard != shard || f.diverged.Load() {
				w.hub.unsubscribe(f)
				f = w.hub.subscribe(shard)
				if err := w.hub.verify(ctx, at); err != nil {
					return err
				}
			}

			update.Batch, err = w.readNext(ctx, f, &update.cursors[0], end)
			if errors.Is(err, errFeedDiverged) {
				continue // This cursor may precede the lost changes.
			}
			if errors.Is(err, changelog.ErrSplit) && !slices.Equal(owners, meta.Owners()) {
				continue // The read has told this node about the new owners.
			}
			if err != nil {
				return err
			}
		}

		at = update.cursors[0]
		select {
		case w.updates <- update:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// readNext advances the cursor over the next batch of a feed. It returns the changes that belong to
// the cursor's slots and match the filter.
func (w *watch) readNext(
	ctx context.Context, f *feed, at *changelog.Cursor, end graph.Position,
) (out Batch, err error) {
	b, err := f.next(ctx, at.After)
	if err != nil {
		return out, err
	}

	from, to, err := at.Advance(b.Batch, end)
	if err != nil {
		return out, err
	}

	var converted []any
	if w.query.Convert != nil {
		if converted, err = b.convert(w.query.Convert); err != nil {
			return out, err
		}
		out.Converted = make([]any, 0, to-from)
	}

	schema := w.hub.meta.Schema() // The schema can grow during a watch.
	for i := from; i < to; i++ {
		switch c := &b.Changes[i]; {
		case !at.Covers(c.Slot) || !w.query.Filter.Matches(schema, c):
		case w.query.Convert != nil:
			out.Converted = append(out.Converted, converted[i])
		default:
			out.Changes = append(out.Changes, *c)
		}
	}

	return out, nil
}
