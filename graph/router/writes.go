package router

import (
	"context"
	"errors"
	"slices"

	"github.com/lianadb/liana/graph"
)

// Mutate applies ms and returns one result per mutation, along with a consistency token. A
// mutation's outcome is Failed if no leader is found for its shard before the timeout, and Unknown
// if the connection is lost. If a mutation has a request ID, Mutate retries it even after an
// unknown outcome, because the shard detects duplicates.
func (r *Router) Mutate(ctx context.Context, ms []graph.Mutation, wait graph.Wait) ([]graph.MutationResult, *graph.Token, error) {
	s := r.meta.Schema()
	if err := r.meta.NormalizeMutations(s, ms); err != nil {
		return nil, nil, err
	}
	// Shed load before the check for hidden vertices, because that check may call other nodes.
	if err := r.Shed(ctx, len(ms)); err != nil {
		return nil, nil, err
	}
	ms, err := r.withDestinationStates(ctx, s, ms)
	if err != nil {
		return nil, nil, err
	}
	if len(ms) == 1 && r.cfg.Local.IsLeader(r.sourceShard(s, &ms[0])) {
		return r.mutateOneLocally(ctx, s, ms, wait)
	}
	return r.mutate(ctx, s, ms, wait)
}

func (r *Router) sourceShard(s *graph.Schema, m *graph.Mutation) uint32 {
	def, _ := s.EdgeTypeByID(m.Type)
	return r.meta.ShardOf(graph.SlotOf(def.ForwardList(m.Src).Vertex))
}

// mutateOneLocally is like mutate for a single mutation whose shard this node leads. It avoids the
// cost of routing a batch unless the mutation must be retried.
func (r *Router) mutateOneLocally(
	ctx context.Context, s *graph.Schema, ms []graph.Mutation, wait graph.Wait,
) ([]graph.MutationResult, *graph.Token, error) {
	permit, err := r.admit(ctx, kindWrite, 1)
	if err != nil {
		return nil, nil, err
	}
	defer permit.Release()
	inner, step := r.startSpan(ctx, r.cfg.Self)
	first, token, err := r.cfg.Local.Mutate(inner, ms, wait)
	step.End()
	permit.Release() // A retry acquires its own permit.
	switch {
	case err != nil && !canRetry(err, kindWrite):
		r.refreshTimeline(ctx, err)
		return nil, nil, err
	case err != nil:
		return r.mutate(ctx, s, ms, wait)
	case !needsRetry(&ms[0], first[0]) || ctx.Err() != nil:
		return first, token, nil
	}
	retried, retriedToken, err := r.mutate(ctx, s, ms, wait)
	if first[0].Outcome == graph.Unknown && (err != nil || !resolvesUnknown(retried[0])) {
		return first, token, nil
	}
	return retried, retriedToken, err
}

// needsRetry reports whether it is safe and useful to send m again after the given result.
func needsRetry(m *graph.Mutation, res graph.MutationResult) bool {
	return res.Outcome == graph.Failed && canRetry(res.Err, kindWrite) || res.Outcome == graph.Unknown && m.RequestID != ""
}

// resolvesUnknown reports whether res, the result of a retry, can be returned for a mutation whose
// earlier attempt had an unknown outcome.
func resolvesUnknown(res graph.MutationResult) bool {
	return res.Outcome != graph.Failed || isFinalRejection(res.Err)
}

// mutate sends each mutation to the leader of the shard that stores its source vertex.
func (r *Router) mutate(
	ctx context.Context, s *graph.Schema, ms []graph.Mutation, wait graph.Wait,
) ([]graph.MutationResult, *graph.Token, error) {
	results := make([]graph.MutationResult, len(ms))
	anyUnknown := func() bool {
		return slices.ContainsFunc(results, func(r graph.MutationResult) bool { return r.Outcome == graph.Unknown })
	}
	shardOf := func(i int) uint32 { return r.sourceShard(s, &ms[i]) }
	token, remaining, err := r.routeBatch(ctx, len(ms), kindWrite, shardOf, func(ctx context.Context, svc Service, indexes []int) (*graph.Token, []int, error) {
		res, token, err := svc.Mutate(ctx, selectItems(ms, indexes), wait)
		switch {
		case err == nil:
		case graph.IsOutcomeUnknown(err):
			res = slices.Repeat([]graph.MutationResult{{Outcome: graph.Unknown, Err: err}}, len(indexes))
		case canRetry(err, kindWrite), len(indexes) == len(ms) && !anyUnknown():
			return nil, nil, err
		default:
			res = slices.Repeat([]graph.MutationResult{{Outcome: graph.Failed, Err: err}}, len(indexes))
		}
		var retry []int
		for j, i := range indexes {
			if results[i].Outcome != graph.Unknown || resolvesUnknown(res[j]) {
				results[i] = res[j]
			}
			if needsRetry(&ms[i], res[j]) {
				retry = append(retry, i)
			}
		}
		return token, retry, nil
	})
	if err != nil && (len(remaining) == 0 || len(remaining) == len(ms) && !anyUnknown()) {
		return nil, nil, err
	}
	for _, i := range remaining {
		if results[i].Outcome == 0 {
			results[i] = graph.MutationResult{Outcome: graph.Failed, Err: err}
		}
	}
	return results, token, nil
}

// isFinalRejection reports whether err proves that a write was never applied, because the shard
// returns that error for every attempt with the same request ID. After any other error, an earlier
// attempt may have been applied.
func isFinalRejection(err error) bool {
	final := []error{
		graph.ErrQuotaExceeded, graph.ErrDegreeLimit, graph.ErrHidden, graph.ErrDeleting, graph.ErrOverflow, graph.ErrRequestIDReused,
	}
	return slices.ContainsFunc(final, func(target error) bool { return errors.Is(err, target) })
}

// IncrBy applies counter increments. If requestID is set, IncrBy also retries increments whose
// outcome is unknown, because the shard detects duplicates.
func (r *Router) IncrBy(ctx context.Context, ins []graph.Increment, requestID string) ([]graph.IncrResult, *graph.Token, error) {
	if err := r.meta.ValidateIncrements(ins, requestID); err != nil {
		return nil, nil, err
	}
	shouldRetry := func(err error) bool {
		return canRetry(err, kindWrite) || requestID != "" && graph.IsOutcomeUnknown(err)
	}
	results, ambiguous := make([]graph.IncrResult, len(ins)), make([]error, len(ins))
	shardOf := func(i int) uint32 { return r.meta.ShardOf(ins[i].Counter.Slot()) }
	token, remaining, err := r.routeBatch(ctx, len(ins), kindWrite, shardOf, func(ctx context.Context, svc Service, indexes []int) (*graph.Token, []int, error) {
		ordinals := make([]uint32, len(indexes))
		for j, i := range indexes {
			ordinals[j] = uint32(i)
		}
		res, token, err := svc.IncrPart(ctx, selectItems(ins, indexes), ordinals, requestID)
		if err != nil && !shouldRetry(err) && len(indexes) == len(ins) {
			for _, earlier := range ambiguous {
				if earlier != nil {
					return nil, nil, earlier
				}
			}
			return nil, nil, err
		}
		var retry []int
		for j, i := range indexes {
			results[i] = graph.IncrResult{Err: err}
			if err == nil {
				results[i] = res[j]
			}
			if graph.IsOutcomeUnknown(results[i].Err) {
				ambiguous[i] = results[i].Err
			}
			if shouldRetry(results[i].Err) {
				retry = append(retry, i)
			}
		}
		return token, retry, nil
	})
	if len(remaining) == 0 && err != nil {
		return nil, nil, err
	}
	for _, i := range remaining {
		if results[i].Err == nil {
			results[i].Err = err // No node was reachable.
		}
	}
	for i := range results {
		if results[i].Err != nil && ambiguous[i] != nil && !isFinalRejection(results[i].Err) {
			results[i].Err = ambiguous[i] // A rejected retry does not rule out that an earlier attempt was applied.
		}
	}
	return results, token, nil
}

// SetCounter sets a counter and its expiry time, which is in Unix microseconds or 0 for never.
func (r *Router) SetCounter(ctx context.Context, c graph.CounterRef, value, expireAt int64, requestID string) (token *graph.Token, err error) {
	err = r.routeOne(ctx, c.Slot(), kindWrite, func(ctx context.Context, s Service) error {
		token, err = s.SetCounter(ctx, c, value, expireAt, requestID)
		return err
	})
	return token, err
}

// DeleteCounter deletes a counter and reports whether it existed.
func (r *Router) DeleteCounter(ctx context.Context, c graph.CounterRef, requestID string) (existed bool, token *graph.Token, err error) {
	err = r.routeOne(ctx, c.Slot(), kindWrite, func(ctx context.Context, s Service) error {
		existed, token, err = s.DeleteCounter(ctx, c, requestID)
		return err
	})
	return existed, token, err
}

// EditCounters applies edits and returns one result for each. Edits of the same counter are applied
// in order.
func (r *Router) EditCounters(ctx context.Context, es []graph.CounterEdit) ([]graph.EditResult, error) {
	if _, err := r.meta.ValidateEdits(es); err != nil {
		return nil, err
	}
	if !r.leadsAllShards() {
		return r.routeEdits(ctx, es)
	}
	permit, err := r.admit(ctx, kindWrite, len(es))
	if err != nil {
		return nil, err
	}
	defer permit.Release()
	results, err := r.cfg.Local.EditCounters(ctx, es)
	permit.Release() // The retries below acquire their own admission permits.
	if canRetry(err, kindWrite) {
		return r.routeEdits(ctx, es)
	}
	var remaining []int // edits whose shard this node no longer leads
	for i := range results {
		if canRetry(results[i].Err, kindWrite) {
			remaining = append(remaining, i)
		}
	}
	if err != nil || len(remaining) == 0 {
		return results, err
	}
	retried, err := r.routeEdits(ctx, selectItems(es, remaining))
	for j, i := range remaining {
		results[i] = graph.EditResult{Err: err}
		if err == nil {
			results[i] = retried[j]
		}
	}
	return results, nil
}

// routeEdits sends each edit to the leader of its shard.
func (r *Router) routeEdits(ctx context.Context, es []graph.CounterEdit) ([]graph.EditResult, error) {
	results := make([]graph.EditResult, len(es))
	shardOf := func(i int) uint32 { return r.meta.ShardOf(es[i].Counter.Slot()) }
	_, remaining, err := r.routeBatch(ctx, len(es), kindWrite, shardOf, func(ctx context.Context, svc Service, indexes []int) (*graph.Token, []int, error) {
		res, err := svc.EditCounters(ctx, selectItems(es, indexes))
		if err != nil && !canRetry(err, kindWrite) && len(indexes) == len(es) {
			return nil, nil, err
		}
		var retry []int
		for j, i := range indexes {
			results[i] = graph.EditResult{Err: err}
			if err == nil {
				results[i] = res[j]
			}
			if canRetry(results[i].Err, kindWrite) {
				retry = append(retry, i)
			}
		}
		return nil, retry, nil
	})
	if len(remaining) == 0 && err != nil {
		return nil, err
	}
	for _, i := range remaining {
		if results[i].Err == nil {
			results[i].Err = err // No node was reachable.
		}
	}
	return results, nil
}
