package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func newBackupCommand(env *cli.Env) *cobra.Command {
	return newGroup("backup", "Run the backup service, or manage backups by hand",
		newBackupRunCommand(env), newBackupCreateCommand(env), newBackupVerifyCommand(env),
		newBackupListCommand(env), newBackupPruneCommand(env), newBackupRetireCommand(env))
}

// backupInfo is the JSON output of the backup and restore commands.
type backupInfo struct {
	Name        string    `json:"name"`
	StartTime   time.Time `json:"start_time"`
	ClusterID   string    `json:"cluster_id"`
	Shards      int       `json:"shards"`
	Rows        uint64    `json:"rows"`
	Bytes       uint64    `json:"bytes"`        // uncompressed size of the rows
	StoredBytes int64     `json:"stored_bytes"` // includes blocks shared with other backups
	// Verified is true if the backup was verified when it was created.
	Verified bool `json:"verified"`
	// WrittenBytes is the size of the new blocks. Only "backup create" sets it.
	WrittenBytes *int64 `json:"written_bytes,omitempty"`
	// Lists, Edges and Counters are set after a full verification. Forward and inverse edges count
	// separately.
	Lists    uint64 `json:"lists,omitempty"`
	Edges    uint64 `json:"edges,omitempty"`
	Counters uint64 `json:"counters,omitempty"`
	Error    string `json:"error,omitempty"`
	// RecoverableFrom and RecoverableTo are the first and last time to which the change archive can roll the
	// backup forward, if there are any. Only "backup list" and "backup verify" set them.
	RecoverableFrom time.Time `json:"recoverable_from,omitzero"`
	RecoverableTo   time.Time `json:"recoverable_to,omitzero"`
}

// setRange sets the recoverable range. chain is the result of backup.Repository.ChainAfter.
func (i *backupInfo) setRange(m *backup.Manifest, chain backup.Chain) {
	if chain != nil {
		i.RecoverableFrom = time.UnixMicro(m.Time()).UTC()
		i.RecoverableTo = time.UnixMicro(chain.End()).UTC()
	}
}

func (i *backupInfo) formatRange() string {
	if i.RecoverableTo.IsZero() {
		return "-"
	}
	return i.RecoverableFrom.Format(time.RFC3339Nano) + " to " + i.RecoverableTo.Format(time.RFC3339Nano)
}

func newBackupInfo(m *backup.Manifest) backupInfo {
	i := backupInfo{Name: m.Name, StartTime: m.StartTime, ClusterID: m.ClusterID, Shards: len(m.Shards)}
	i.Rows, i.Bytes, i.StoredBytes = m.Size()
	i.Verified = m.Verified
	return i
}

func newBackupCreateCommand(env *cli.Env) *cobra.Command {
	var rateMiB int
	var full bool
	cmd := &cobra.Command{
		Use:   "create LOCATION",
		Short: "Back up a running cluster to a directory or S3",
		Long: `Back up a running cluster to a directory or S3.

A backup is a consistent snapshot of all shards. It contains every write that was acknowledged
before it started. Backups are incremental: blocks that are already in LOCATION are not
transferred again. If the command is interrupted, no backup is recorded.`,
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
			if _, err := env.Backup().RecordBackup(cmd.Context(), &lianav1.RecordBackupRequest{}); err != nil {
				env.Logf("warning: the backup is complete, but the cluster's last backup time was not updated: %v", err)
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

func addRateFlag(cmd *cobra.Command, rateMiB *int) {
	cmd.Flags().IntVar(rateMiB, "mib-per-second", 100, "maximum read rate in MiB per second, or 0 for no limit")
}

// copyCluster stores the blocks of a new backup. The caller must commit the manifest.
func copyCluster(
	ctx context.Context, env *cli.Env, repo *backup.Repository, rateMiB int, full bool,
) (m *backup.Manifest, bytesWritten int64, err error) {
	s := backupWriter{
		client: env.Backup(), repo: repo, throttle: load.NewThrottle(rateMiB << 20), bar: env.NewProgress("MiB"),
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

// printTotals prints the totals that a full verification has counted.
func (i backupInfo) printTotals(w io.Writer) {
	fmt.Fprintf(w, "lists\t%d\nedges\t%d (forward and inverse edges count separately)\n", i.Lists, i.Edges)
	fmt.Fprintf(w, "counters\t%d (all metrics of a vertex count as one)\n", i.Counters)
}

func formatSize(n int64) string {
	switch {
	case n < 1<<20:
		return fmt.Sprintf("%.1f KiB", float64(n)/(1<<10))
	case n < 1<<30:
		return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20))
	}
	return fmt.Sprintf("%.1f GiB", float64(n)/(1<<30))
}

// backupWriter copies a cluster snapshot into a repository.
type backupWriter struct {
	client   lianav1.BackupClient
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
	if err != nil || len(names) == 0 {
		return nil, err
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

func (s *backupWriter) run(ctx context.Context) (*backup.Manifest, error) {
	now := time.Now()
	m := &backup.Manifest{Name: backup.NameAt(now), StartTime: now.UTC()}
	start, err := s.client.BeginBackup(ctx, &lianav1.BeginBackupRequest{})
	if err != nil {
		return nil, err
	}
	m.ClusterID, m.FeatureLevel = start.GetClusterId(), start.GetLevel()
	keepAliveCtx, stop := context.WithCancel(ctx)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		for keepAliveCtx.Err() == nil {
			// A failed keepalive is harmless if a later one succeeds.
			_, _ = s.client.KeepBackup(keepAliveCtx, &lianav1.KeepBackupRequest{Backup: start.GetBackup()})
			_ = wait.Sleep(keepAliveCtx, keepAliveInterval)
		}
	}()
	defer func() {
		stop()
		<-stopped
		_, _ = s.client.KeepBackup(context.WithoutCancel(ctx),
			&lianav1.KeepBackupRequest{Backup: start.GetBackup(), Done: true})
	}()
	for _, sh := range start.GetShards() {
		shard := backup.Shard{
			ID: sh.GetId(), FirstSlot: uint16(sh.GetFirstSlot()), LastSlot: uint16(sh.GetLastSlot()),
			Position: sh.GetPosition(), Time: sh.GetTime(),
		}
		w := s.repo.NewShardWriter(&shard)
		if err := cmp.Or(s.copyShard(ctx, w, start.GetBackup(), sh), w.Flush(ctx)); err != nil {
			return nil, fmt.Errorf("shard %d: %w", sh.GetId(), err)
		}
		m.Shards = append(m.Shards, shard)
		s.bytesWritten += w.WrittenBytes()
		s.slotsDone += int(sh.GetLastSlot()-sh.GetFirstSlot()) + 1
	}
	return m, nil
}

// copyShard adds the blocks of a shard to w. The server omits the content of the blocks that the
// previous backup has.
func (s *backupWriter) copyShard(
	ctx context.Context, w *backup.ShardWriter, backupID uint64, sh *lianav1.BackupShard,
) error {
	var previous backup.Shard
	if i := slices.IndexFunc(s.previous, func(p backup.Shard) bool { return p.ID == sh.GetId() }); i >= 0 {
		previous = s.previous[i]
	}
	known := s.repo.NewCursor(&previous)
	var after []byte
	for {
		b, err := known.BlockAfter(ctx, after)
		if err != nil {
			return err
		}
		req := &lianav1.ReadBackupRequest{Backup: backupID, Shard: sh.GetId(), Node: sh.GetNode(), After: after}
		if b != nil {
			req.KnownChecksum = b.Digest[:]
		}
		resp, err := s.client.ReadBackup(ctx, req)
		if err != nil || resp.GetRows() == 0 {
			return err
		}
		content := resp.GetContent()
		if len(content) > 0 {
			b = &backup.Block{
				Digest: backup.DigestOf(content), Rows: int(resp.GetRows()), Bytes: len(content),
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
		s.updateProgress(sh, int(resp.GetBytes()), after)
		if err := s.throttle.Wait(ctx, int(resp.GetBytes())); err != nil {
			return err
		}
	}
}

func (s *backupWriter) updateProgress(sh *lianav1.BackupShard, n int, lastKey []byte) {
	s.bytesRead += n
	done := s.slotsDone
	// A data key starts with its two-byte hash slot. Metadata keys sort after all data keys.
	if slot := int(lastKey[0])<<8 | int(lastKey[1]); slot <= int(sh.GetLastSlot()) {
		done += slot - int(sh.GetFirstSlot())
	}
	s.bar.Update(uint64(s.bytesRead>>20), float64(done)/graph.NumSlots)
}

func newBackupListCommand(env *cli.Env) *cobra.Command {
	return withLocation(&cobra.Command{
		Use:   "list LOCATION",
		Short: "List backups, and the times to which each of them can be restored",
		Example: `  liana backup list /backup/liana
  liana backup list s3://backups/liana`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			repo, err := openRepository(cmd, env, args[0], backup.ReadOnly)
			if err != nil {
				return err
			}
			defer repo.Close()
			names, err := repo.Names(cmd.Context())
			if err != nil {
				return err
			}
			chains, err := repo.Chains(cmd.Context())
			if err != nil {
				return err
			}
			infos := make([]backupInfo, 0, len(names))
			for _, name := range names {
				m, err := repo.Load(cmd.Context(), name)
				if err := cmd.Context().Err(); err != nil {
					return err
				}
				if err != nil {
					infos = append(infos, backupInfo{Name: name, Error: err.Error()})
					continue
				}
				chain, err := repo.ChainAfter(cmd.Context(), chains, m)
				if err != nil {
					env.Logf("warning: the recoverable range of backup %s is unknown: %v", name, err)
				}
				info := newBackupInfo(m)
				info.setRange(m, chain)
				infos = append(infos, info)
			}
			return env.Out.Value(infos, func(w io.Writer) {
				fmt.Fprintln(w, "BACKUP\tCLUSTER\tSHARDS\tROWS\tSIZE\tVERIFIED\tRECOVERABLE")
				for _, i := range infos {
					if i.Error != "" {
						fmt.Fprintf(w, "%s\tUNREADABLE: %s\n", i.Name, i.Error)
						continue
					}
					fmt.Fprintf(w, "%s\t%s\t%d\t%d\t%s\t%s\t%s\n", i.Name, i.ClusterID, i.Shards, i.Rows,
						formatSize(i.StoredBytes), yesNo(i.Verified), i.formatRange())
				}
			})
		},
	})
}

func newBackupPruneCommand(env *cli.Env) *cobra.Command {
	var keep int
	var removeClusters []string
	cmd := &cobra.Command{
		Use:   "prune LOCATION --keep N",
		Short: "Delete old backups",
		Long: `Delete all but the newest N backups, and the blocks that only they use. The command also deletes
the blocks that interrupted backups left behind, and the archived changes from before the oldest
remaining backup. The remaining backups keep their recoverable ranges. Nothing is deleted if the
newest backup lacks a block.

If LOCATION has backups of several clusters, the newest N of each cluster are kept. Use
--remove-cluster to delete all backups of a cluster that you no longer need.`,
		Example: `  liana backup prune /backup/liana --keep 14
  liana backup prune s3://backups/liana --keep 14
  liana backup prune s3://backups/liana --keep 14 --remove-cluster CLUSTER_ID`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if keep < 1 {
				return cli.Usagef("--keep: want 1 or more, got %d", keep)
			}
			action := fmt.Sprintf("delete all but the newest %s of each cluster", cli.Plural(keep, "backup"))
			for _, id := range removeClusters {
				action += ", and all backups of cluster " + id
			}
			if err := env.Confirm(cmd.Context(), action); err != nil {
				return err
			}
			repo, err := openRepository(cmd, env, args[0], backup.ReadWrite)
			if err != nil {
				return err
			}
			defer unlockRepository(env, repo)
			p, err := repo.Prune(cmd.Context(), keep, removeClusters...)
			if err != nil {
				return err
			}
			for _, id := range p.OtherClusters {
				env.Logf("kept the backups of cluster %s, which did not write the newest backup; to delete them, "+
					"add --remove-cluster %[1]s", id)
			}
			return env.Out.Value(p, func(w io.Writer) {
				fmt.Fprintf(w, "removed\t%d\nfreed\t%s\n", len(p.Backups), formatSize(p.Bytes))
			})
		},
	}
	cmd.Flags().IntVar(&keep, "keep", 0, "number of most recent backups to keep for each cluster")
	cmd.Flags().StringSliceVar(&removeClusters, "remove-cluster", nil,
		"delete all backups of the cluster with this `ID`, as shown by \"liana backup list\"")
	_ = cmd.MarkFlagRequired("keep")
	addYesFlag(cmd, env)
	return withLocation(cmd)
}
