package router

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
)

// rankingCacheTTL is how long a router reuses a ranking instead of asking every shard again.
const rankingCacheTTL = 500 * time.Millisecond

type cachedRanking struct {
	graph.Ranking
	def       *graph.RankingDef
	limit     int
	requested time.Time
}

// Ranking returns the first limit vertices of a ranking. It fails unless every shard responds.
func (r *Router) Ranking(ctx context.Context, def *graph.RankingDef, limit int) (graph.Ranking, error) {
	cache := &r.rankings[def.Index]
	c := cache.Load()
	if c == nil || c.def != def || c.limit < limit || time.Since(c.requested) > rankingCacheTTL {
		c = &cachedRanking{def: def, limit: limit, requested: time.Now()}
		var err error
		if c.Ranking, err = r.mergeRankings(ctx, def, limit); err != nil {
			return graph.Ranking{}, err
		}
		cache.Store(c)
	}
	return graph.Ranking{Entries: c.Entries[:min(limit, len(c.Entries))], Since: c.Since}, nil
}

// mergeRankings merges the rankings of all shards. It starts over if a shard has split, or if the clock of a
// shard has already advanced the window. A shard can advance its window on request, but cannot move it back.
func (r *Router) mergeRankings(ctx context.Context, def *graph.RankingDef, limit int) (graph.Ranking, error) {
	if err := r.meta.CheckClock(); err != nil {
		return graph.Ranking{}, err
	}

	since := def.Since(r.meta.NowMicros())
	for retries := newRetrier(r.cfg.Timeout); ; {
		owners := r.meta.Owners()
		parts := make([]graph.Ranking, len(owners))
		errs := make([]error, len(owners))
		var wg sync.WaitGroup
		for i, shard := range owners {
			q := graph.RankingQuery{Key: def.Key, Shard: shard, Since: since, Limit: limit}
			wg.Go(func() { parts[i], errs[i] = r.shardRanking(ctx, def, q) })
		}
		wg.Wait()

		if !r.meta.Schema().HasRanking(def) {
			return graph.Ranking{}, graph.ErrSchemaChanged
		}
		err := cmp.Or(errs...)
		if err != nil && slices.Equal(owners, r.meta.Owners()) {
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
			return graph.Ranking{Entries: slices.Clone(entries[:min(limit, len(entries))]), Since: since}, nil
		}
		if !retries.next(ctx) {
			return graph.Ranking{}, err
		}
	}
}

// shardRanking reads one shard's part of a ranking. If a replica is still computing it, shardRanking tries all
// replicas in turn, because the leader may be the one that is not ready.
func (r *Router) shardRanking(
	ctx context.Context, def *graph.RankingDef, q graph.RankingQuery,
) (part graph.Ranking, _ error) {
	id := q.Shard.Shard
	first := rand.IntN(graph.MaxShards)
	var notReady error

	for retries := newRetrier(r.cfg.Timeout); ; {
		node := r.chooseNode(id, retries.attempt, kindLocalRead)
		if notReady != nil {
			if r.IsStandby() && (retries.attempt < lateAttempt || r.isCutOff()) {
				node = cmp.Or(r.chooseInRegion(id, retries.attempt), node)
			} else if nodes := r.cfg.Replicas(id); len(nodes) > 0 {
				node = nodes[(first+retries.attempt)%len(nodes)]
			}
		}

		s, err := r.readService(node)
		if err == nil {
			err = runAttempt(ctx, kindLocalRead, func(ctx context.Context) (err error) {
				part, err = s.ShardRanking(ctx, q)
				return err
			})
		}

		switch {
		case errors.Is(err, graph.ErrRankingNotReady):
			notReady = err
		case !canRetry(err, kindLocalRead):
			return part, err
		default:
			r.observeResponse(id, node, err)
		}

		if !slices.Contains(r.meta.Owners(), q.Shard) || !r.meta.Schema().HasRanking(def) {
			return part, cmp.Or(notReady, err)
		}
		if err := r.retryRead(ctx, &retries, cmp.Or(notReady, err)); err != nil {
			return part, r.finalError(id, err)
		}
	}
}
