package router

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/admission"
	"github.com/lianadb/liana/kv"
)

// Mutations, counter edits and job requests are retried by the same two rules:
//
//   - A write is never applied twice. It is sent again only if it certainly had no effect, or if it has an ID by which
//     its shard recognizes a duplicate. See needsRetry.
//   - A write that may have been applied is never reported as rejected, because the application would act on that.
//     See retryState.record.
//
// The rules depend only on errors, so one writeCall serves all three kinds of writes.

// retryState is what the router knows about one write of a batch after its attempts so far.
type retryState struct {
	slot  graph.Slot // the shard that owns it applies the write
	hasID bool       // the shard recognizes a duplicate

	lastFailure  error // of the latest attempt, even if an earlier result stands
	done         bool  // another attempt would be unsafe or useless
	mayBeApplied bool  // some attempt has succeeded or had an unknown outcome
	unknown      bool  // the result that stands has an unknown outcome
}

// record notes the result of an attempt. failure is nil if the write is known to have been applied. record reports
// whether that result replaces the one of the earlier attempts.
func (s *retryState) record(failure error) (replaces bool) {
	unknown := failure != nil && graph.IsOutcomeUnknown(failure)
	s.lastFailure = failure
	s.done = !needsRetry(failure, s.hasID)
	s.mayBeApplied = s.mayBeApplied || failure == nil || unknown

	// A failed retry does not rule out that an earlier attempt was applied.
	if s.unknown && failure != nil && !isFinalRejection(failure) {
		return false
	}

	s.unknown = unknown
	return true
}

// needsRetry reports whether it is safe and useful to send a write again after it failed with err, which may be nil.
func needsRetry(err error, hasID bool) bool {
	if graph.IsOutcomeUnknown(err) {
		return hasID && !errors.Is(err, graph.ErrCallExpired)
	}
	return graph.CanRetryWrite(err)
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

// A writeCall routes a batch of writes that have results of type R. The caller sets the first group of fields.
type writeCall[R any] struct {
	states []retryState // one for each write
	// send sends the writes at the given indexes to a node. Concurrent calls have disjoint indexes.
	send func(ctx context.Context, node Service, indexes []int) ([]R, *graph.Token, error)
	// failureOf returns nil if a result shows that its write has been applied.
	failureOf func(*R) error
	// resultOf returns the result of a write whose whole request has failed.
	resultOf func(error) R

	results []R
}

// run sends each write that is not done to the leader of its shard, and retries until all are done or time runs out.
// earlier holds the results of a local attempt, or is nil. An error means that nothing was changed, unless
// graph.IsOutcomeUnknown reports it.
func (c writeCall[R]) run(
	ctx context.Context, r *Router, permit *admission.Permit, earlier []R,
) ([]R, *graph.Token, error) {
	c.results = make([]R, len(c.states))
	for i := range earlier {
		c.record(i, &earlier[i])
	}

	isDone := func(i int) bool { return c.states[i].done }
	pending := slices.DeleteFunc(allIndexes(len(c.states)), isDone)
	slotAt := func(i int) graph.Slot { return c.states[i].slot }

	token, remaining, err := r.routeItems(ctx, permit, pending, kindWrite, slotAt, c.attempt)
	if err == nil {
		return c.results, token, nil // If time ran out, the remaining writes keep the results of their attempts.
	}

	// One error can stand for the batch if it concerns every write and nothing has changed.
	concernsAll := len(remaining) == 0 || len(remaining) == len(c.states)
	if concernsAll && noneApplied(c.states) {
		return nil, nil, err
	}

	// Some leaders were not reached in time. That must not hide the results of the other writes.
	if len(remaining) > 0 {
		c.recordRequestError(remaining, err)
		return c.results, token, nil
	}

	// routeItems has given up on the whole batch, although a part of it may have been applied.
	if graph.IsOutcomeUnknown(err) {
		return nil, nil, err
	}
	return nil, nil, fmt.Errorf("%w: part of the batch failed: %v", kv.ErrOutcomeUnknown, err)
}

// attempt sends one request to a node. It is a batchFunc.
func (c writeCall[R]) attempt(
	ctx context.Context, node Service, indexes []int,
) (_ *graph.Token, retry []failedItem, _ error) {
	got, token, err := c.send(ctx, node, indexes)
	if err != nil {
		// routeItems learns the leader from an error that may be retried, and fails the whole batch with any other.
		// That is right only if no write of the batch has had an effect, or is having one on another node. A request
		// with all writes is the only one in flight, so it may read all states.
		rejectsBatch := len(indexes) == len(c.states) && noneApplied(c.states)
		if !graph.IsOutcomeUnknown(err) && (graph.CanRetryWrite(err) || rejectsBatch) {
			return nil, nil, err
		}
		c.recordRequestError(indexes, err)
		token = nil
	} else {
		for j, i := range indexes {
			c.record(i, &got[j])
		}
	}

	for _, i := range indexes {
		if !c.states[i].done {
			retry = append(retry, failedItem{i, c.states[i].lastFailure})
		}
	}
	return token, retry, nil
}

// record notes the result of an attempt of write i.
func (c writeCall[R]) record(i int, result *R) {
	if c.states[i].record(c.failureOf(result)) {
		c.results[i] = *result
	}
}

// recordRequestError notes the error of a request that carried the writes at the given indexes.
func (c writeCall[R]) recordRequestError(indexes []int, err error) {
	for _, i := range indexes {
		if c.states[i].record(err) {
			c.results[i] = c.resultOf(err)
		}
	}
}

func noneApplied(states []retryState) bool {
	return !slices.ContainsFunc(states, func(w retryState) bool { return w.mayBeApplied })
}
