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

// EditCounters applies edits and returns one result for each. The edits of one shard apply in order. Other writes
// come between them only if they exceed the work budget of a log entry, and then only after the metrics of a vertex.
// A retry with the same IDs (see package dedupe) returns the original results. An error means that nothing was
// changed.
func (w *Writer) EditCounters(ctx context.Context, edits []graph.CounterEdit) ([]graph.EditResult, error) {
	if err := w.meta.ValidateEdits(edits); err != nil {
		return nil, err
	}
	if err := w.checkCounterTimes(edits); err != nil {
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
	for len(batches) > 0 {
		for i := range batches {
			w.advanceEdits(ctx, &batches[i], edits, results)
		}
		batches = slices.DeleteFunc(batches, func(b shardBatch) bool { return len(b.indexes) == 0 })
	}

	return results, nil
}

// advanceEdits waits for b's command, removes the edits that have a result, and proposes the others again.
func (w *Writer) advanceEdits(
	ctx context.Context, b *shardBatch, edits []graph.CounterEdit, results []graph.EditResult,
) {
	res, err := b.wait(ctx, w.replicas)
	if err != nil {
		for _, i := range b.indexes {
			results[i].Err = err
		}
		b.indexes = nil
		return
	}

	applied := res.([]graph.EditResult)
	for j, r := range applied {
		i := b.indexes[j]
		slot := edits[i].Counter.Slot()

		// The state machine leaves a result zero if it has skipped the edit, for example after a split. It logs
		// counters after their commands, so the position for the token comes from the slot.
		if r.Outcome == 0 && r.Err == nil {
			r.Err = w.errNotOwned(b.shard, slot)
		} else {
			r.Position = w.replicas.LastChange(b.shard, slot)
		}
		results[i] = r
	}

	if b.indexes = b.indexes[len(applied):]; len(b.indexes) > 0 {
		b.propose(ctx, w.replicas, func() []byte { return codec.EncodeEdits(edits, b.indexes) })
	}
}
