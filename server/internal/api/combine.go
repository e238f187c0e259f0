package api

import (
	"context"
	"errors"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/admission"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/proto/callmux"
)

// combiner passes the single writes of one multiplexed frame to the backend together. They then share
// an admission permit, a forwarded request and a command.
//
// A caller cannot tell whether its write was combined. Each write keeps its own result and token. Only writes
// to the same shards are combined, so an unavailable shard delays no other write. If the backend
// rejects a batch for a reason that may concern only one write, each write is repeated alone.
type combiner struct {
	edges    edgeWriter
	counters counterStore
	owners   func() graph.Owners
}

// writeClass holds what all writes of a batch have in common.
type writeClass struct {
	schemaRevision uint64
	shard          uint32
	inverseShard   uint32
	wait           graph.Wait
	counter        bool
}

// singleWrite is a write of type I that receives a result of type R.
type singleWrite[I, R any] struct {
	item   I
	result R
	err    error // the error of the whole batch
	shared bool  // err is from a batch with other writes
}

// mutate applies one mutation of an edge of type def. The result has a token unless the mutation failed.
func (c *combiner) mutate(
	ctx context.Context, def *graph.EdgeTypeDef, m graph.Mutation, wait graph.Wait,
) (graph.MutationResult, error) {
	owners := c.owners()
	forward, dst := def.Locate(m.Src, m.Dst)
	class := writeClass{
		shard:        owners.OfSlot(graph.SlotOf(forward.Vertex)).Shard,
		inverseShard: owners.OfSlot(graph.SlotOf(def.InverseList(dst).Vertex)).Shard,
		wait:         wait,
	}
	m.Single = true
	return combine(ctx, class, m, func(ctx context.Context, ms []graph.Mutation) ([]graph.MutationResult, error) {
		results, _, err := c.edges.Mutate(ctx, ms, wait)
		return results, err
	}, func(r *graph.MutationResult) error { return r.Err })
}

// edit applies one edit of a counter.
func (c *combiner) edit(ctx context.Context, e graph.CounterEdit) (graph.EditResult, error) {
	class := writeClass{shard: c.owners().OfSlot(e.Counter.Slot()).Shard, counter: true}
	e.Single = true
	return combine(ctx, class, e, c.counters.EditCounters, func(r *graph.EditResult) error { return r.Err })
}

// combine passes item to apply, together with the other writes of its frame and class.
func combine[I, R any](
	ctx context.Context, class writeClass, item I, apply func(context.Context, []I) ([]R, error),
	failure func(*R) error,
) (R, error) {
	run := func(ctx context.Context, batch []*singleWrite[I, R]) {
		items := make([]I, len(batch))
		for i, w := range batch {
			items[i] = w.item
		}
		results, err := apply(ctx, items)
		for i, w := range batch {
			w.err = err
			w.shared = len(batch) > 1
			if err == nil {
				w.result = results[i]
			}
		}
	}
	w := &singleWrite[I, R]{item: item, err: kv.ErrOutcomeUnknown} // The error remains if apply panics.
	class.schemaRevision = graph.SchemaRevisionFrom(ctx)
	callmux.Join(ctx, class, w, run)
	if w.shared && (mayConcernOneWrite(w.err) || isInvalid(failure(&w.result))) {
		run(ctx, []*singleWrite[I, R]{w})
	}
	return w.result, w.err
}

// mayConcernOneWrite reports whether err, the error of a whole batch, means that nothing was changed and
// that a write may succeed without the others. For example, a full disk still accepts deletes.
func mayConcernOneWrite(err error) bool {
	return err != nil && !graph.IsOutcomeUnknown(err) && !graph.CanRetryWrite(err) &&
		!errors.Is(err, admission.ErrOverloaded) && !errors.Is(err, context.DeadlineExceeded)
}

// isInvalid reports whether a write failed validation. That is reported for all writes that were sent to
// one node if any of them is invalid.
func isInvalid(err error) bool {
	_, ok := errors.AsType[*graph.InvalidError](err)
	return ok
}
