package backup

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/backup/archiver"
	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
)

func newBackupVerifyCommand(env *cli.Env) *cobra.Command {
	var tempDir string
	var quick bool
	cmd := &cobra.Command{
		Use:   "verify LOCATION [BACKUP]",
		Short: "Verify a backup without a server",
		Long: `Verify a backup without a server. BACKUP defaults to the newest backup.

The command verifies every checksum of the backup and of the changes that were archived after it.
It then loads the backup into a temporary store under --temp-dir and runs the same checks as
"liana check". Use --quick to skip the second step.`,
		Example: `  liana backup verify /backup/liana
  liana backup verify s3://backups/liana
  liana backup verify /backup/liana 2026-12-17T06-01-02.345Z --quick`,
		Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			repo, err := openRepository(cmd, env, args[0], backup.ReadOnly)
			if err != nil {
				return err
			}
			defer repo.Close()

			names, err := backupNames(cmd.Context(), repo, args)
			if err != nil {
				return err
			}
			m, err := loadBackup(cmd.Context(), repo, names[0])
			if err != nil {
				return err
			}

			info := newBackupInfo(m)
			if quick {
				err = verifyChecksums(cmd.Context(), env, repo, m)
			} else {
				var a *UnpackedBackup
				if a, err = unpackBackup(cmd.Context(), env, repo, RestorePoint{Manifest: m}, tempDir); err == nil {
					info.Lists = a.Report.Lists
					info.Edges = a.Report.Edges
					info.Counters = a.Report.Counters
					err = a.Close()
				}
			}
			if err != nil {
				return fmt.Errorf("backup %s cannot be restored: %w", m.Name, err)
			}
			chain, err := verifyArchive(cmd.Context(), env, repo, m)
			if err != nil {
				return fmt.Errorf("backup %s is intact, but the changes after it cannot be restored: %w", m.Name, err)
			}
			if _, err := archiver.LoadKeys(cmd.Context(), repo, m.ClusterID); err != nil {
				return fmt.Errorf("backup %s is intact, but the API keys cannot be restored until the next backup: %w",
					m.Name, err)
			}

			info.setRange(m, chain)
			return env.Out.Value(info, func(w io.Writer) {
				fmt.Fprintf(w, "backup\t%s\nrows\t%d\n", info.Name, info.Rows)
				if chain != nil {
					fmt.Fprintf(w, "recoverable\t%s\n", info.formatRange())
				}
				if !quick {
					info.printTotals(w)
				}
				fmt.Fprintln(w, "result\tclean")
			})
		},
	}
	addTempDirFlag(cmd, &tempDir)
	cmd.Flags().BoolVar(&quick, "quick", false, "verify only the checksums, not the consistency of edges and counts")
	return withLocation(cmd)
}

// backupNames returns the backups that the arguments LOCATION [BACKUP] select, newest first. It fails if there
// are none.
func backupNames(ctx context.Context, repo *backup.Repository, args []string) ([]string, error) {
	if len(args) > 1 {
		return args[1:], nil
	}

	names, err := repo.Names(ctx)
	if err != nil {
		return nil, err
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("no backups found in %s", args[0])
	}
	slices.Reverse(names)
	return names, nil
}

// loadBackup returns the manifest of a backup that this binary can restore.
func loadBackup(ctx context.Context, repo *backup.Repository, name string) (*backup.Manifest, error) {
	m, err := repo.Load(ctx, name)
	if err != nil {
		return nil, err
	}
	if err := archiver.CheckLevel("backup "+name, m.FeatureLevel); err != nil {
		return nil, err
	}
	return m, nil
}

// verifyArchive verifies the checksums of the segments that follow a backup, and returns those segments.
func verifyArchive(
	ctx context.Context, env *cli.Env, repo *backup.Repository, m *backup.Manifest,
) (chain backup.Chain, err error) {
	chains, err := repo.Chains(ctx)
	if err == nil {
		chain, err = repo.ChainAfter(ctx, chains, m)
	}
	if err != nil {
		return nil, err
	}
	for _, c := range chains[m.ClusterID] {
		// A segment after a gap has no parent, and prune removes no segment that is newer than a backup.
		if c[0].Epoch == m.Epoch && c[0].Parent != "" && c[0].Time > max(chain.End(), m.Time()) {
			return nil, fmt.Errorf("change archive: segment %s from before %s is missing; "+
				"copy it to the location, or create a new backup", c[0].Parent, cli.FormatTime(c[0].Time))
		}
	}
	return chain, archiver.ReadChain(ctx, env.Console, repo, chain, func(*backup.Segment) error { return nil })
}

// blockReader reads the blocks of a backup and shows the progress.
type blockReader struct {
	bar        *cli.Progress
	done, size uint64
}

func newBlockReader(env *cli.Env, m *backup.Manifest) *blockReader {
	r := &blockReader{bar: env.NewProgress("MiB")}
	_, r.size, _ = m.Size()
	return r
}

// read passes each row of a shard to add, and checks each block against its index entry.
func (r *blockReader) read(
	ctx context.Context, repo *backup.Repository, s *backup.Shard, add func(key, value []byte) error,
) error {
	return repo.ReadEach(ctx, s, func(b *backup.Block, content []byte) error {
		rows := 0
		last := []byte(nil)
		err := backup.EachRow(content, func(key, value []byte) error {
			rows++
			last = key
			return add(key, value)
		})
		if err == nil && (rows != b.Rows || string(last) != string(b.LastKey)) {
			err = kv.Corruptionf("the rows in backup block %s do not match its index entry", b.Digest)
		}
		r.done += uint64(len(content))
		r.bar.Update(r.done>>20, cli.Fraction(r.done, r.size))
		return err
	})
}

func verifyChecksums(ctx context.Context, env *cli.Env, repo *backup.Repository, m *backup.Manifest) error {
	r := newBlockReader(env, m)
	defer r.bar.Clear()
	for _, s := range m.Shards {
		if err := r.read(ctx, repo, &s, func(_, _ []byte) error { return nil }); err != nil {
			return err
		}
	}
	return nil
}
