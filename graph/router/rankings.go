package router

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/graph"
)

// rankingCacheTTL is how long a router reuses a ranking or the totals instead of asking every shard again.
const rankingCacheTTL = 500 * time.Millisecond

// cachedRanking is the last result of a ranking.
type cachedRanking struct {
	graph.Ranking
	def       *graph.RankingDef
	limit     int
	requested time.Time
}

// Ranking returns the first limit vertices of a ranking. It reuses a recent result that is long enough. Otherwise it
// fails unless every shard responds.
func (r *Router) Ranking(ctx context.Context, def *graph.RankingDef, limit int) (_ graph.Ranking, err error) {
	// A schema change can give the index to another ranking, so the definition must match too.
	last := r.rankings[def.Index].Load()
	if last == nil || last.def != def || last.limit < limit || time.Since(last.requested) > rankingCacheTTL {
		last = &cachedRanking{def: def, limit: limit, requested: time.Now()}
		if last.Ranking, err = r.mergeRankings(ctx, def, limit); err != nil {
			return graph.Ranking{}, err
		}
		r.rankings[def.Index].Store(last)
	}

	return graph.Ranking{Entries: last.Entries[:min(limit, len(last.Entries))], Since: last.Since}, nil
}

// mergeRankings merges the rankings of all shards. It starts over if the clock of a shard has already advanced
// the window. A shard can advance its window on request, but cannot move it back.
func (r *Router) mergeRankings(ctx context.Context, def *graph.RankingDef, limit int) (graph.Ranking, error) {
	if err := r.meta.CheckClock(); err != nil {
		return graph.Ranking{}, err
	}

	since := def.Since(r.meta.NowMicros(), r.meta.FeatureLevel())
	for retries := newRetrier(r.cfg.Timeout); ; {
		parts, err := readShards(ctx, r,
			func(ctx context.Context, s Service, shard graph.ShardDescriptor) (graph.Ranking, error) {
				if !r.meta.Schema().HasRanking(def) { // No shard would ever be ready.
					return graph.Ranking{}, graph.ErrSchemaChanged
				}
				return s.ShardRanking(ctx, graph.RankingQuery{Key: def.Key, Shard: shard, Since: since, Limit: limit})
			})
		if !r.meta.Schema().HasRanking(def) {
			return graph.Ranking{}, graph.ErrSchemaChanged
		}
		if err != nil {
			return graph.Ranking{}, err
		}

		var entries []graph.RankedVertex
		for _, part := range parts {
			since = max(since, part.Since)
			entries = append(entries, part.Entries...)
			if part.Since != parts[0].Since {
				err = fmt.Errorf("the window is advancing: %w", graph.ErrRankingNotReady)
			}
		}

		if err == nil {
			slices.SortFunc(entries, graph.RankedVertex.Compare)

			// A shard reports a window or a derived counter that does not fit as the highest count.
			metric, isMetric := r.meta.Schema().MetricByID(def.Vertex, def.Metric)
			isDerived := isMetric && metric.Derived
			isSum := isDerived || def.Periods != nil
			if isSum && len(entries) > 0 && entries[0].Count == math.MaxInt64 {
				remedy := "correct or delete the values that it sums"
				if isDerived {
					remedy = "correct or delete the largest of the metrics that it sums"
				}
				vertex := r.meta.Schema().DescribeVertex(graph.Vertex{Type: def.Vertex, ID: entries[0].ID})
				return graph.Ranking{}, fmt.Errorf("ranking %s: the sum of %s is too large for 64 bits; %s%.0w",
					def.Name, vertex, remedy, graph.ErrOverflow)
			}
			return graph.Ranking{Entries: slices.Clone(entries[:min(limit, len(entries))]), Since: since}, nil
		}
		if !retries.next(ctx) {
			return graph.Ranking{}, err
		}
	}
}

// readShards reads every shard's part of a result. It starts over if a shard has split.
func readShards[T any](
	ctx context.Context, r *Router, read func(context.Context, Service, graph.ShardDescriptor) (T, error),
) ([]T, error) {
	for retries := newRetrier(r.cfg.Timeout); ; {
		owners := r.meta.Owners()
		parts := make([]T, len(owners))
		var reads errgroup.Group
		for i, shard := range owners {
			hasSplit := func() bool { return !slices.Contains(r.meta.Owners(), shard) }
			readPart := func(ctx context.Context, s Service) (err error) {
				parts[i], err = read(ctx, s, shard)
				return err
			}
			reads.Go(func() error { return r.readShard(ctx, shard.Shard, kindLocalRead, hasSplit, readPart) })
		}

		if err := reads.Wait(); err == nil || slices.Equal(owners, r.meta.Owners()) || !retries.next(ctx) {
			return parts, err
		}
	}
}
