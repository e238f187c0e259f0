package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/kv"
)

// PruneResult describes what Prune removed.
type PruneResult struct {
	Backups  []string `json:"backups"`
	Blocks   int      `json:"blocks"`
	Segments int      `json:"segments"`
	Bytes    int64    `json:"bytes"`
	// OtherClusters lists the IDs of the clusters that still have backups, except for the cluster
	// of the newest backup.
	OtherClusters []string `json:"other_clusters,omitempty"`
}

// Prune removes old backups and the blocks that no remaining backup uses, including those of
// interrupted backups. It also removes the segments of the change archive that precede all remaining
// backups of their cluster. For a large repository, it creates a file in os.TempDir.
//
// Prune retains the newest keep backups of each cluster; a value below 1 is treated as 1. The
// backups of an empty replacement cluster therefore cannot displace those of a lost cluster. It
// retains no backups of the clusters whose IDs are in removeClusters.
//
// Prune fails without removing anything if no backup would remain, if a manifest has an unknown format,
// or if a required backup is damaged. The newest backup is required, and so is the newest one of each
// cluster that loses a backup. Damage to other backups does not prevent pruning. A corrupt manifest does
// not count toward keep.
func (r *Repository) Prune(ctx context.Context, keep int, removeClusters ...string) (PruneResult, error) {
	return r.prune(ctx, keep, "", removeClusters)
}

// PruneCluster is the form of Prune for the backup service. It applies keep to only one cluster, and requires no
// backup of another. It spares the backups that the service has not created, but not the changes after them, which
// would otherwise accumulate forever.
func (r *Repository) PruneCluster(
	ctx context.Context, cluster string, keep int, removeClusters ...string,
) (PruneResult, error) {
	return r.prune(ctx, keep, cluster, removeClusters)
}

// prune applies keep to the cluster with the ID only, or to all clusters if only is empty.
func (r *Repository) prune(
	ctx context.Context, keep int, only string, removeClusters []string,
) (p PruneResult, err error) {
	names, err := r.Names(ctx)
	if err != nil {
		return p, err
	}
	if len(names) == 0 {
		return p, fmt.Errorf("%s contains no complete backup, so nothing was removed; "+
			"if its %s directory holds only interrupted backups, delete that directory to free the space",
			r.location, BlocksDir)
	}

	v := r.newInventory()
	defer v.close()
	plan, err := r.planPrune(ctx, names, max(1, keep), only, removeClusters)
	if err == nil {
		err = v.addRetained(ctx, plan)
	}
	if err != nil {
		return p, fmt.Errorf("nothing was removed: %w", err)
	}

	p.OtherClusters = plan.clusters[1:]
	for _, name := range plan.remove {
		if err := r.storage.Remove(ctx, name); err != nil {
			return p, err
		}
		p.Backups = append(p.Backups, name)
	}

	// Sync the manifest deletions first, so that a crash cannot bring back a manifest whose blocks are gone.
	if err := r.storage.Sync(); err != nil {
		return p, err
	}

	if err := r.pruneSegments(ctx, plan.manifests, removeClusters, &p); err != nil {
		return p, fmt.Errorf("pruning the change archive: %w", err)
	}

	removals, ctx := errgroup.WithContext(ctx)
	removals.SetLimit(concurrency)
	err = v.each(func(b blockState) error {
		if !b.has[kindReference] && !b.has[kindRequirement] {
			p.Blocks++
			p.Bytes += b.size[kindFile]
			removals.Go(func() error { return r.storage.Remove(ctx, blockName(b.digest)) })
		}
		return ctx.Err()
	})
	if err := removals.Wait(); err != nil {
		return p, err
	}
	return p, err
}

// prunePlan divides the backups of a repository into those to retain and those to remove.
type prunePlan struct {
	remove    []string               // oldest first
	retain    map[string]recordKind  // by backup name
	clusters  []string               // IDs of the retained clusters, the most recently backed up first
	manifests map[string][]*Manifest // retained backups by cluster ID, newest first, without their indexes
}

func (r *Repository) planPrune(
	ctx context.Context, names []string, keep int, only string, removeClusters []string,
) (prunePlan, error) {
	plan := prunePlan{retain: map[string]recordKind{}, manifests: map[string][]*Manifest{}}
	backups := map[string][]string{} // by cluster ID, newest first
	for _, name := range slices.Backward(names) {
		m, err := r.Load(ctx, name)
		switch {
		case errors.Is(err, kv.ErrCorruption) && len(plan.retain) >= keep: // No version can restore it.
			plan.remove = append(plan.remove, name)
			continue
		case errors.Is(err, kv.ErrCorruption) && len(plan.retain) > 0:
			continue
		case errors.Is(err, ErrFormat):
			return plan, fmt.Errorf("%w, or delete that file if you no longer need the backup", err)
		case err != nil:
			return plan, err
		}

		id := m.ClusterID
		backups[id] = append(backups[id], name)
		limited := only == "" || only == id
		isOutdated := limited && len(backups[id]) > keep
		isUnwanted := isOutdated || slices.Contains(removeClusters, id)
		switch {
		case isUnwanted && only != "" && !m.IsFromService():
			plan.retain[name] = kindReference
			continue
		case slices.Contains(removeClusters, id):
			plan.remove = append(plan.remove, name)
		case isOutdated:
			plan.remove = append(plan.remove, name)
			plan.retain[backups[id][0]] = kindRequirement
		case limited && len(plan.retain) == 0:
			plan.retain[name] = kindRequirement
		default:
			plan.retain[name] = kindReference
		}

		if _, ok := plan.retain[name]; !ok {
			continue
		}

		for i := range m.Shards {
			m.Shards[i].Index = nil
		}
		plan.manifests[id] = append(plan.manifests[id], m)
		if len(backups[id]) == 1 {
			plan.clusters = append(plan.clusters, id)
		}
	}

	for _, id := range removeClusters {
		if backups[id] == nil {
			return plan, fmt.Errorf("%s contains no backup of cluster %q", r.location, id)
		}
	}
	if len(plan.clusters) == 0 {
		return plan, fmt.Errorf("no backup would remain in %s; back up another cluster to it first", r.location)
	}

	slices.Reverse(plan.remove)
	return plan, nil
}

// addRetained adds the retained backups and all files. It fails if a required backup lacks a block,
// because an older backup may then be the only one that can be restored.
func (v *inventory) addRetained(ctx context.Context, plan prunePlan) error {
	for name, kind := range plan.retain {
		m, err := v.repo.Load(ctx, name)
		if err != nil {
			return err
		}
		if err := v.addBackup(ctx, m, kind); err != nil {
			return fmt.Errorf("reading backup %s: %w", name, err)
		}
	}
	if err := v.addFiles(ctx); err != nil {
		return err
	}
	if err := v.checkRequired(ctx); err != nil {
		return fmt.Errorf("checking the newest backup: %w", err)
	}
	return nil
}
