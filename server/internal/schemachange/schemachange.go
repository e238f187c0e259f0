// Package schemachange finishes the schema changes that a cluster has accepted.
//
// Two kinds of change take a further version of the schema. New periods are pending until all shards have adopted them,
// and a derived counter is incomplete until all shards have computed it. The stored schema records both, so any node
// can finish them, also after a restart or a restore. The leader of the catalog does so in the background.
package schemachange

import (
	"context"
	"log/slog"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
)

const (
	pollInterval = 250 * time.Millisecond
	retryDelay   = time.Second
	stepTimeout  = 30 * time.Second
)

// Catalog stores the schema. See backend.Cluster for its method.
type Catalog interface {
	EditSchema(ctx context.Context, edit func(*graph.Schema) (*graph.Schema, error)) error
}

// Shards inspects all shards. See router.Router for its methods.
type Shards interface {
	AwaitSchema(ctx context.Context, version uint64) error
	MayLoseData(ctx context.Context, next *graph.Schema) (bool, error)
	ComputedCounters(ctx context.Context, schema *graph.Schema) ([]graph.CounterRef, error)
}

// A Finisher stores the versions that finish a schema change. Several may work on the same change.
type Finisher struct {
	Catalog Catalog
	Shards  Shards
	Now     func() time.Time // returns the cluster time
}

// Run finishes the changes in the schema of meta until ctx ends. It pauses while isLeader returns false.
func (f Finisher) Run(ctx context.Context, meta *graph.Metadata, isLeader func() bool, log *slog.Logger) {
	for delay := pollInterval; wait.Sleep(ctx, delay) == nil; {
		delay = pollInterval
		schema := meta.Schema()
		if !schema.IsUnfinished() || !isLeader() || meta.CheckClock() != nil {
			continue
		}

		stepCtx, cancel := context.WithTimeout(ctx, stepTimeout)
		_, err := f.Step(stepCtx, schema)
		cancel()
		if err != nil && ctx.Err() == nil {
			log.Warn("cannot finish a schema change yet; will retry", "schema_version", schema.Version, "error", err)
			delay = retryDelay
		}
	}
}

// Step waits until all shards have applied s, and then finishes a part of it if that is possible yet. It returns the
// latest schema that it knows.
func (f Finisher) Step(ctx context.Context, s *graph.Schema) (*graph.Schema, error) {
	if err := f.Shards.AwaitSchema(ctx, s.Version); err != nil {
		return s, err
	}
	next, err := f.successor(ctx, s)
	if err != nil || next == s {
		return s, err
	}

	var latest *graph.Schema
	err = f.Catalog.EditSchema(ctx, func(current *graph.Schema) (*graph.Schema, error) {
		// What the shards have reported holds only for s. A later step finishes another version.
		latest = current
		if current.Version == s.Version {
			latest = next
		}
		return latest, nil
	})
	if err != nil {
		return s, err
	}
	return latest, nil
}

func (f Finisher) successor(ctx context.Context, s *graph.Schema) (*graph.Schema, error) {
	if probe := s.WithoutPendingMetrics(); probe != nil {
		// A shard that cannot be searched must not delay the periods, and assuming values is always safe.
		hasValues, err := f.Shards.MayLoseData(ctx, probe)
		return s.Confirmed(f.Now().UnixMicro(), hasValues || err != nil), nil
	}
	if !s.IsUnfinished() {
		return s, nil
	}

	computed, err := f.Shards.ComputedCounters(ctx, s)
	return s.Completed(computed), err
}
