package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/catalog"
)

// The schema is the catalog's (RULES B7): a change is an edit there, refused if the schema
// was changed since the editor looked. Every node follows the map and adopts what it
// says; the leader of each shard puts it into the shard's log, and what is applied goes by
// that alone.

const schemaRetryDelay = time.Second

// PutSchema applies a schema that extends the current one. It returns the resulting schema and
// whether it changed. In a new cluster it waits for the initial map.
func (m *Member) PutSchema(ctx context.Context, next *graph.Schema) (*graph.Schema, bool, error) {
	if err := m.waitForInitialMap(ctx); err != nil {
		return nil, false, err
	}
	for {
		mp := m.Map()
		current, err := schemaOf(mp)
		if err != nil {
			return nil, false, err
		}
		updated, err := current.Successor(next)
		if err != nil || updated == current {
			return current, false, err
		}
		err = m.Edit(ctx, mp.Version, catalog.SetSchema{Text: []byte(updated.YAML())})
		if err == nil {
			m.replicas.shards.ObserveSchema(updated)
			return updated, true, nil
		}
		if !errors.Is(err, catalog.ErrStale) {
			return nil, false, err
		}
		select { // another change came first: look again
		case <-m.cfg.Maps.NewerThan(mp.Version):
		case <-ctx.Done():
			return nil, false, ctx.Err()
		}
	}
}

func schemaOf(mp *catalog.Map) (*graph.Schema, error) {
	s, err := graph.ParseSchema(mp.Schema)
	if err != nil {
		// Do not wrap err, which would be reported as an invalid request.
		return nil, fmt.Errorf("invalid schema in cluster map version %d: %v", mp.Version, err)
	}
	return s, nil
}

// followSchema adopts each new schema of the map.
func (m *Member) followSchema(ctx context.Context) {
	for settings := uint64(0); ctx.Err() == nil; {
		mp := m.Map()
		if mp.SettingsVersion > settings { // the map is founded
			if s, err := schemaOf(mp); err != nil {
				m.cfg.Log.Error("schema: not adopted", "error", err)
			} else {
				m.adopt(ctx, mp, s)
			}
			settings = mp.SettingsVersion
		}
		select {
		case <-m.cfg.Maps.NewerThan(mp.Version):
		case <-ctx.Done():
		}
	}
}

// adopt passes the catalog's schema to the shards. If the shards have a newer one, it updates the
// catalog.
func (m *Member) adopt(ctx context.Context, mp *catalog.Map, s *graph.Schema) {
	m.replicas.shards.ObserveSchema(s)
	local := m.replicas.shards.Schema()
	if local.Version <= s.Version {
		return
	}
	if err := m.Edit(ctx, mp.Version, catalog.SetSchema{Text: []byte(local.YAML())}); err != nil {
		m.cfg.Log.Warn("failed to update the catalog with the shards' newer schema", "error", err)
	}
}

// applyConfigured applies the schema from the node's configuration, retrying transient errors.
func (m *Member) applyConfigured(ctx context.Context, s *graph.Schema) {
	for ctx.Err() == nil {
		current, changed, err := m.PutSchema(ctx, s)
		switch {
		case errors.Is(err, graph.ErrSchema) && current != nil && current.Extends(s) == nil:
			m.cfg.Log.Info("ignoring the configured schema because the cluster has a newer one", "present_version", current.Version)
			return
		case err == nil && changed:
			m.cfg.Log.Info("applied the configured schema", "version", current.Version)
			return
		case err == nil:
			return
		case errors.Is(err, graph.ErrSchema):
			m.cfg.Log.Error("the configured schema was rejected", "error", err)
			return
		}
		sleep(ctx, schemaRetryDelay)
	}
}
