package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/internal/backend"
)

// schemaManager edits the schema stored in the cluster map and passes each new version to this
// node's shards. Each shard leader then writes the schema to its Raft log, so that all replicas
// adopt it at the same log entry.
type schemaManager struct {
	catalog *catalogClient
	shards  Shards
	log     *slog.Logger
}

const (
	schemaRetryDelay   = time.Second
	schemaPollInterval = 200 * time.Millisecond
)

// EditSchema implements backend.Cluster. In a new cluster, it first waits for the cluster map to be
// created.
func (m *schemaManager) EditSchema(ctx context.Context, edit func(*graph.Schema) (*graph.Schema, error)) error {
	if err := m.catalog.waitForInitialMap(ctx); err != nil {
		return err
	}

	return m.catalog.retryIfStale(ctx, func() error {
		mp := m.catalog.maps.Map()
		current, err := schemaOf(mp)
		if err != nil {
			return err
		}
		if local := m.shards.Schema(); local.Version > current.Version {
			current = local
		}
		if current.AwaitsRestore {
			return backend.ErrRestoring
		}

		m.shards.ObserveFeatureLevel(mp.Level) // What edit may do depends on it.
		next, err := edit(current)
		if err != nil {
			return err
		}
		if next == current {
			return nil
		}

		if err := next.CheckFeatureLevel(m.shards.FeatureLevel()); err != nil {
			return err
		}

		text := next.Encode()
		if len(text) > catalog.MaxSchema {
			return fmt.Errorf("%w: the schema takes %d bytes, "+
				"including its history of renamed and dropped types (allowed: at most %d)",
				graph.ErrSchema, len(text), catalog.MaxSchema)
		}

		if err := m.catalog.edit(ctx, mp.Version, &catalogv1.SetSchema{Text: text}); err != nil {
			return err
		}
		m.shards.ObserveSchema(next)
		return nil
	})
}

// LeadsCatalog reports whether this node is the leader of the catalog.
func (m *Member) LeadsCatalog() bool { return m.catalog.replica.isLeader() }

func schemaOf(mp *catalog.Map) (*graph.Schema, error) {
	s, err := graph.DecodeSchema(mp.Schema)
	if err != nil {
		// Use %v, not %w: a wrapped schema error would be reported to the client as an invalid
		// request.
		return nil, fmt.Errorf("invalid schema in cluster map version %d: %v", mp.Version, err)
	}
	return s, nil
}

// run watches the cluster map and passes each new schema to this node's shards. If the shards have
// a newer schema than the map, it copies theirs into the map. That can happen after a backup is
// restored or the catalog is recovered.
func (m *schemaManager) run(ctx context.Context) {
	var settingsVersion uint64
	var inMap *graph.Schema
	for ctx.Err() == nil {
		mp := m.catalog.maps.Map()
		if mp.SettingsVersion > settingsVersion {
			settingsVersion = mp.SettingsVersion
			var err error
			if inMap, err = schemaOf(mp); err != nil {
				m.log.Error("failed to load the cluster's schema", "error", err)
			} else {
				m.shards.ObserveSchema(inMap)
			}
		}

		delay := schemaPollInterval
		if local := m.shards.Schema(); inMap != nil && local.Version > inMap.Version {
			err := m.catalog.edit(ctx, mp.Version, &catalogv1.SetSchema{Text: local.Encode()})
			if err != nil && !errors.Is(err, catalog.ErrStale) && ctx.Err() == nil {
				m.log.Warn(
					"the shards have a newer schema than the cluster map, and updating the map failed; will retry",
					"error", err)
				delay = schemaRetryDelay
			}
		}

		select {
		case <-ctx.Done():
		case <-m.catalog.maps.NewerThan(mp.Version):
		case <-time.After(delay):
		}
	}
}

// reportDifferences logs a warning if the configured schema file differs from the cluster's schema.
// The file only creates a cluster. Applying it at a later start could undo a schema change.
func (m *schemaManager) reportDifferences(ctx context.Context, file *graph.Schema) {
	const maxLines = 20
	for ; ctx.Err() == nil; _ = wait.Sleep(ctx, schemaRetryDelay) {
		err := m.EditSchema(ctx, func(current *graph.Schema) (*graph.Schema, error) {
			if diff := file.DiffByName(current); len(diff) > 0 {
				m.log.Warn("the --schema file differs from the cluster's schema and is ignored, "+
					"because it only creates a cluster; "+
					"apply it with `liana schema put FILE`, or update it with `liana schema get`",
					"cluster_version", current.Version, "differences", len(diff), "file_would",
					diff[:min(len(diff), maxLines)])
			}
			return current, nil
		})
		if err == nil {
			return
		}
	}
}
