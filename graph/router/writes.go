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
	refused, err := r.refusals(ctx, s, ms)
	if err != nil {
		return nil, "", err
	}
	if len(refused) > 0 {
		return r.mutateRest(ctx, ms, wait, refused)
	}
	return r.mutate(ctx, s, ms, wait)
}

// mutateRest is Mutate without the mutations that are refused.
func (r *Router) mutateRest(ctx context.Context, ms []graph.Mutation, wait graph.Wait, refused map[int]error) ([]graph.MutationResult, string, error) {
	results := make([]graph.MutationResult, len(ms))
	var rest []graph.Mutation
	var places []int
	for i := range ms {
		if err := refused[i]; err != nil {
			results[i] = graph.MutationResult{Outcome: graph.Failed, Err: err}
			continue
		}
		rest, places = append(rest, ms[i]), append(places, i)
	}
	if len(rest) == 0 {
		return results, (&graph.Token{Timeline: r.meta.Timeline()}).Encode(), nil
	}
	done, token, err := r.mutate(ctx, r.meta.Schema(), rest, wait)
	if err != nil {
		return nil, "", err
	}
	for j, i := range places {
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
	token, left, err := r.batch(ctx, len(ms), toWrite, shardOf, func(ctx context.Context, svc Service, pick []int) (string, []int, error) {
		res, token, err := svc.Mutate(ctx, pickOf(ms, pick), wait)
		if err != nil {
			return "", nil, refuse(err, results, pick)
		}
		var retry []int
		for j, i := range pick {
			results[i] = res[j]
			if res[j].Outcome == graph.Failed && again(res[j].Err, toWrite) {
				retry = append(retry, i)
			}
		}
		return token, retry, nil
	})
	if len(left) == 0 && err != nil || len(left) == len(ms) && err != nil {
		return nil, "", err
	}
	for _, i := range left {
		if results[i].Outcome == 0 {
			results[i] = graph.MutationResult{Outcome: graph.Failed, Err: err}
		}
	}
	return results, token, nil
}

// refuse takes the error of a node's whole share. It is the error of the call where
// the call is made again or was this node's alone, else that of its mutations.
func refuse(err error, results []graph.MutationResult, pick []int) error {
	if again(err, toWrite) || len(pick) == len(results) && !graph.IsOutcomeUnknown(err) {
		return err
	}
	out := graph.Failed
	if graph.IsOutcomeUnknown(err) {
		out = graph.Unknown
	}
	for _, i := range pick {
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
	repeat := func(err error) bool {
		return again(err, toWrite) || requestID != "" && graph.IsOutcomeUnknown(err)
	}
	results, doubts := make([]graph.IncrResult, len(ins)), make([]error, len(ins))
	shardOf := func(i int) uint32 { return r.meta.ShardOf(ins[i].Counter.Slot()) }
	token, left, err := r.batch(ctx, len(ins), toWrite, shardOf, func(ctx context.Context, svc Service, pick []int) (string, []int, error) {
		ordinals := make([]uint32, len(pick))
		for j, i := range pick {
			ordinals[j] = uint32(i)
		}
		res, token, err := svc.IncrPart(ctx, pickOf(ins, pick), ordinals, requestID)
		if err != nil && !repeat(err) && len(pick) == len(ins) {
			for _, doubt := range doubts {
				if doubt != nil {
					return "", nil, doubt
				}
			}
			return "", nil, err
		}
		var retry []int
		for j, i := range pick {
			results[i] = graph.IncrResult{Err: err}
			if err == nil {
				results[i] = res[j]
			}
			if graph.IsOutcomeUnknown(results[i].Err) {
				doubts[i] = results[i].Err
			}
			if repeat(results[i].Err) {
				retry = append(retry, i)
			}
		}
		return token, retry, nil
	})
	if len(left) == 0 && err != nil {
		return nil, "", err
	}
	for _, i := range left {
		if results[i].Err == nil {
			results[i].Err = err // no node could be asked
		}
	}
	for i := range results {
		if results[i].Err != nil && doubts[i] != nil {
			results[i].Err = doubts[i] // a later refusal does not say that an earlier attempt changed nothing
		}
	}
	return results, token, nil
}

// SetCounter is Graph.SetCounter over the cluster.
func (r *Router) SetCounter(ctx context.Context, c graph.CounterRef, value, expireAt int64) (token string, err error) {
	err = r.one(ctx, c.Slot(), toWrite, func(ctx context.Context, s Service) error {
		token, err = s.SetCounter(ctx, c, value, expireAt)
		return err
	})
	return token, err
}

// DeleteCounter is Graph.DeleteCounter over the cluster.
func (r *Router) DeleteCounter(ctx context.Context, c graph.CounterRef) (existed bool, token string, err error) {
	err = r.one(ctx, c.Slot(), toWrite, func(ctx context.Context, s Service) error {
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
	if !r.alone() {
		return r.spreadEdits(ctx, es)
	}
	permit, err := r.admit(ctx, toWrite, len(es))
	if err != nil {
		return nil, err
	}
	defer permit.Release()
	results, err := r.cfg.Local.EditCounters(ctx, es)
	permit.Release() // Retries acquire their own.
	if again(err, toWrite) {
		return r.spreadEdits(ctx, es)
	}
	var left []int // of a shard that was led from here
	for i := range results {
		if again(results[i].Err, toWrite) {
			left = append(left, i)
		}
	}
	if err != nil || len(left) == 0 {
		return results, err
	}
	later, err := r.spreadEdits(ctx, pickOf(es, left))
	for j, i := range left {
		results[i] = graph.EditResult{Err: err}
		if err == nil {
			results[i] = later[j]
		}
	}
	return results, nil
}

// spreadEdits makes edits by the nodes that lead their shards.
func (r *Router) spreadEdits(ctx context.Context, es []graph.CounterEdit) ([]graph.EditResult, error) {
	results := make([]graph.EditResult, len(es))
	shardOf := func(i int) uint32 { return r.meta.ShardOf(es[i].Counter.Slot()) }
	_, left, err := r.batch(ctx, len(es), toWrite, shardOf, func(ctx context.Context, svc Service, pick []int) (string, []int, error) {
		res, err := svc.EditCounters(ctx, pickOf(es, pick))
		if err != nil && !again(err, toWrite) && len(pick) == len(es) {
			return "", nil, err
		}
		var retry []int
		for j, i := range pick {
			results[i] = graph.EditResult{Err: err}
			if err == nil {
				results[i] = res[j]
			}
			if again(results[i].Err, toWrite) {
				retry = append(retry, i)
			}
		}
		return "", retry, nil
	})
	if len(left) == 0 && err != nil {
		return nil, err
	}
	for _, i := range left {
		if results[i].Err == nil {
			results[i].Err = err // no node could be asked
		}
	}
	return results, nil
}
