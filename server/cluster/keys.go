package cluster

import (
	"bytes"
	"context"
	"log/slog"

	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/catalog"
)

// keyManager edits the API keys stored in the cluster map and loads them into this node's
// authenticator. The last known keys remain valid while the catalog's Raft group has no leader.
type keyManager struct {
	catalog *catalogClient
	file    *catalog.File
	auth    *auth.Authenticator
	log     *slog.Logger
}

// EditKeys replaces the API keys with the result of edit. If a concurrent update conflicts, it
// calls edit again with the latest keys.
func (k *keyManager) EditKeys(ctx context.Context, edit func(auth.KeySet) (auth.KeySet, error)) error {
	return k.catalog.retryIfStale(ctx, func() error {
		mp := k.catalog.maps.Map()
		keys, err := auth.ParseSet(mp.Keys)
		if err != nil {
			return err
		}
		if keys, err = edit(keys); err != nil {
			return err
		}

		// A backup service has long saved the oldest IDs by the time that they are dropped.
		keys.Revoked = keys.Revoked[max(0, len(keys.Revoked)-auth.MaxKeys):]
		text, err := keys.Encode()
		if err != nil {
			return err
		}
		if err := k.catalog.editForOperator(ctx, mp.Version, &catalogv1.SetKeys{Text: text}); err != nil {
			return err
		}
		if bytes.Equal(text, mp.Keys) {
			return nil // The catalog creates no new version.
		}

		// Apply the keys now, so that the caller can use a new key on this node immediately.
		next, err := k.catalog.waitFor(ctx, func(next *catalog.Map) bool { return next.KeysVersion > mp.KeysVersion })
		if err == nil {
			k.applyKeys(next)
		}
		return nil
	})
}

// applyKeys saves the keys of mp and then enforces them. In the opposite order, a crash could bring
// back a revoked key or anonymous access until the node hears from the catalog again.
func (k *keyManager) applyKeys(mp *catalog.Map) {
	if err := k.file.SaveKeys(mp); err != nil {
		k.log.Error("failed to save the API keys; a restart may briefly restore the previous keys", "error", err)
	}
	if err := k.auth.UpdateKeys(mp.KeysVersion, mp.Keys); err != nil {
		k.log.Error("cannot parse the API keys; rejecting all clients", "error", err)
	}

	// A restore sets the keys before its schema can reach the map.
	if !k.auth.IsRestored() && len(mp.Schema) > 0 {
		if schema, err := schemaOf(mp); err == nil && !schema.AwaitsRestore {
			k.auth.MarkRestored()
		}
	}
}
