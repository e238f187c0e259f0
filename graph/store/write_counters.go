package store

import (
	"context"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/counter"
)

// EditCounters applies edits and returns one result for each. The edits of one shard apply in order,
// with no other write between them. A retry with the same IDs (see package dedupe)
// returns the original results. An error means that nothing was changed.
func (w *Writer) EditCounters(ctx context.Context, edits []graph.CounterEdit) ([]graph.EditResult, error) {
	if err := w.meta.ValidateEdits(edits); err != nil {
		return nil, err
	}
	if err := w.checkCounterExpiries(edits); err != nil {
		return nil, err
	}

	needsSpace := slices.ContainsFunc(edits, func(e graph.CounterEdit) bool {
		return e.Kind != counter.Read && e.Kind != counter.Remove
	})
	if err := w.admit(ctx, !needsSpace); err != nil {
		return nil, err
	}

	now := time.Now()
	for i := range edits {
		edits[i].ID.CheckAge(now)
	}
	batches := w.proposeByShard(ctx, len(edits), func(i int) graph.Slot { return edits[i].Counter.Slot() },
		func(indexes []int) []byte { return codec.EncodeEdits(edits, indexes) })

	ctx, span := calltrace.Start(ctx, "log")
	defer span.End()

	results := make([]graph.EditResult, len(edits))
	for _, b := range batches {
		res, err := b.wait(ctx, w.replicas)
		for j, i := range b.indexes {
			r := &results[i]
			slot := edits[i].Counter.Slot()
			if err != nil {
				r.Err = err
				continue
			}

			*r = res.([]graph.EditResult)[j]
			if r.Outcome == 0 && r.Err == nil {
				r.Err = w.errNotOwned(b.shard, slot)
			} else {
				r.Position = w.replicas.LastChange(b.shard, slot)
			}
		}
	}

	return results, nil
}
