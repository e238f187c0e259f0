package archiver

import (
	"bytes"
	"context"
	"fmt"

	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/server/auth"
)

// SaveKeys merges the encoded API keys of a cluster into those that repo has for it. A node with outdated keys can
// therefore neither remove a key nor bring a revoked one back. SaveKeys replaces a lost or corrupt file.
//
// If two writers store different changes at once, one change can be lost until the next call.
func SaveKeys(ctx context.Context, repo *backup.Repository, cluster string, e epoch.Epoch, encoded []byte) error {
	current, err := auth.ParseSet(encoded)
	if err != nil {
		return err
	}

	file, err := repo.ReadKeys(ctx, cluster)
	isDamaged := backup.IsDamage(err)
	if err != nil && !isDamaged {
		return err
	}
	stored, err := auth.ParseSet(file)
	if err != nil {
		return err
	}

	if len(current.Revoked) >= auth.MaxKeys {
		stored.Keys = nil // The cluster may have forgotten that it has revoked some of them.
	}
	merged, err := stored.Merge(current).Encode()
	if err != nil {
		return fmt.Errorf("saving the API keys: %w", err)
	}
	if !isDamaged && bytes.Equal(merged, file) {
		return nil
	}

	// The nodes that a recovery has left behind accept keys that were revoked since, and those can create others.
	if err := repo.CheckEpoch(ctx, cluster, e); err != nil {
		return err
	}
	return repo.WriteKeys(ctx, cluster, merged)
}

// checkRevocations returns an error if the encoded keys of a cluster include one that repo lists as revoked. The change
// logs do not show that loss, because the catalog stores the keys.
func checkRevocations(ctx context.Context, repo *backup.Repository, cluster string, encoded []byte) error {
	current, err := auth.ParseSet(encoded)
	if err != nil {
		return err
	}
	stored, err := LoadKeys(ctx, repo, cluster)
	if err != nil {
		return err
	}

	for _, id := range stored.Revoked {
		if key, found := current.Find(id); found {
			return fmt.Errorf("the cluster accepts the revoked API key %q again, probably because of a disk snapshot "+
				"or a promotion; run `liana key revoke %s`", key.Name, id)
		}
	}
	return nil
}

// LoadKeys returns the API keys that SaveKeys has stored for a cluster.
func LoadKeys(ctx context.Context, repo *backup.Repository, cluster string) (auth.KeySet, error) {
	file, err := repo.ReadKeys(ctx, cluster)
	if err != nil {
		return auth.KeySet{}, err
	}
	return auth.ParseSet(file)
}
