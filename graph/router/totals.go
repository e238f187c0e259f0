package router

import (
	"context"
	"time"

	"github.com/lianadb/liana/graph"
)

type cachedTotals struct {
	totals    graph.Totals
	schema    *graph.Schema
	requested time.Time
}

// Totals returns the totals of the types and metrics in schema, which the caller must not modify. It fails unless
// every shard responds.
func (r *Router) Totals(ctx context.Context, schema *graph.Schema) (graph.Totals, error) {
	if last := r.totals.Load(); last != nil && last.schema == schema && time.Since(last.requested) <= rankingCacheTTL {
		return last.totals, nil
	}

	merged := &cachedTotals{schema: schema, requested: time.Now()}
	parts, err := readShards(ctx, r,
		func(ctx context.Context, s Service, shard graph.ShardDescriptor) (graph.Totals, error) {
			return s.ShardTotals(ctx, graph.TotalsQuery{Shard: shard, SchemaVersion: schema.Version})
		})
	if err != nil {
		return nil, err
	}

	for _, part := range parts {
		merged.totals.Add(part)
	}
	r.totals.Store(merged)
	return merged.totals, nil
}
