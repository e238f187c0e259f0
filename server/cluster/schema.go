package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/catalog"
)

// schemaManager edits the schema in the cluster map and passes it to the local shards. Each shard
// leader then writes it to the shard's log, so that all replicas switch at the same entry.
type schemaManager struct {
	catalog *catalogClient
	shards  Shards
	log     *slog.Logger
}

const schemaRetryDelay = time.Second

// PutSchema applies a schema that extends the current one. It returns the resulting schema and
// whether it changed. In a new cluster it waits for the initial map.
func (m *schemaManager) PutSchema(ctx context.Context, next *graph.Schema) (current *graph.Schema, changed bool, err error) {
	if err := m.catalog.waitForInitialMap(ctx); err != nil {
		return nil, false, err
	}
	err = m.catalog.retryIfStale(ctx, func() (err error) {
		mp := m.catalog.maps.Map()
		if current, err = schemaOf(mp); err != nil {
			return err
		}
		updated, err := current.Successor(next)
		if err != nil || updated == current {
			return err
		}
		if err := m.catalog.edit(ctx, mp.Version, catalog.SetSchema{Text: []byte(updated.YAML())}); err != nil {
			return err
		}
		m.shards.ObserveSchema(updated)
		current, changed = updated, true
		return nil
	})
	return current, changed, err
}

func schemaOf(mp *catalog.Map) (*graph.Schema, error) {
	s, err := graph.ParseSchema(mp.Schema)
	if err != nil {
		// Use %v, not %w: a wrapped schema error would be reported to the client as an invalid
		// request.
		return nil, fmt.Errorf("invalid schema in cluster map version %d: %v", mp.Version, err)
	}
	return s, nil
}

// run passes each new schema in the map to the local shards.
func (m *schemaManager) run(ctx context.Context) {
	var applied uint64
	m.catalog.subscribe(ctx, func(mp *catalog.Map) {
		if mp.SettingsVersion <= applied {
			return
		}
		applied = mp.SettingsVersion
		if s, err := schemaOf(mp); err != nil {
			m.log.Error("failed to load the cluster's schema", "error", err)
		} else {
			m.adopt(ctx, mp, s)
		}
	})
}

// adopt passes the catalog's schema to the shards. If the shards have a newer one, it updates the
// catalog.
func (m *schemaManager) adopt(ctx context.Context, mp *catalog.Map, s *graph.Schema) {
	m.shards.ObserveSchema(s)
	local := m.shards.Schema()
	if local.Version <= s.Version {
		return
	}
	if err := m.catalog.edit(ctx, mp.Version, catalog.SetSchema{Text: []byte(local.YAML())}); err != nil {
		m.log.Warn("failed to update the catalog with the shards' newer schema", "error", err)
	}
}

// applyConfigured applies the schema from the node's configuration, retrying transient errors.
func (m *schemaManager) applyConfigured(ctx context.Context, s *graph.Schema) {
	for ctx.Err() == nil {
		current, changed, err := m.PutSchema(ctx, s)
		switch {
		case errors.Is(err, graph.ErrSchema) && current != nil && current.Extends(s) == nil:
			m.log.Info("ignoring the configured schema because the cluster has a newer one", "current_version", current.Version)
			return
		case err == nil && changed:
			m.log.Info("applied the configured schema", "version", current.Version)
			return
		case err == nil:
			return
		case errors.Is(err, graph.ErrSchema):
			m.log.Error("the configured schema was rejected", "error", err)
			return
		}
		sleep(ctx, schemaRetryDelay)
	}
}
