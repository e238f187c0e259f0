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

	// A nearly full disk still accepts removals, because they are the way to free space.
	needsSpace := slices.ContainsFunc(edits, func(e graph.CounterEdit) bool {
		return e.Kind != counter.Read && e.Kind != counter.Remove
	})
	if err := w.admit(ctx, !needsSpace); err != nil {
		return nil, err
	}

	// The saved result of an old call may be gone, so applying it could count it twice. The state machine reads no
	// clock, so the command records whether the call is too old.
	now := time.Now()
	for i := range edits {
		edits[i].ID.CheckAge(now)
	}

	// All commands are proposed before the first wait, so the shards commit in parallel.
	batches := w.proposeByShard(ctx, len(edits), func(i int) graph.Slot { return edits[i].Counter.Slot() },
		func(indexes []int) []byte { return codec.EncodeEdits(edits, indexes) })

	ctx, span := calltrace.Start(ctx, "log")
	defer span.End()

	// From here on, an error belongs to the edits of one shard, because other shards may have applied theirs.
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

			// The state machine leaves a result zero if it has skipped the edit, for example after a split. It logs
			// counters after their commands, so the position for the token comes from the slot.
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
