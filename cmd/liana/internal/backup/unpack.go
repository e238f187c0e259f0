package backup

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/backup/archiver"
	"github.com/lianadb/liana/cmd/liana/internal/backup/scratchstore"
	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/restore"
	"github.com/lianadb/liana/kv/backup"
)

func addTempDirFlag(cmd *cobra.Command, tempDir *string) {
	cmd.Flags().StringVar(tempDir, "temp-dir", os.TempDir(),
		"directory for temporary files; needs space for the uncompressed backup")
}

// UnpackedBackup is a verified backup in a temporary store.
type UnpackedBackup struct {
	*restore.Archive
	manifest *backup.Manifest
	Report   check.Report
	level    uint32 // the feature level that the data requires
	Scratch  *scratchstore.Store
}

// Close removes the temporary store.
func (a *UnpackedBackup) Close() error { return a.Scratch.Close() }

// replay rolls the backup forward to p.time.
func (a *UnpackedBackup) replay(ctx context.Context, env *cli.Env, repo *backup.Repository, p RestorePoint) error {
	if p.rollForward != nil {
		return p.rollForward(a.Archive)
	}

	env.Logf("replaying %s of the archive", cli.Plural(len(p.chain), "segment"))
	return a.Replay(ctx, p.time, 0, func(add func(row []byte) error) error {
		return archiver.ReadChain(ctx, env.Console, repo, p.chain, func(s *backup.Segment) (err error) {
			for i := 0; i < len(s.Rows) && err == nil; i++ {
				err = add(s.Rows[i])
			}
			return err
		})
	})
}

// UnpackPoint loads a backup into a temporary store, rolls it forward and verifies the result, so that
// corrupt data never reaches a cluster.
func UnpackPoint(
	ctx context.Context, env *cli.Env, repo *backup.Repository, m RestorePoint, tempDir string,
) (a *UnpackedBackup, err error) {
	replays := m.chain != nil || m.rollForward != nil
	store, err := scratchstore.Create(tempDir, replays)
	if err != nil {
		// The cause is not wrapped, so that a missing directory is not taken for a lost file of the backup.
		return nil, errors.New("--temp-dir: " + err.Error())
	}
	a = &UnpackedBackup{Archive: restore.New(store.Store), manifest: m.Manifest, Scratch: store}
	defer func() {
		if err != nil {
			err = errors.Join(err, a.Close())
		}
	}()

	r := newBlockReader(env, m.Manifest)
	defer r.bar.Clear()
	for _, s := range m.Shards {
		err := a.Load(archiver.RestoreShard(&s), func(add func(key, value []byte) error) error {
			return r.read(ctx, repo, &s, add)
		})
		if err != nil {
			return a, err
		}
	}

	if err = a.DeliverOutboxes(ctx); err == nil && replays {
		r.bar.Clear()
		err = a.replay(ctx, env, repo, m)
	}
	if err != nil {
		return a, err
	}

	// The level in a manifest comes from one node's cluster map, which can lag behind the shards.
	if a.level, err = a.FeatureLevel(); err != nil {
		return a, err
	}

	// The blocks have matched their digests, so these are the rows that the service checked. Nobody has checked the
	// result of a replay.
	r.bar.Clear()
	if t := m.Totals; m.trustsTotals && t != nil && !a.HasReplayedChanges() {
		env.Logf("the backup service has already checked the data of backup %s", m.Name)
		a.Report = check.Report{Lists: t.Lists, Edges: t.Edges, Counters: t.Counters}
		return a, nil
	}

	env.Logf("checking the data of backup %s", m.Name)
	return a, a.Verify(ctx)
}

// FaultlessTotals returns the totals of a.Report, or nil if it has a fault, which each restore must find again.
func (a *UnpackedBackup) FaultlessTotals() *backup.Totals {
	if a.Report.Faults > 0 {
		return nil
	}
	return &backup.Totals{Lists: a.Report.Lists, Edges: a.Report.Edges, Counters: a.Report.Counters}
}

// Verify sets a.Report, and returns an error if the backup cannot be restored.
func (a *UnpackedBackup) Verify(ctx context.Context) error {
	needsRepair, err := a.NeedsRepair()
	if err != nil {
		return err
	}
	if a.Report, err = a.Check(ctx, nil); err != nil {
		return err
	}

	tolerated := a.Report.StaleTotals // A restore counts the edges again.
	if needsRepair {
		tolerated = a.Report.Repairable
	}
	if a.Report.Faults > tolerated {
		return fmt.Errorf("found %s; the first is: %s", cli.Plural(a.Report.Faults, "fault"), a.Report.Findings[0])
	}
	if a.Report.Skipped > 0 {
		return fmt.Errorf("%s could not be verified by the consistency check of the backup's data",
			cli.Plural(a.Report.Skipped, "item"))
	}
	return nil
}

// RepairFaults repairs what a recovery had lost when the backup was taken.
func (a *UnpackedBackup) RepairFaults(ctx context.Context, env *cli.Env) error {
	// The repair of the edges reveals wrong counters, so one round may find more faults than the one before.
	const maxFutileRounds = 5

	fewest := a.Report.Faults
	for futile := 0; a.Report.Faults > a.Report.StaleTotals; futile++ {
		if futile == maxFutileRounds {
			return fmt.Errorf("%s could not be repaired; the first is: %s",
				cli.Plural(a.Report.Faults, "fault"), a.Report.Findings[0])
		}

		env.Logf("repairing %s that a recovery had left in the backup", cli.Plural(a.Report.Faults, "fault"))
		if err := a.Repair(ctx, &a.Report); err != nil {
			return err
		}
		if err := a.Verify(ctx); err != nil {
			return err
		}

		if a.Report.Faults < fewest {
			fewest = a.Report.Faults
			futile = 0
		}
	}
	return nil
}
