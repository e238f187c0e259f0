package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/backup/archiver"
	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/timeline"
	"github.com/lianadb/liana/kv/wait"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/health"
)

func newBackupCreateCommand(env *cli.Env) *cobra.Command {
	var rateMiB int
	var full bool
	cmd := &cobra.Command{
		Use:   "create LOCATION",
		Short: "Back up a running cluster to a directory or S3",
		Long: `Back up a running cluster to a directory or S3.

A backup is a consistent snapshot of all shards. It contains every write that was acknowledged
before it started. Backups are incremental: blocks that are already in LOCATION are not
transferred again. If the command is interrupted, no backup is recorded.

The backup service never deletes such a backup. "liana backup prune" does.`,
		Example: `  liana backup create /backup/liana
  liana backup create /backup/liana --mib-per-second 20 -o json
  liana backup create s3://backups/liana
  liana backup create s3://backups/liana --s3-endpoint http://127.0.0.1:9000`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if rateMiB < 0 {
				return cli.Usagef("--mib-per-second: want 0 or more, got %d", rateMiB)
			}
			repo, err := openRepository(cmd, env, args[0], backup.Create)
			if err != nil {
				return err
			}
			defer unlockRepository(env, repo)
			env.UseBulkMode()
			m, written, err := copyCluster(cmd.Context(), env, repo, rateMiB, full)
			if err == nil {
				err = repo.Commit(cmd.Context(), m)
			}
			if err != nil {
				return fmt.Errorf("backup failed: %w", err)
			}

			if err := finishManualBackup(cmd.Context(), env, repo, m); err != nil {
				return fmt.Errorf("backup %s is complete, but %w", m.Name, err)
			}

			info := newBackupInfo(m)
			info.WrittenBytes = &written
			return env.Out.Value(info, func(w io.Writer) {
				fmt.Fprintf(w, "backup\t%s\nshards\t%d\nrows\t%d\nsize\t%s\nwritten\t%s\n",
					info.Name, info.Shards, info.Rows, formatSize(info.StoredBytes), formatSize(written))
			})
		},
	}
	addRateFlag(cmd, &rateMiB)
	cmd.Flags().BoolVar(&full, "full", false, "download all data again, which replaces any corrupt blocks in LOCATION")
	return withLocation(cmd)
}

// finishManualBackup reports a committed backup to the cluster, and saves the latest API keys.
func finishManualBackup(ctx context.Context, env *cli.Env, repo *backup.Repository, m *backup.Manifest) error {
	resp, err := env.Backup().RecordBackup(ctx, &toolsv1.RecordBackupRequest{})
	if err != nil {
		env.Logf("warning: the backup is complete, but the cluster's last backup time was not updated, "+
			"and changes of API keys during the backup were not saved: %v", err)
	}
	if resp.GetClusterId() == m.ClusterID {
		if err := archiver.SaveKeys(ctx, repo, m.ClusterID, m.Epoch, resp.GetKeys()); err != nil {
			return fmt.Errorf("changes of API keys during the backup were not saved: %w", err)
		}
	}
	return nil
}

func addRateFlag(cmd *cobra.Command, rateMiB *int) {
	cmd.Flags().IntVar(rateMiB, "mib-per-second", 100, "maximum read rate in MiB per second, or 0 for no limit")
}

// copyCluster stores the blocks of a new backup. The caller must commit the manifest.
func copyCluster(
	ctx context.Context, env *cli.Env, repo *backup.Repository, rateMiB int, full bool,
) (m *backup.Manifest, bytesWritten int64, err error) {
	awaitRepair(ctx, env)

	s := backupWriter{
		client:   env.Backup(),
		repo:     repo,
		throttle: load.NewThrottle(rateMiB << 20),
		bar:      env.NewProgress("MiB"),
	}
	defer s.bar.Clear()
	if !full {
		s.previous, err = previousShards(ctx, repo)
		if err != nil && ctx.Err() == nil {
			env.Logf("warning: transferring all data, because the previous backup cannot be reused: %v", err)
		}
	}
	m, err = s.run(ctx)
	return m, s.bytesWritten, err
}

// awaitRepair gives the repair after a recovery the time that it needs if the change logs suffice. A backup has no
// change logs, so its own repair could not repeat the deletions that the recovery has lost.
func awaitRepair(ctx context.Context, env *cli.Env) {
	const limit, interval = 20 * time.Second, 250 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	for first := true; ; first = false {
		// If the status is unavailable, the backup either works or reports the cause.
		status, err := env.Admin().GetStatus(ctx, &lianav1.GetStatusRequest{})
		if err != nil || !health.HasCondition(status.GetHealth(), health.NeedsRepair) {
			return
		}

		if first {
			env.Logf("waiting up to %v for the repair of the cluster", limit)
		}
		_ = wait.Sleep(ctx, interval) // The next call fails if ctx has ended.
	}
}

// backupWriter copies a cluster snapshot into a repository.
type backupWriter struct {
	client   toolsv1.BackupClient
	repo     *backup.Repository
	throttle load.Throttle // limits the bytes transferred per second
	bar      *cli.Progress
	previous []backup.Shard // shards whose blocks can be reused

	bytesRead    int
	slotsDone    int // number of hash slots in the shards copied so far
	bytesWritten int64
}

// previousShards returns the shards of the latest backup, if there is one. It returns an error if
// that backup lacks a block.
func previousShards(ctx context.Context, repo *backup.Repository) ([]backup.Shard, error) {
	names, err := repo.Names(ctx)
	if err != nil {
		return nil, err
	}
	if len(names) == 0 {
		return nil, nil
	}

	m, err := repo.Load(ctx, names[len(names)-1])
	if err == nil {
		err = repo.CheckStored(ctx, m)
	}
	if err != nil {
		return nil, err
	}
	return m.Shards, nil
}

// keepAliveInterval is the time between the calls that keep the backup snapshot from expiring.
const keepAliveInterval = 15 * time.Second

func (bw *backupWriter) run(ctx context.Context) (*backup.Manifest, error) {
	tips, err := bw.repo.Tips(ctx)
	if err != nil {
		return nil, err
	}

	now := time.Now()
	m := &backup.Manifest{Name: backup.NameAt(now), StartTime: now.UTC()}

	start, err := bw.client.BeginBackup(ctx, &toolsv1.BeginBackupRequest{})
	if err != nil {
		return nil, err
	}
	m.ClusterID, m.FeatureLevel = start.GetClusterId(), start.GetLevel()
	m.RestoredFrom, m.RestoredAt = start.GetRestoredFrom(), start.GetRestoredAt()
	if m.Epoch, err = epoch.Parse(start.GetEpoch()); err != nil {
		return nil, err
	}

	keepAliveCtx, stop := context.WithCancel(ctx)
	var keepAlive sync.WaitGroup
	keepAlive.Go(func() {
		for keepAliveCtx.Err() == nil {
			// A failed keepalive is harmless if a later one succeeds.
			_, _ = bw.client.RenewBackupLease(keepAliveCtx, &toolsv1.RenewBackupLeaseRequest{Backup: start.GetBackup()})
			_ = wait.Sleep(keepAliveCtx, keepAliveInterval)
		}
	})

	defer func() {
		stop()
		keepAlive.Wait()
		_, _ = bw.client.RenewBackupLease(context.WithoutCancel(ctx),
			&toolsv1.RenewBackupLeaseRequest{Backup: start.GetBackup(), Done: true})
	}()

	for _, sh := range start.GetShards() {
		m.Shards = append(m.Shards, backup.Shard{
			ID:        sh.GetId(),
			FirstSlot: uint16(sh.GetFirstSlot()),
			LastSlot:  uint16(sh.GetLastSlot()),
			Position:  sh.GetPosition(),
			Time:      sh.GetTime(),
			History:   timeline.History(sh.GetHistory()),
		})
	}
	if err := tips.CheckCluster(m.ClusterID, m.Epoch, m.Positions()); err != nil {
		return nil, err
	}

	// The keys precede the manifest, so every complete backup has them.
	if err := archiver.SaveKeys(ctx, bw.repo, m.ClusterID, m.Epoch, start.GetKeys()); err != nil {
		return nil, err
	}

	for i, sh := range start.GetShards() {
		w := bw.repo.NewShardWriter(&m.Shards[i])
		if err := bw.copyShard(ctx, w, start.GetBackup(), sh); err != nil {
			_ = w.Flush(ctx) // Wait for the uploads that have started.
			return nil, fmt.Errorf("shard %d: %w", sh.GetId(), err)
		}
		if err := w.Flush(ctx); err != nil {
			return nil, fmt.Errorf("shard %d: %w", sh.GetId(), err)
		}

		bw.bytesWritten += w.WrittenBytes()
		bw.slotsDone += int(sh.GetLastSlot()-sh.GetFirstSlot()) + 1
	}

	return m, nil
}

// copyShard adds the blocks of a shard to w. The server omits the content of the blocks that the
// previous backup has.
func (bw *backupWriter) copyShard(
	ctx context.Context, w *backup.ShardWriter, backupID uint64, sh *toolsv1.BackupShard,
) error {
	var previous backup.Shard
	if i := slices.IndexFunc(bw.previous, func(p backup.Shard) bool { return p.ID == sh.GetId() }); i >= 0 {
		previous = bw.previous[i]
	}
	known := bw.repo.NewCursor(&previous)

	var after []byte
	for {
		b, err := known.BlockAfter(ctx, after)
		if err != nil {
			return err
		}

		req := &toolsv1.ReadBackupRequest{Backup: backupID, Shard: sh.GetId(), Node: sh.GetNode(), After: after}
		if b != nil {
			req.KnownChecksum = b.Digest[:]
		}
		resp, err := bw.client.ReadBackup(ctx, req)
		if err != nil {
			return err
		}
		if resp.GetRows() == 0 {
			return nil
		}

		content := resp.GetContent()
		if len(content) > 0 {
			b = &backup.Block{
				Digest:  backup.DigestOf(content),
				Rows:    int(resp.GetRows()),
				Bytes:   len(content),
				LastKey: resp.GetLast(),
			}
			if string(b.Digest[:]) != string(resp.GetChecksum()) {
				return errors.New("checksum mismatch in a block received from the server")
			}
		} else if b == nil || string(resp.GetChecksum()) != string(b.Digest[:]) {
			return errors.New("the server skipped a data block that should already be in the backup location, " +
				"but the location has no matching block")
		}

		if err := w.Add(ctx, *b, content); err != nil {
			return err
		}

		after = b.LastKey
		bw.updateProgress(sh, int(resp.GetBytes()), after)
		if err := bw.throttle.Wait(ctx, int(resp.GetBytes())); err != nil {
			return err
		}
	}
}

func (bw *backupWriter) updateProgress(sh *toolsv1.BackupShard, n int, lastKey []byte) {
	bw.bytesRead += n
	done := bw.slotsDone
	// A data key starts with its two-byte hash slot. Metadata keys sort after all data keys.
	if slot := int(lastKey[0])<<8 | int(lastKey[1]); slot <= int(sh.GetLastSlot()) {
		done += slot - int(sh.GetFirstSlot())
	}
	bw.bar.Update(uint64(bw.bytesRead>>20), float64(done)/graph.NumSlots)
}
