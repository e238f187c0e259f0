package cluster

import (
	"context"
	"errors"

	"github.com/lianadb/liana/kv/catalog"
	"github.com/lianadb/liana/server/auth"
)

// The API keys are the catalog's, as the schema is: every node follows the map and lets in
// whom it names, also while the catalog has no leader.

// EditKeys replaces the API keys with the result of edit. It calls edit again after a conflict.
func (m *Member) EditKeys(ctx context.Context, edit func([]auth.Key) ([]auth.Key, error)) error {
	for {
		mp := m.Map()
		keys, err := auth.Parse(mp.Keys)
		if err != nil {
			return err
		}
		if keys, err = edit(keys); err != nil {
			return err
		}
		text, err := auth.Encode(keys)
		if err != nil {
			return err
		}
		err = m.editForOperator(ctx, mp.Version, catalog.SetKeys{Text: text})
		if err == nil {
			m.waitForKeys(ctx, mp.KeysVersion)
			return nil
		}
		if !errors.Is(err, catalog.ErrStale) {
			return err
		}
		select { // another change came first: look again
		case <-m.cfg.Maps.NewerThan(mp.Version):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// waitForKeys applies keys newer than version as soon as they arrive, so that a caller can use a
// new key on this node immediately.
func (m *Member) waitForKeys(ctx context.Context, version uint64) {
	mp := m.Map()
	for ; mp.KeysVersion <= version; mp = m.Map() {
		select {
		case <-m.cfg.Maps.NewerThan(mp.Version):
		case <-ctx.Done():
			return
		}
	}
	m.applyKeys(mp)
}

// followKeys tells the guard of the keys of each new map.
func (m *Member) followKeys(ctx context.Context) {
	for ctx.Err() == nil {
		mp := m.Map()
		m.applyKeys(mp)
		select {
		case <-m.cfg.Maps.NewerThan(mp.Version):
		case <-ctx.Done():
		}
	}
}

func (m *Member) applyKeys(mp *catalog.Map) {
	if err := m.cfg.Guard.UpdateKeys(mp.KeysVersion, mp.Keys); err != nil {
		m.cfg.Log.Error("cannot parse the API keys; rejecting all clients", "error", err)
	}
}
