package backup

import (
	"context"
	"fmt"
	"path"
	"regexp"
)

// revokedKeysDir has an empty file for each API key that a cluster has revoked. The files belong to no backup and are
// never pruned, because a restore of an earlier time must not bring a key back either.
const revokedKeysDir = "revoked-keys"

var revokedKeyName = regexp.MustCompile(`^` + revokedKeysDir + `/[0-9a-z]{1,64}$`)

// RevokedKeys returns the set of key IDs that AddRevokedKeys has stored.
func (r *Repository) RevokedKeys(ctx context.Context) (map[string]bool, error) {
	ids := map[string]bool{}
	err := r.storage.List(ctx, revokedKeysDir, false, func(name string, _ int64) error {
		if revokedKeyName.MatchString(name) {
			ids[path.Base(name)] = true
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("listing the revoked API keys in %s: %w", r.location, err)
	}
	return ids, nil
}

// AddRevokedKeys durably stores the IDs of revoked API keys. It needs no lock.
func (r *Repository) AddRevokedKeys(ctx context.Context, ids []string) error {
	if len(ids) == 0 {
		return nil
	}

	stored, err := r.RevokedKeys(ctx)
	if err != nil {
		return err
	}

	for _, id := range ids {
		name := revokedKeysDir + "/" + id
		if !revokedKeyName.MatchString(name) {
			return fmt.Errorf("the ID %q of a revoked API key cannot be a file name", id)
		}
		if stored[id] {
			continue
		}

		if err := r.storage.Write(ctx, name, nil); err != nil {
			return fmt.Errorf("storing a revoked API key in %s: %w", r.location, err)
		}
	}
	return r.storage.Sync()
}
