package router

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// VertexJobs starts background jobs that delete, hide, unhide or clear vertices, and returns one result for each
// request. It also serves the operations that only read. It retries as Mutate does.
func (r *Router) VertexJobs(ctx context.Context, reqs []graph.JobRequest) ([]graph.JobResult, error) {
	if err := r.meta.ValidateJobRequests(reqs); err != nil {
		return nil, err
	}
	if reqs[0].Op.IsRead() {
		return r.getVertexJobs(ctx, reqs)
	}

	results, err := r.startVertexJobs(ctx, reqs)
	if err == nil {
		r.awaitMarks(ctx, reqs, results)
	}
	return results, err
}

func (r *Router) startVertexJobs(ctx context.Context, reqs []graph.JobRequest) ([]graph.JobResult, error) {
	permit, err := r.admit(ctx, kindWrite, len(reqs), len(reqs) == 1)
	if err != nil {
		return nil, err
	}
	defer permit.Release()

	states := make([]retryState, len(reqs))
	for i := range reqs {
		states[i] = retryState{slot: graph.SlotOf(reqs[i].Vertex), hasID: reqs[i].ID.IsSet()}
	}

	call := writeCall[graph.JobResult]{
		states: states,
		send: func(ctx context.Context, node Service, indexes []int) ([]graph.JobResult, *graph.Token, error) {
			got, err := node.VertexJobs(ctx, selectItems(reqs, indexes))
			return got, nil, err
		},
		failureOf: func(res *graph.JobResult) error { return res.Err },
		resultOf:  func(err error) graph.JobResult { return graph.JobResult{Err: err} },
	}
	results, _, err := call.run(ctx, r, permit, nil)
	return results, err
}

func (r *Router) getVertexJobs(ctx context.Context, reqs []graph.JobRequest) ([]graph.JobResult, error) {
	results := make([]graph.JobResult, len(reqs))
	slotAt := func(i int) graph.Slot { return graph.SlotOf(reqs[i].Vertex) }
	_, _, err := r.routeBatch(ctx, len(reqs), kindLeaderRead, slotAt,
		func(ctx context.Context, s Service, indexes []int) (_ *graph.Token, retry []failedItem, _ error) {
			got, err := s.VertexJobs(ctx, selectItems(reqs, indexes))
			if err == nil {
				err = ctx.Err() // If only this attempt has timed out, another one must follow.
			}
			if err != nil {
				return nil, nil, err
			}

			for j, i := range indexes {
				results[i] = got[j]
				if graph.CanRetryRead(got[j].Err) {
					retry = append(retry, failedItem{i, got[j].Err})
				}
			}
			return nil, retry, nil
		})
	if err != nil {
		return nil, err
	}
	return results, nil
}

// Jobs returns the running background jobs of each shard. It omits shards that have none.
func (r *Router) Jobs(ctx context.Context) (all []graph.ShardJobs, err error) {
	// A shard starts the backfill of a new counter only when it applies the schema.
	if err := r.AwaitSchema(ctx, r.meta.Schema().Version); err != nil {
		return nil, err
	}

	for _, c := range r.meta.Owners() {
		var jobs graph.ShardJobs
		err = r.readFromLeader(ctx, c.Shard, func(ctx context.Context, s Service) error {
			jobs, err = s.ShardJobs(ctx, c.Shard)
			return err
		})
		if err != nil {
			return nil, err
		}

		jobs.SlotFraction = c.Fraction()
		schema := r.meta.Schema()
		jobs.Vertices = slices.DeleteFunc(jobs.Vertices, func(j graph.VertexJob) bool {
			return schema.VertexTypeDropped(j.Vertex.Type)
		})
		if len(jobs.Vertices)+len(jobs.Backfills)+len(jobs.Loading)+len(schema.DroppedSince(jobs.Purge.Version)) > 0 {
			all = append(all, jobs)
		}
	}

	return all, nil
}

// withDestinationStates returns ms with DstState set for each destination vertex that is hidden, or is
// being deleted or cleared. A mutation is applied by its source vertex's shard, which cannot see the state of
// vertices on other shards. Rejecting the mutation is still left to that shard, because only it
// knows whether the mutation is a retry or the edge already exists. The check can miss a job that has
// just started, and is skipped if the destination's shard is unreachable. That shard then hides or
// deletes the edge on arrival. If this node has a reason to expect a job there, it returns an error instead.
func (r *Router) withDestinationStates(
	ctx context.Context, s *graph.Schema, ms []graph.Mutation,
) ([]graph.Mutation, error) {
	required, remote := r.verticesToCheck(s, ms)
	if len(required)+len(remote) == 0 {
		return ms, nil
	}

	states := map[graph.Vertex]graph.VertexState{}
	required = append(required, r.checkRemoteStates(ctx, remote, states)...)

	resolved, err := r.vertexStates(ctx, required, states)
	if err != nil {
		return nil, err
	}
	for i, v := range required {
		if !resolved[i] {
			states[v] = r.cfg.Local.LocalVertexState(v)
		}
	}

	ms = slices.Clone(ms)
	for i := range ms {
		ms[i].DstState = states[destination(s, &ms[i])]
	}
	if err := r.compareWithClears(ctx, s, ms); err != nil {
		return nil, err
	}
	return ms, nil
}

func destination(s *graph.Schema, m *graph.Mutation) graph.Vertex {
	def, _ := s.EdgeTypeByID(m.Type)
	return def.InverseList(m.Dst).Vertex
}

// stateCheckTimeout keeps a write from waiting for a destination shard that has no leader.
const stateCheckTimeout = 250 * time.Millisecond

// verticesToCheck returns the destination vertices of the edges that ms writes, if their state must
// be read from a shard leader. required holds the vertices that a local replica shows as hidden, or as
// being deleted or cleared, and those whose replica is still starting. remote holds the other vertices whose shard
// has no up-to-date replica on this node.
func (r *Router) verticesToCheck(s *graph.Schema, ms []graph.Mutation) (required, remote []graph.Vertex) {
	now := r.marks.now()
	hasReplica := map[uint32]bool{}
	seen := map[graph.Vertex]bool{}
	for i := range ms {
		if ms[i].Op == graph.OpDelete {
			continue
		}
		v := destination(s, &ms[i])
		if seen[v] {
			continue
		}

		id := r.meta.ShardOf(graph.SlotOf(v))
		here, known := hasReplica[id]
		if !known {
			here = r.cfg.Local.CanServeStale(id)
			hasReplica[id] = here
		}

		switch {
		case here:
			if state := r.cfg.Local.LocalVertexState(v); state != graph.VertexActive && state != graph.VertexUnhiding {
				required = append(required, v)
				seen[v] = true
			}
		case r.staleReplicaMayHaveJob(id, v):
			required = append(required, v)
			seen[v] = true
		case r.marks.mustCheck(id, v, now):
			remote = append(remote, v)
			seen[v] = true
		}
	}
	return required, remote
}

// staleReplicaMayHaveJob reports whether a local replica that is not up to date suggests a job that deletes the
// incoming edges of v. One that is starting has lost the recent jobs until it replays its log.
func (r *Router) staleReplicaMayHaveJob(shard uint32, v graph.Vertex) bool {
	state := r.cfg.Local.LocalVertexState(v)
	return state == graph.VertexDeleting || state == graph.VertexClearing || r.cfg.Local.IsStarting(shard)
}

// checkRemoteStates is like vertexStates, but gives up on shards that do not respond quickly. It returns those of
// their vertices that were last known to have a job or to be hidden, because a write must wait for their states.
func (r *Router) checkRemoteStates(
	ctx context.Context, vs []graph.Vertex, into map[graph.Vertex]graph.VertexState,
) (required []graph.Vertex) {
	timeout := r.cfg.StateCheckTimeout
	if end, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(end)/4)
	}
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	resolved, _ := r.vertexStates(limited, vs, into)
	for i, v := range vs {
		if !resolved[i] && r.marks.wasMarked(r.meta.ShardOf(graph.SlotOf(v)), v) {
			required = append(required, v)
		}
	}

	if timeout < r.cfg.StateCheckTimeout {
		return required // The shard may be healthy, so one caller's short deadline must not disable the check for all.
	}
	for i, v := range vs {
		if !resolved[i] && ctx.Err() == nil {
			r.marks.extend(r.meta.ShardOf(graph.SlotOf(v)))
		}
	}
	return required
}

// vertexStates reads vertex states from the shard leaders and adds those other than VertexActive to the
// given map. resolved[i] reports whether the state of vs[i] was read, even if there is an error.
func (r *Router) vertexStates(
	ctx context.Context, vs []graph.Vertex, into map[graph.Vertex]graph.VertexState,
) (resolved []bool, err error) {
	resolved = make([]bool, len(vs))
	if len(vs) == 0 {
		return resolved, nil
	}
	states := make([]graph.VertexState, len(vs))
	slotAt := func(i int) graph.Slot { return graph.SlotOf(vs[i]) }
	_, remaining, err := r.routeBatch(ctx, len(vs), kindLeaderRead, slotAt,
		func(ctx context.Context, s Service, indexes []int) (*graph.Token, []failedItem, error) {
			got := make([]graph.VertexState, len(indexes))
			asked := r.marks.now() // The answer may be outdated by the time that it arrives.
			selected := selectItems(vs, indexes)
			marks, err := s.VertexStates(ctx, selected, r.leasesToRenew(selected, asked), got)
			if err != nil && !graph.CanRetryRead(err) && ctx.Err() == nil {
				return nil, nil, nil // One failing leader must not fail the unrelated mutations of a batch.
			}
			if err != nil {
				return nil, nil, err
			}

			for _, m := range marks {
				if m.Shard < graph.MaxShards {
					r.marks.grant(m.Shard, m.Filter, asked)
				}
			}

			var retry []failedItem
			for j, i := range indexes {
				if got[j] == graph.VertexNotLocal {
					retry = append(retry, failedItem{i, kv.ErrNotLeader})
					continue
				}
				states[i], resolved[i] = got[j], true
			}
			return nil, retry, nil
		})
	if err == nil && len(remaining) > 0 {
		err = fmt.Errorf("reading the states of %d vertices: %w", len(remaining), kv.ErrNotLeader)
	}
	for i, v := range vs {
		if states[i] != graph.VertexActive {
			into[v] = states[i]
		}
	}
	return resolved, err
}

// leasesToRenew returns the shards of vs whose marks this node needs.
func (r *Router) leasesToRenew(vs []graph.Vertex, now time.Duration) (shards []uint32) {
	for _, v := range vs {
		id := r.meta.ShardOf(graph.SlotOf(v))
		if r.marks.endsSoon(id, now) && !slices.Contains(shards, id) && !r.cfg.Local.CanServeStale(id) {
			shards = append(shards, id)
		}
	}
	return shards
}

// MayLoseData reports whether changing the schema to next might delete data in any shard.
func (r *Router) MayLoseData(ctx context.Context, next *graph.Schema) (mayLose bool, err error) {
	for _, shard := range r.meta.Owners() {
		err = r.readFromLeader(ctx, shard.Shard, func(ctx context.Context, s Service) error {
			mayLose, err = s.ShardMayLoseData(ctx, shard, next)
			return err
		})
		if err != nil {
			return true, err
		}
		if mayLose {
			return true, nil
		}
	}

	return false, nil
}
