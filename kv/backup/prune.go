package backup

import (
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"
)

// PruneResult describes what Prune removed.
type PruneResult struct {
	Backups []string `json:"backups"`
	Blocks  int      `json:"blocks"`
	Bytes   int64    `json:"bytes"`
}

// Prune removes old backups and the blocks that no remaining backup uses, including those of
// interrupted backups. The keep parameter is the number of most recent backups to retain; a value
// below 1 is treated as 1. For a large repository, Prune creates a file in os.TempDir.
//
// Prune fails without removing anything if there are no backups, if the manifest or index of a
// retained backup is unreadable, or if the newest backup lacks a block.
func (r *Repository) Prune(ctx context.Context, keep int) (p PruneResult, err error) {
	names, err := r.Names(ctx)
	if err != nil {
		return p, err
	}
	if len(names) == 0 {
		return p, fmt.Errorf("%s contains no complete backup, so nothing was removed; "+
			"if its %s directory holds only interrupted backups, delete that directory to free the space", r.location, BlocksDir)
	}
	old := max(0, len(names)-max(1, keep))
	v := r.newInventory()
	defer v.close()
	if err := v.addRetained(ctx, names[old:]); err != nil {
		return p, fmt.Errorf("nothing was removed: %w", err)
	}
	for _, name := range names[:old] {
		if err := r.storage.Remove(ctx, name); err != nil {
			return p, err
		}
		p.Backups = append(p.Backups, name)
	}
	// Sync the manifest deletions first, so that a crash cannot bring back a manifest whose blocks are gone.
	if err := r.storage.Sync(); err != nil {
		return p, err
	}
	removals, ctx := errgroup.WithContext(ctx)
	removals.SetLimit(concurrency)
	err = v.each(func(b blockState) error {
		if !b.has[kindReference] && !b.has[kindRequirement] {
			p.Blocks, p.Bytes = p.Blocks+1, p.Bytes+b.size[kindFile]
			removals.Go(func() error { return r.storage.Remove(ctx, blockName(b.digest)) })
		}
		return ctx.Err()
	})
	if err := removals.Wait(); err != nil {
		return p, err
	}
	return p, err
}

// addRetained adds the named backups and all files. It fails if the last backup lacks a block,
// because an older backup may then be the only one that can be restored.
func (v *inventory) addRetained(ctx context.Context, names []string) error {
	for i, name := range names {
		m, err := v.repo.Load(ctx, name)
		if err != nil {
			return err
		}
		kind := kindReference
		if i == len(names)-1 {
			kind = kindRequirement
		}
		if err := v.addBackup(ctx, m, kind); err != nil {
			return fmt.Errorf("reading backup %s: %w", name, err)
		}
	}
	if err := v.addFiles(ctx); err != nil {
		return err
	}
	if err := v.checkRequired(); err != nil {
		return fmt.Errorf("checking the newest backup: %w", err)
	}
	return nil
}
