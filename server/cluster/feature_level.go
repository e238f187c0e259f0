package cluster

import (
	"context"
	"errors"
	"log/slog"
	"time"

	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	"github.com/lianadb/liana/server/catalog"
)

const featureLevelPollInterval = time.Second

// shardLevels is the part of Shards that tracks the feature level.
type shardLevels interface {
	FeatureLevel() uint32
	ObserveFeatureLevel(level uint32)
}

// syncFeatureLevel passes the cluster's feature level to this node's shards until ctx ends. If a shard has a
// higher level, it raises the cluster's without the usual delay. That happens if a recovery of the catalog has
// lost the last rise. The catalog would otherwise admit nodes that cannot read the shards.
func syncFeatureLevel(
	ctx context.Context, maps *catalog.MapCache, shards shardLevels,
	edit func(ctx context.Context, version uint64, e catalog.Edit) error, log *slog.Logger,
) {
	for ctx.Err() == nil {
		mp := maps.Map()
		shards.ObserveFeatureLevel(mp.Level)
		if level := shards.FeatureLevel(); mp.Version > 0 && level > mp.Level {
			err := edit(ctx, mp.Version, &catalogv1.RaiseLevel{Level: level})
			if err != nil && !errors.Is(err, catalog.ErrStale) && ctx.Err() == nil {
				log.Warn("a shard has a higher feature level than the cluster map, and updating the map failed; "+
					"will retry", "feature_level", level, "error", err)
			}
		}

		select {
		case <-ctx.Done():
		case <-maps.NewerThan(mp.Version):
		case <-time.After(featureLevelPollInterval):
		}
	}
}
