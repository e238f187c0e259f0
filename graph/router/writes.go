package router

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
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

	// A write whose destination's shard has no quorum would be applied, and then wait in vain for its inverse edge.
	// Rejecting it now is quicker, and changes nothing.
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

	results, token, err := r.sendMutations(ctx, s, ms, wait)
	if err != nil {
		return nil, nil, err
	}

	r.awaitNextLeaders(ctx, s, ms, results, token)
	return results, token, nil
}

// sendMutations admits ms and has the leaders of their shards apply them.
func (r *Router) sendMutations(
	ctx context.Context, s *graph.Schema, ms []graph.Mutation, wait graph.Wait,
) ([]graph.MutationResult, *graph.Token, error) {
	permit, err := r.admit(ctx, kindWrite, len(ms), ms[0].Single)
	if err != nil {
		return nil, nil, err
	}
	defer permit.Release()

	if !r.leadsWrites(len(ms), ms[0].Single, func() graph.Slot { return sourceSlot(s, &ms[0]) }) {
		return r.routeMutations(ctx, permit, s, ms, wait, nil)
	}

	// A leader that applies its own writes needs neither to group them by node nor to track their attempts.
	inner, step := r.startSpan(ctx, r.cfg.Self)
	results, token, err := r.cfg.Local.Mutate(inner, ms, wait)
	step.End()

	retry := graph.CanRetryWrite(err)
	for i := range results {
		retry = retry || needsRetry(mutationFailure(&results[i]), ms[i].ID.IsSet())
	}
	if !retry || ctx.Err() != nil {
		return results, token, err
	}

	permit.Release() // Retries that wait for a leader must not block writes to healthy shards.
	results, retryToken, err := r.routeMutations(ctx, permit, s, ms, wait, results)
	if err != nil {
		return nil, nil, err
	}
	return results, graph.MergeTokens(token, retryToken), nil
}

// leadsWrites reports whether this node probably leads the shards of n writes. It does not look at each write of
// a batch, because that is the work of routing. firstSlot returns the slot of the first write. Single writes share
// a batch only if they have the same shard.
func (r *Router) leadsWrites(n int, single bool, firstSlot func() graph.Slot) bool {
	if n == 1 || single {
		return r.cfg.Local.IsLeader(r.meta.ShardOf(firstSlot()))
	}
	return r.leadsAllShards()
}

// routeMutations runs a writeCall for ms. earlier holds the results of a local attempt, or is nil.
func (r *Router) routeMutations(
	ctx context.Context, permit *admission.Permit, s *graph.Schema, ms []graph.Mutation, wait graph.Wait,
	earlier []graph.MutationResult,
) ([]graph.MutationResult, *graph.Token, error) {
	states := make([]retryState, len(ms))
	for i := range ms {
		states[i] = retryState{slot: sourceSlot(s, &ms[i]), hasID: ms[i].ID.IsSet()}
	}

	call := writeCall[graph.MutationResult]{
		states: states,
		send: func(ctx context.Context, node Service, indexes []int) ([]graph.MutationResult, *graph.Token, error) {
			return node.Mutate(ctx, selectItems(ms, indexes), wait)
		},
		failureOf: mutationFailure,
		resultOf:  failedMutation,
	}
	return call.run(ctx, r, permit, earlier)
}

// sourceSlot returns the slot of m's forward edge. The shard of that slot decides the outcome of m.
func sourceSlot(s *graph.Schema, m *graph.Mutation) graph.Slot {
	def, _ := s.EdgeTypeByID(m.Type)
	return graph.SlotOf(def.ForwardList(m.Src).Vertex)
}

// mutationFailure returns nil if a mutation is known to have been applied. That includes one whose inverse edge is
// pending, although its result has an error: the outbox delivers that edge without a retry.
func mutationFailure(res *graph.MutationResult) error {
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

// failedMutation returns the result of a mutation whose request has failed with err.
func failedMutation(err error) graph.MutationResult {
	if graph.IsOutcomeUnknown(err) {
		return graph.MutationResult{Outcome: graph.Unknown, Err: err}
	}
	return graph.MutationResult{Outcome: graph.Failed, Err: err}
}

// awaitNextLeaders waits for the inverse edges that a change of leaders has left to the next one, and marks their
// mutations as applied. Without it, every planned transfer would fail the writes that are in flight.
func (r *Router) awaitNextLeaders(
	ctx context.Context, s *graph.Schema, ms []graph.Mutation, results []graph.MutationResult, token *graph.Token,
) {
	var bySlot map[graph.Slot][]int
	var pending *graph.Token
	for i := range results {
		// An inverse edge that is pending for another reason, such as a timeout, has already had its wait.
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

		slot := graph.SlotOf(destination(s, &ms[i]))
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

	permit, err := r.admit(ctx, kindWrite, len(es), es[0].Single)
	if err != nil {
		return nil, err
	}
	defer permit.Release()

	if !r.leadsWrites(len(es), es[0].Single, func() graph.Slot { return es[0].Counter.Slot() }) {
		return r.routeEdits(ctx, permit, es, nil)
	}

	// The remaining steps are those of sendMutations.
	inner, step := r.startSpan(ctx, r.cfg.Self)
	results, err := r.cfg.Local.EditCounters(inner, es)
	step.End()

	retry := graph.CanRetryWrite(err)
	for i := range results {
		retry = retry || needsRetry(results[i].Err, es[i].ID.IsSet())
	}
	if !retry || ctx.Err() != nil {
		return results, err
	}

	permit.Release()
	return r.routeEdits(ctx, permit, es, results)
}

// routeEdits is like routeMutations. It returns no token, because each result has its own position.
func (r *Router) routeEdits(
	ctx context.Context, permit *admission.Permit, es []graph.CounterEdit, earlier []graph.EditResult,
) ([]graph.EditResult, error) {
	states := make([]retryState, len(es))
	for i := range es {
		states[i] = retryState{slot: es[i].Counter.Slot(), hasID: es[i].ID.IsSet()}
	}

	call := writeCall[graph.EditResult]{
		states: states,
		send: func(ctx context.Context, node Service, indexes []int) ([]graph.EditResult, *graph.Token, error) {
			got, err := node.EditCounters(ctx, selectItems(es, indexes))
			return got, nil, err
		},
		failureOf: func(res *graph.EditResult) error { return res.Err },
		resultOf:  func(err error) graph.EditResult { return graph.EditResult{Err: err} },
	}
	results, _, err := call.run(ctx, r, permit, earlier)
	return results, err
}
