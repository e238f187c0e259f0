package backup

import (
	"context"
	"fmt"
	"regexp"
)

// keysDir has a file with the hashed API keys of each cluster. The files belong to no backup and are never pruned,
// because a restore of an earlier time must not bring a revoked key back.
const keysDir = "keys"

var keysName = regexp.MustCompile(`^` + keysDir + `/[\w-]+$`)

// ClustersWithKeys returns the sorted IDs of the clusters for which WriteKeys has stored a file.
func (r *Repository) ClustersWithKeys(ctx context.Context) ([]string, error) {
	ids, err := r.baseNames(ctx, keysDir, keysName.MatchString)
	if err != nil {
		return nil, fmt.Errorf("listing the API keys in %s: %w", r.location, err)
	}
	return ids, nil
}

func keysFile(cluster string) (string, error) {
	name := keysDir + "/" + cluster
	if !keysName.MatchString(name) {
		return "", fmt.Errorf("the cluster ID %q cannot be part of a file name", cluster)
	}
	return name, nil
}

// ReadKeys returns what WriteKeys has last stored for a cluster. If the file is lost or corrupt, IsDamage is true
// for the error.
func (r *Repository) ReadKeys(ctx context.Context, cluster string) ([]byte, error) {
	name, err := keysFile(cluster)
	if err != nil {
		return nil, err
	}

	content, err := r.storage.Read(ctx, name, maxStored)
	if err == nil {
		content, err = r.codec.decode(content)
	}
	if err != nil {
		return nil, fmt.Errorf("reading the API keys in %s/%s: %w", r.location, name, err)
	}
	return content, nil
}

// WriteKeys durably replaces the encoded API keys of a cluster, which may be empty. It needs no lock.
func (r *Repository) WriteKeys(ctx context.Context, cluster string, encoded []byte) error {
	name, err := keysFile(cluster)
	if err != nil {
		return err
	}

	if err := r.storage.Write(ctx, name, r.codec.encode(encoded)); err != nil {
		return fmt.Errorf("storing the API keys in %s: %w", r.location, err)
	}
	return r.storage.Sync()
}
