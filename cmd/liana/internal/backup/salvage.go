package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lianadb/liana/cmd/liana/internal/backup/archiver"
	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/kv/backup"
)

// unpackBackup is like UnpackPoint, but tries every copy of the data before it fails. It replaces damaged segments
// with those of other chains, and a damaged backup with an older one. The result is always the state at p.time.
// A point without a chain stands for exactly that backup, so it has no other copy.
func unpackBackup(
	ctx context.Context, env *cli.Env, repo *backup.Repository, p RestorePoint, tempDir string,
) (*UnpackedBackup, error) {
	a, damage := UnpackPoint(ctx, env, repo, p, tempDir)
	if !backup.IsDamage(damage) || p.chain == nil {
		return a, damage
	}
	env.Logf("warning: looking for another copy of the data: %v", damage)

	chains, err := repo.Chains(ctx)
	if err != nil {
		return nil, errors.Join(damage, err)
	}
	backups, err := loadOlderBackups(ctx, repo, p.Manifest)
	if err != nil {
		return nil, errors.Join(damage, err)
	}

	for _, m := range slices.Insert(backups, 0, p.Manifest) {
		other := p
		other.Manifest = m
		other.chain, err = salvageChainTo(ctx, repo, chains, m, p)
		if err != nil { // Older backups need the same changes.
			return nil, fmt.Errorf("%w; %w", damage, err)
		}
		if m == p.Manifest && slices.Equal(other.chain, p.chain) {
			continue
		}

		a, err := UnpackPoint(ctx, env, repo, other, tempDir)
		if !backup.IsDamage(err) {
			return a, err
		}
		env.Logf("warning: backup %s is damaged: %v", m.Name, err)
	}

	return nil, fmt.Errorf("%w; the location has no intact older backup", damage)
}

// loadOlderBackups returns the readable backups that precede m in the same cluster and epoch, newest first.
func loadOlderBackups(ctx context.Context, repo *backup.Repository, m *backup.Manifest) ([]*backup.Manifest, error) {
	backups, err := archiver.LoadBackups(ctx, repo, m.ClusterID, nil)
	if err != nil {
		return nil, err
	}

	backups = slices.DeleteFunc(backups, func(b *backup.Manifest) bool {
		return b.Epoch != m.Epoch || b.Name == m.Name || b.Time() > m.Time()
	})
	slices.Reverse(backups)
	return backups, nil
}

// salvageChainTo returns intact segments that roll m forward to the state of p.
func salvageChainTo(
	ctx context.Context, repo *backup.Repository, chains map[string][]backup.Chain, m *backup.Manifest, p RestorePoint,
) (backup.Chain, error) {
	chain, err := repo.SalvageChain(ctx, chains, m, p.time)
	if err != nil {
		return nil, err
	}
	if chain.End() < p.time {
		return nil, fmt.Errorf("the intact changes after backup %s end at %s",
			m.Name, cli.FormatTime(max(m.Time(), chain.End())))
	}

	reaches, err := repo.Reaches(ctx, chain, p.Manifest)
	if err != nil {
		return nil, err
	}
	if !reaches {
		return nil, fmt.Errorf("the changes after backup %s are from before a clock reset", m.Name)
	}
	return chain, nil
}
