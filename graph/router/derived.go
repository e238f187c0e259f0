package router

import (
	"context"
	"slices"

	"github.com/lianadb/liana/graph"
)

// FeatureLevel returns the highest feature level of the cluster that this node knows.
func (r *Router) FeatureLevel() uint32 { return r.meta.FeatureLevel() }

// ComputedCounters returns those incomplete counters of schema that all shards have finished computing. Every update
// that the computation has sent is then in the log of its receiver. All shards must have applied schema.
func (r *Router) ComputedCounters(ctx context.Context, schema *graph.Schema) ([]graph.CounterRef, error) {
	owners := r.meta.Owners()
	computed := slices.Clone(schema.IncompleteCounters())
	var slots []graph.Slot
	for _, shard := range owners {
		jobs, err := r.latestJobs(ctx, shard)
		if err != nil {
			return nil, err
		}

		computed = slices.DeleteFunc(computed, func(c graph.CounterRef) bool { return isComputing(schema, jobs, c) })
		if len(computed) == 0 {
			return nil, nil
		}
		slots = append(slots, shard.First, shard.Last) // The last slot reveals a split.
	}

	// With this token, each shard first applies all updates that the others have queued for it.
	allWrites := graph.ReadOptions{Level: graph.Linearizable, Token: &graph.Token{Overflow: true, Undelivered: true}}
	if err := r.lastChanges(ctx, allWrites, slots, func(graph.Slot, graph.ShardHead, graph.Position) {}); err != nil {
		return nil, err
	}

	if !slices.Equal(owners, r.meta.Owners()) {
		return nil, nil // A new shard may have inherited some of the work.
	}
	return computed, nil
}

// latestJobs returns the jobs of a shard, including all that had started before the call.
func (r *Router) latestJobs(ctx context.Context, shard graph.ShardDescriptor) (jobs graph.ShardJobs, err error) {
	err = r.readFromLeader(ctx, shard.Shard, func(ctx context.Context, s Service) error {
		// A deposed leader would answer ShardJobs, but it fails a linearizable read.
		ro := graph.ReadOptions{Level: graph.Linearizable}
		positions := make([]graph.Position, 1)
		if _, err := s.LastChanges(ctx, ro, shard.Shard, []graph.Slot{shard.First}, positions); err != nil {
			return err
		}
		jobs, err = s.ShardJobs(ctx, shard.Shard)
		return err
	})
	return jobs, err
}

// isComputing reports whether one of the jobs is a backfill of c, or a bulk load that will start one.
func isComputing(schema *graph.Schema, jobs graph.ShardJobs, c graph.CounterRef) bool {
	isBackfill := func(b graph.Backfill) bool { return b.Vertex == c.Vertex.Type && b.Metric == c.Metric }
	isLoading := func(d *graph.Derived) bool {
		return d.Vertex == c.Vertex.Type && d.Metric == c.Metric && d.DependsOn(jobs.Loading)
	}
	return slices.ContainsFunc(jobs.Backfills, isBackfill) || slices.ContainsFunc(schema.DerivedCounters(), isLoading)
}
