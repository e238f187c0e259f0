package router

import (
	"context"

	"github.com/lianadb/liana/graph"
)

// Mutate is Graph.Mutate over the cluster. A mutation whose shard finds no leader
// in time has the outcome Failed. If its connection breaks, the outcome is Unknown.
func (r *Router) Mutate(ctx context.Context, ms []graph.Mutation, wait graph.Wait) ([]graph.MutationResult, string, error) {
	s := r.meta.Schema()
	if err := r.meta.NormalizeMutations(s, ms); err != nil {
		return nil, "", err
	}
	// The check for hidden vertices may call other nodes, which is too costly for a rejected write.
	if err := r.Shed(ctx, len(ms)); err != nil {
		return nil, "", err
	}
	rejected, err := r.rejectedAdds(ctx, s, ms)
	if err != nil {
		return nil, "", err
	}
	if len(rejected) > 0 {
		return r.mutateAccepted(ctx, ms, wait, rejected)
	}
	return r.mutate(ctx, s, ms, wait)
}

// mutateAccepted is Mutate without the mutations that are refused.
func (r *Router) mutateAccepted(ctx context.Context, ms []graph.Mutation, wait graph.Wait, rejected map[int]error) ([]graph.MutationResult, string, error) {
	results := make([]graph.MutationResult, len(ms))
	var rest []graph.Mutation
	var indexes []int
	for i := range ms {
		if err := rejected[i]; err != nil {
			results[i] = graph.MutationResult{Outcome: graph.Failed, Err: err}
			continue
		}
		rest, indexes = append(rest, ms[i]), append(indexes, i)
	}
	if len(rest) == 0 {
		return results, (&graph.Token{Timeline: r.meta.Timeline()}).Encode(), nil
	}
	done, token, err := r.mutate(ctx, r.meta.Schema(), rest, wait)
	if err != nil {
		return nil, "", err
	}
	for j, i := range indexes {
		results[i] = done[j]
	}
	return results, token, nil
}

// mutate spreads mutations over the nodes that lead their sources' shards.
func (r *Router) mutate(ctx context.Context, s *graph.Schema, ms []graph.Mutation, wait graph.Wait) ([]graph.MutationResult, string, error) {
	results := make([]graph.MutationResult, len(ms))
	shardOf := func(i int) uint32 {
		def, _ := s.EdgeTypeByID(ms[i].Type)
		return r.meta.ShardOf(graph.SlotOf(def.ForwardList(ms[i].Src).Vertex))
	}
	token, remaining, err := r.routeBatch(ctx, len(ms), kindWrite, shardOf, func(ctx context.Context, svc Service, indexes []int) (string, []int, error) {
		res, token, err := svc.Mutate(ctx, selectItems(ms, indexes), wait)
		if err != nil {
			return "", nil, recordBatchError(err, results, indexes)
		}
		var retry []int
		for j, i := range indexes {
			results[i] = res[j]
			if res[j].Outcome == graph.Failed && canRetry(res[j].Err, kindWrite) {
				retry = append(retry, i)
			}
		}
		return token, retry, nil
	})
	if len(remaining) == 0 && err != nil || len(remaining) == len(ms) && err != nil {
		return nil, "", err
	}
	for _, i := range remaining {
		if results[i].Outcome == 0 {
			results[i] = graph.MutationResult{Outcome: graph.Failed, Err: err}
		}
	}
	return results, token, nil
}

// recordBatchError takes the error of a node's whole share. It is the error of the call where
// the call is made again or was this node's alone, else that of its mutations.
func recordBatchError(err error, results []graph.MutationResult, indexes []int) error {
	if canRetry(err, kindWrite) || len(indexes) == len(results) && !graph.IsOutcomeUnknown(err) {
		return err
	}
	out := graph.Failed
	if graph.IsOutcomeUnknown(err) {
		out = graph.Unknown
	}
	for _, i := range indexes {
		results[i] = graph.MutationResult{Outcome: out, Err: err}
	}
	return nil
}

// IncrBy is Graph.IncrBy over the cluster. With a requestID an increment with an
// unknown outcome is made again: it counts once (RULES B5).
func (r *Router) IncrBy(ctx context.Context, ins []graph.Increment, requestID string) ([]graph.IncrResult, string, error) {
	if err := r.meta.ValidateIncrements(ins, requestID); err != nil {
		return nil, "", err
	}
	shouldRetry := func(err error) bool {
		return canRetry(err, kindWrite) || requestID != "" && graph.IsOutcomeUnknown(err)
	}
	results, ambiguous := make([]graph.IncrResult, len(ins)), make([]error, len(ins))
	shardOf := func(i int) uint32 { return r.meta.ShardOf(ins[i].Counter.Slot()) }
	token, remaining, err := r.routeBatch(ctx, len(ins), kindWrite, shardOf, func(ctx context.Context, svc Service, indexes []int) (string, []int, error) {
		ordinals := make([]uint32, len(indexes))
		for j, i := range indexes {
			ordinals[j] = uint32(i)
		}
		res, token, err := svc.IncrPart(ctx, selectItems(ins, indexes), ordinals, requestID)
		if err != nil && !shouldRetry(err) && len(indexes) == len(ins) {
			for _, earlier := range ambiguous {
				if earlier != nil {
					return "", nil, earlier
				}
			}
			return "", nil, err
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
		return nil, "", err
	}
	for _, i := range remaining {
		if results[i].Err == nil {
			results[i].Err = err // no node could be asked
		}
	}
	for i := range results {
		if results[i].Err != nil && ambiguous[i] != nil {
			results[i].Err = ambiguous[i] // a later refusal does not say that an earlier attempt changed nothing
		}
	}
	return results, token, nil
}

// SetCounter is Graph.SetCounter over the cluster.
func (r *Router) SetCounter(ctx context.Context, c graph.CounterRef, value, expireAt int64) (token string, err error) {
	err = r.routeOne(ctx, c.Slot(), kindWrite, func(ctx context.Context, s Service) error {
		token, err = s.SetCounter(ctx, c, value, expireAt)
		return err
	})
	return token, err
}

// DeleteCounter is Graph.DeleteCounter over the cluster.
func (r *Router) DeleteCounter(ctx context.Context, c graph.CounterRef) (existed bool, token string, err error) {
	err = r.routeOne(ctx, c.Slot(), kindWrite, func(ctx context.Context, s Service) error {
		existed, token, err = s.DeleteCounter(ctx, c)
		return err
	})
	return existed, token, err
}

// EditCounters is Graph.EditCounters over the cluster. Edits of one counter keep their order. The
// answer of each edit tells whether it was refused, or has an unknown outcome.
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
	permit.Release() // Retries acquire their own.
	if canRetry(err, kindWrite) {
		return r.routeEdits(ctx, es)
	}
	var remaining []int // of a shard that was led from here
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

// routeEdits makes edits by the nodes that lead their shards.
func (r *Router) routeEdits(ctx context.Context, es []graph.CounterEdit) ([]graph.EditResult, error) {
	results := make([]graph.EditResult, len(es))
	shardOf := func(i int) uint32 { return r.meta.ShardOf(es[i].Counter.Slot()) }
	_, remaining, err := r.routeBatch(ctx, len(es), kindWrite, shardOf, func(ctx context.Context, svc Service, indexes []int) (string, []int, error) {
		res, err := svc.EditCounters(ctx, selectItems(es, indexes))
		if err != nil && !canRetry(err, kindWrite) && len(indexes) == len(es) {
			return "", nil, err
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
		return "", retry, nil
	})
	if len(remaining) == 0 && err != nil {
		return nil, err
	}
	for _, i := range remaining {
		if results[i].Err == nil {
			results[i].Err = err // no node could be asked
		}
	}
	return results, nil
}
