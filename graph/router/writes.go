package router

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/admission"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wait"
)

// Mutate applies ms and returns one result per mutation, along with a consistency token. A
// mutation's outcome is Failed if no leader is found for its shard before the timeout, and Unknown
// if the connection is lost. If a mutation has an ID, Mutate retries it even after an
// unknown outcome, because the shard detects duplicates.
func (r *Router) Mutate(
	ctx context.Context, ms []graph.Mutation, wait graph.Wait,
) ([]graph.MutationResult, *graph.Token, error) {
	s := r.meta.Schema()
	if err := r.meta.NormalizeMutations(s, ms); err != nil {
		return nil, nil, err
	}
	if wait == graph.WaitBoth {
		if err := r.checkDestinations(s, ms); err != nil {
			return nil, nil, err
		}
	}
	// Shed load before the check for hidden vertices, because that check may call other nodes.
	if err := r.admission.limiter(len(ms), ms[0].Single).Shed(ctx); err != nil {
		return nil, nil, err
	}
	ms, err := r.withDestinationStates(ctx, s, ms)
	if err != nil {
		return nil, nil, err
	}
	results, token, err := routeWrites(ctx, r, edgeWrites{s, wait}, ms, ms[0].Single)
	if err != nil {
		return nil, nil, err
	}

	r.awaitNextLeaders(ctx, s, ms, results, token)
	return results, token, nil
}

// awaitNextLeaders waits for the inverse edges that a change of leaders has left to the next one, and marks their
// mutations as applied. Without it, every planned transfer would fail the writes that are in flight.
func (r *Router) awaitNextLeaders(
	ctx context.Context, s *graph.Schema, ms []graph.Mutation, results []graph.MutationResult, token *graph.Token,
) {
	var bySlot map[graph.Slot][]int
	var pending *graph.Token
	for i := range results {
		if results[i].Outcome != graph.InversePending || !errors.Is(results[i].Err, kv.ErrNotLeader) {
			continue
		}
		own := cmp.Or(results[i].Token, token)
		if own == nil {
			continue
		}

		if bySlot == nil {
			bySlot = map[graph.Slot][]int{}
			pending = new(graph.Token)
		}
		pending.Merge(own)

		def, _ := s.EdgeTypeByID(ms[i].Type)
		slot := graph.SlotOf(def.InverseList(ms[i].Dst).Vertex)
		bySlot[slot] = append(bySlot[slot], i)
	}
	if bySlot == nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, nextLeaderTimeout)
	defer cancel()

	// A read with the token waits for the deliveries that the token lists as pending, but only briefly.
	for {
		for _, p := range r.positionsAfter(ctx, graph.MinimizeLatency, pending, slices.Sorted(maps.Keys(bySlot))) {
			for _, i := range bySlot[p.Slot] {
				markDelivered(&results[i])
			}
			delete(bySlot, p.Slot)
		}

		if len(bySlot) == 0 || wait.Sleep(ctx, nextLeaderRetryDelay) != nil {
			return
		}
	}
}

const (
	// nextLeaderTimeout allows for a new leader of both the sending and the receiving shard.
	nextLeaderTimeout    = 2 * graph.LeaderTimeout
	nextLeaderRetryDelay = 50 * time.Millisecond
)

func markDelivered(res *graph.MutationResult) {
	res.Err = nil
	res.Outcome = graph.Unchanged
	if res.Changed {
		res.Outcome = graph.Changed
	}
}

// EditCounters applies edits and returns one result for each. Edits of the same counter are applied
// in order. It retries as Mutate does.
func (r *Router) EditCounters(ctx context.Context, es []graph.CounterEdit) ([]graph.EditResult, error) {
	if err := r.meta.ValidateEdits(es); err != nil {
		return nil, err
	}
	results, _, err := routeWrites(ctx, r, counterWrites{}, es, es[0].Single)
	return results, err
}

// writeKind adapts writes of type I, which have results of type R, to routeWrites.
type writeKind[I, R any] interface {
	// slot returns the slot whose shard applies the write.
	slot(*I) graph.Slot
	// hasID reports whether the shard detects a retry of the write.
	hasID(*I) bool
	send(context.Context, Service, []I) ([]R, *graph.Token, error)
	// failure returns nil if the write is known to have been applied. failed is its inverse.
	failure(*R) error
	failed(error) R
}

type edgeWrites struct {
	schema *graph.Schema
	wait   graph.Wait
}

func (w edgeWrites) slot(m *graph.Mutation) graph.Slot {
	def, _ := w.schema.EdgeTypeByID(m.Type)
	return graph.SlotOf(def.ForwardList(m.Src).Vertex)
}

func (edgeWrites) hasID(m *graph.Mutation) bool { return m.ID.IsSet() }

func (w edgeWrites) send(
	ctx context.Context, s Service, ms []graph.Mutation,
) ([]graph.MutationResult, *graph.Token, error) {
	return s.Mutate(ctx, ms, w.wait)
}

func (edgeWrites) failure(res *graph.MutationResult) error {
	switch res.Outcome {
	case graph.Unknown:
		if errors.Is(res.Err, graph.ErrCallExpired) {
			return res.Err
		}
		return kv.ErrOutcomeUnknown
	case graph.Failed:
		return res.Err
	}
	return nil
}

func (edgeWrites) failed(err error) graph.MutationResult {
	if graph.IsOutcomeUnknown(err) {
		return graph.MutationResult{Outcome: graph.Unknown, Err: err}
	}
	return graph.MutationResult{Outcome: graph.Failed, Err: err}
}

type counterWrites struct{}

func (counterWrites) slot(e *graph.CounterEdit) graph.Slot { return e.Counter.Slot() }
func (counterWrites) hasID(e *graph.CounterEdit) bool      { return e.ID.IsSet() }
func (counterWrites) failure(res *graph.EditResult) error  { return res.Err }
func (counterWrites) failed(err error) graph.EditResult    { return graph.EditResult{Err: err} }

func (counterWrites) send(
	ctx context.Context, s Service, es []graph.CounterEdit,
) ([]graph.EditResult, *graph.Token, error) {
	results, err := s.EditCounters(ctx, es)
	return results, nil, err // Each result has its own position.
}

// routeWrites sends each write to the leader of its shard, and returns one result for each. It retries
// a write that certainly had no effect. It also retries a write that has an ID and whose
// outcome is unknown. An error means that nothing was changed, unless graph.IsOutcomeUnknown reports it.
func routeWrites[I, R any, W writeKind[I, R]](
	ctx context.Context, r *Router, w W, items []I, single bool,
) (results []R, token *graph.Token, err error) {
	permit, err := r.admit(ctx, kindWrite, len(items), single)
	if err != nil {
		return nil, nil, err
	}
	defer permit.Release()

	// Avoid the cost of routing if this node leads the shards and no write must be retried.
	leadsOnlyItem := len(items) == 1 && r.cfg.Local.IsLeader(r.meta.ShardOf(w.slot(&items[0])))
	leadsBatch := len(items) > 1 && r.leadsAllShards()
	if leadsOnlyItem || leadsBatch {
		inner, step := r.startSpan(ctx, r.cfg.Self)
		results, token, err = w.send(inner, r.cfg.Local, items)
		step.End()
		if err != nil && !canRetry(err, kindWrite) {
			return nil, nil, err
		}

		done := err == nil
		for i := range results {
			done = done && !needsRetry(w.failure(&results[i]), w.hasID(&items[i]))
		}
		if done || ctx.Err() != nil {
			return results, token, err
		}
		permit.Release() // Retries that wait for a leader must not block writes to healthy shards.
	}

	b := &writeBatch[I, R]{kind: w, items: items, results: make([]R, len(items))}
	return b.route(ctx, r, permit, results, token)
}

// needsRetry reports whether it is safe and useful to send a write again after it failed with err.
func needsRetry(err error, hasID bool) bool {
	if graph.IsOutcomeUnknown(err) {
		return hasID && !errors.Is(err, graph.ErrCallExpired)
	}
	return graph.CanRetryWrite(err)
}

// writeBatch collects the results of a batch of writes from several nodes and attempts.
type writeBatch[I, R any] struct {
	kind         writeKind[I, R]
	items        []I
	results      []R
	mayBeApplied atomic.Bool // some write was applied or had an unknown outcome
}

// route finishes the batch. first and firstToken are the results of an earlier attempt, if there was one.
func (b *writeBatch[I, R]) route(
	ctx context.Context, r *Router, permit *admission.Permit, first []R, firstToken *graph.Token,
) ([]R, *graph.Token, error) {
	pending := allIndexes(len(b.items))
	var tokens []*graph.Token
	if first != nil {
		pending = b.record(pending, first)
		tokens = append(tokens, firstToken)
	}

	slotAt := func(i int) graph.Slot { return b.kind.slot(&b.items[i]) }
	token, remaining, err := r.routeItems(ctx, permit, pending, tokens, kindWrite, slotAt, b.send)
	switch {
	case err == nil:
	case !b.mayBeApplied.Load() && (len(remaining) == 0 || len(remaining) == len(b.items)):
		return nil, nil, err
	case len(remaining) > 0:
		b.record(remaining, b.failed(err, len(remaining)))
	case graph.IsOutcomeUnknown(err):
		return nil, nil, err
	default:
		return nil, nil, fmt.Errorf("%w: part of the batch failed: %v", kv.ErrOutcomeUnknown, err)
	}

	return b.results, token, nil
}

// send is the batchFunc. Concurrent calls have disjoint indexes.
func (b *writeBatch[I, R]) send(ctx context.Context, s Service, indexes []int) (*graph.Token, []int, error) {
	results, token, err := b.kind.send(ctx, s, selectItems(b.items, indexes))
	if err != nil {
		wholeBatch := len(indexes) == len(b.items) && !b.mayBeApplied.Load()
		if !graph.IsOutcomeUnknown(err) && (graph.CanRetryWrite(err) || wholeBatch) {
			return nil, nil, err
		}
		results = b.failed(err, len(indexes))
	}
	return token, b.record(indexes, results), nil
}

func (b *writeBatch[I, R]) failed(err error, n int) []R {
	return slices.Repeat([]R{b.kind.failed(err)}, n)
}

// record stores the results of one attempt at the given items, and returns the indexes to retry.
func (b *writeBatch[I, R]) record(indexes []int, results []R) (retry []int) {
	for j, i := range indexes {
		err := b.kind.failure(&results[j])
		if err == nil || graph.IsOutcomeUnknown(err) {
			b.mayBeApplied.Store(true)
		}
		// A failed retry does not rule out that an earlier attempt was applied.
		if err == nil || isFinalRejection(err) || !graph.IsOutcomeUnknown(b.kind.failure(&b.results[i])) {
			b.results[i] = results[j]
		}
		if needsRetry(err, b.kind.hasID(&b.items[i])) {
			retry = append(retry, i)
		}
	}
	return retry
}

// isFinalRejection reports whether err proves that a write was never applied, because the shard
// returns that error for every attempt with the same ID. After any other error, an earlier
// attempt may have been applied.
func isFinalRejection(err error) bool {
	final := []error{
		graph.ErrQuotaExceeded, graph.ErrDegreeLimit, graph.ErrHidden, graph.ErrDeleting, graph.ErrOverflow,
		graph.ErrRequestIDReused, graph.ErrConditionFailed, graph.ErrLabelLimit, graph.ErrWriteTooOld,
		graph.ErrVertexBusy,
	}
	return slices.ContainsFunc(final, func(target error) bool { return errors.Is(err, target) })
}
