package api

import (
	"context"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
)

// recomputedByLoad returns the derived counters that the shards will compute after a bulk load of the given types. It
// rejects the load if the cluster cannot keep readers from their partial values.
func (s *uploadService) recomputedByLoad(
	ctx context.Context, schema *graph.Schema, types []graph.EdgeType,
) (counters []*graph.Derived, _ error) {
	for _, d := range schema.DerivedCounters() {
		if !d.DependsOn(types) {
			continue
		}
		hasData, err := s.schemas.MayLoseData(ctx, schema.ProbeOtherInput(d, types))
		if err != nil {
			return nil, err
		}
		if hasData {
			counters = append(counters, d)
		}
	}

	if len(counters) > 0 && s.schemas.FeatureLevel() < graph.IncompleteCountersLevel {
		return nil, fmt.Errorf("%w: it would compute a derived counter, which needs feature level %d; "+
			"import with --mode online, or %s",
			graph.ErrLoadRejected, graph.IncompleteCountersLevel, graph.FeatureLevelRemedy)
	}
	return counters, nil
}

// markRecomputed marks the derived counters as incomplete that the commit of a bulk load is about to affect. The load
// is still in progress on the shards, so the mark stays until it has ended and the counters have been computed.
func (s *uploadService) markRecomputed(ctx context.Context, id graph.UploadID) error {
	shards, err := s.uploader.Status(ctx, id.Kind)
	if err != nil {
		return err
	}

	// The commit deals with a load that has been decided or replaced.
	isDecided := func(sh graph.UploadShard) bool {
		return sh.UploadID != id || !sh.Active || sh.Phase > graph.UploadPrepared
	}
	if slices.ContainsFunc(shards, isDecided) {
		return nil
	}

	var marked *graph.Schema
	err = s.cluster.EditSchema(ctx, func(current *graph.Schema) (*graph.Schema, error) {
		counters, err := s.recomputedByLoad(ctx, current, shards[0].Types)
		marked = current
		if len(counters) > 0 {
			marked = current.Recomputing(counters)
		}
		return marked, err
	})
	if err != nil {
		return err
	}
	return s.schemas.AwaitSchema(ctx, marked.Version)
}
