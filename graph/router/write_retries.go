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
// The rules depend only on errors. Each caller of routeWrites therefore keeps its own requests and results, and
// describes them with one retryState for each write.

// retryState is what the router knows about one write of a batch after its attempts so far.
type retryState struct {
	slot  graph.Slot // the shard that owns it applies the write
	hasID bool       // the shard recognizes a duplicate

	done         bool // another attempt would be unsafe or useless
	mayBeApplied bool // some attempt has succeeded or had an unknown outcome
	unknown      bool // the result that stands has an unknown outcome
	// requestErr is set if the write has no result of its own, because a whole request has failed. The caller of
	// routeWrites must report it as the write's result.
	requestErr error
}

// record notes the result of an attempt. failure is nil if the write is known to have been applied. record reports
// whether that result replaces the one of the earlier attempts.
func (s *retryState) record(failure error) (replaces bool) {
	unknown := failure != nil && graph.IsOutcomeUnknown(failure)
	s.done = !needsRetry(failure, s.hasID)
	s.mayBeApplied = s.mayBeApplied || failure == nil || unknown

	// A failed retry does not rule out that an earlier attempt was applied.
	if s.unknown && failure != nil && !isFinalRejection(failure) {
		return false
	}

	s.unknown = unknown
	s.requestErr = nil
	return true
}

// recordRequestError notes the error of a request that carried the writes at the given indexes.
func recordRequestError(states []retryState, indexes []int, err error) {
	for _, i := range indexes {
		if states[i].record(err) {
			states[i].requestErr = err
		}
	}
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

// sendFunc sends the writes at the given indexes to a node. Unless it returns an error, it must pass the result of each
// to retryState.record. Concurrent calls have disjoint indexes.
type sendFunc func(ctx context.Context, node Service, indexes []int) (*graph.Token, error)

// routeWrites sends each write that is not done to the leader of its shard, and retries until all are done or time
// runs out. An error means that nothing was changed, unless graph.IsOutcomeUnknown reports it. Otherwise each write has
// either a recorded result or a requestErr.
func (r *Router) routeWrites(
	ctx context.Context, permit *admission.Permit, states []retryState, send sendFunc,
) (*graph.Token, error) {
	isDone := func(i int) bool { return states[i].done }
	pending := slices.DeleteFunc(allIndexes(len(states)), isDone)
	slotAt := func(i int) graph.Slot { return states[i].slot }

	token, remaining, err := r.routeItems(ctx, permit, pending, kindWrite, slotAt,
		func(ctx context.Context, node Service, indexes []int) (*graph.Token, []int, error) {
			return attemptWrites(ctx, node, states, indexes, send)
		})
	if err == nil {
		return token, nil // If time ran out, the remaining writes keep the results of their attempts.
	}

	// One error can stand for the batch if it concerns every write and nothing has changed.
	concernsAll := len(remaining) == 0 || len(remaining) == len(states)
	if concernsAll && noneApplied(states) {
		return nil, err
	}

	// Some leaders were not reached in time. That must not hide the results of the other writes.
	if len(remaining) > 0 {
		recordRequestError(states, remaining, err)
		return token, nil
	}

	// routeItems has given up on the whole batch, although a part of it may have been applied.
	if graph.IsOutcomeUnknown(err) {
		return nil, err
	}
	return nil, fmt.Errorf("%w: part of the batch failed: %v", kv.ErrOutcomeUnknown, err)
}

// attemptWrites sends one request to a node. It returns the results of a batchFunc.
func attemptWrites(
	ctx context.Context, node Service, states []retryState, indexes []int, send sendFunc,
) (token *graph.Token, retry []int, err error) {
	token, err = send(ctx, node, indexes)
	if err != nil {
		// routeItems learns the leader from an error that may be retried, and fails the whole batch with any other.
		// That is right only if no write of the batch has had an effect, or is having one on another node. A request
		// with all writes is the only one in flight, so it may read all states.
		rejectsBatch := len(indexes) == len(states) && noneApplied(states)
		if !graph.IsOutcomeUnknown(err) && (graph.CanRetryWrite(err) || rejectsBatch) {
			return nil, nil, err
		}
		recordRequestError(states, indexes, err)
	}

	for _, i := range indexes {
		if !states[i].done {
			retry = append(retry, i)
		}
	}
	return token, retry, nil
}

func noneApplied(states []retryState) bool {
	return !slices.ContainsFunc(states, func(w retryState) bool { return w.mayBeApplied })
}
