package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lianadb/liana/kv/epoch"
)

// ErrSuperseded means that a repository has data from a later epoch of a cluster. The nodes of the earlier epoch
// must add no backup, because a restore would take it for the newest, and pruning would remove the others.
var ErrSuperseded = errors.New("the cluster was recovered without the node at --addr")

// CheckEpoch returns ErrSuperseded if the repository has a backup or a segment from a later epoch of a cluster.
func (r *Repository) CheckEpoch(ctx context.Context, clusterID string, e epoch.Epoch) error {
	latest, err := r.lastBackupEpoch(ctx, clusterID)
	if err != nil {
		return err
	}
	err = r.listSegments(ctx, func(_ string, _ int64, s SegmentInfo) {
		if s.ClusterID == clusterID && s.Epoch.After(latest) {
			latest = s.Epoch
		}
	})
	if err != nil {
		return err
	}

	if latest.After(e) {
		return fmt.Errorf("%w: the node is in epoch %v, but %s has data of epoch %v; "+
			"connect to the recovered cluster, or use another location", ErrSuperseded, e, r.location, latest)
	}
	return nil
}

// lastBackupEpoch returns the epoch of a cluster's newest readable backup. Commit ensures that no older backup
// has a later one.
func (r *Repository) lastBackupEpoch(ctx context.Context, clusterID string) (epoch.Epoch, error) {
	names, err := r.Names(ctx)
	if err != nil {
		return epoch.Epoch{}, err
	}

	for _, name := range slices.Backward(names) {
		m, err := r.Load(ctx, name)
		switch {
		case IsDamage(err), errors.Is(err, ErrFormat):
		case err != nil:
			return epoch.Epoch{}, err
		case m.ClusterID == clusterID:
			return m.Epoch, nil
		}
	}
	return epoch.Epoch{}, nil
}
