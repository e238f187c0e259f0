package backup

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/backup/archiver"
	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/kv/backup"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

const (
	minArchiveInterval = 100 * time.Millisecond
	// maxArchiveInterval leaves time to store the changes within a minute.
	maxArchiveInterval = 30 * time.Second
)

type backupRunOptions struct {
	archiver.Policy
	rateMiB int
	tempDir string
	once    bool
}

func newBackupRunCommand(env *cli.Env) *cobra.Command {
	var o backupRunOptions
	cmd := &cobra.Command{
		Use:   "run LOCATION",
		Short: "Run the backup service, which keeps the cluster recoverable",
		Long: `Keep the cluster recoverable to any recent time, until the command is stopped.

The service archives all changes to LOCATION. It creates and verifies a backup on a schedule, after
many changes, and whenever the archive has a gap or a file is lost. It deletes the backups and changes
that --retain no longer needs, except for the backups of "liana backup create". It continues where it
stopped, and retries if the cluster or LOCATION is unavailable. List several nodes in --addr. The API
key needs the backup role.

The service refuses a LOCATION that has only backups of unrelated clusters.

From the first run on, "liana status" reports a degraded cluster unless the last minute can be
restored. "liana backup retire" ends that.`,
		Example: `  liana backup run /backup/liana
  liana backup run s3://backups/liana --addr node1:7400,node2:7400,node3:7400
  liana backup run /backup/liana --backup-interval 12h --retain 720h`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error { return o.run(cmd, env, args[0]) },
	}
	flags := cmd.Flags()
	flags.DurationVar(&o.ArchiveInterval, "archive-interval", 10*time.Second,
		"time between writes to the archive, 100ms to 30s; a cluster with many changes is archived more often")
	flags.DurationVar(&o.BackupInterval, "backup-interval", 24*time.Hour, "longest time between backups")
	flags.DurationVar(&o.Retain, "retain", 7*24*time.Hour, "how far back the cluster stays recoverable")
	flags.Uint64Var(&o.MaxChanges, "max-changes", 50_000_000,
		"create a backup early after this many change log records, which limits the time that a restore replays")
	flags.BoolVar(&o.once, "once", false, "archive the changes up to now, do what else is due, and then exit")
	addRateFlag(cmd, &o.rateMiB)
	addTempDirFlag(cmd, &o.tempDir)
	return withLocation(cmd)
}

func (o *backupRunOptions) validate() error {
	switch {
	case o.ArchiveInterval < minArchiveInterval || o.ArchiveInterval > maxArchiveInterval:
		return cli.Usagef("--archive-interval: want %v to %v, got %v",
			minArchiveInterval, maxArchiveInterval, o.ArchiveInterval)
	case o.BackupInterval < o.ArchiveInterval:
		return cli.Usagef("--backup-interval: want at least --archive-interval (%v), got %v",
			o.ArchiveInterval, o.BackupInterval)
	case o.Retain <= 0:
		return cli.Usagef("--retain: want a positive duration, got %v", o.Retain)
	case o.MaxChanges == 0:
		return cli.Usagef("--max-changes: want 1 or more, got 0")
	case o.rateMiB < 0:
		return cli.Usagef("--mib-per-second: want 0 or more, got %d", o.rateMiB)
	}
	return nil
}

func (o *backupRunOptions) run(cmd *cobra.Command, env *cli.Env, location string) error {
	if err := o.validate(); err != nil {
		return err
	}

	repo, err := openRepository(cmd, env, location, backup.Append)
	if err != nil {
		return err
	}
	defer repo.Close()

	env.UseBulkMode()
	env.HideProgress = true
	service := archiver.New(archiver.Config{
		Policy:  o.Policy,
		Console: env.Console,
		Client:  env.Backup(),
		Repo:    repo,
		Lock:    func() (*backup.Repository, error) { return openRepository(cmd, env, location, backup.Create) },
		Copy: func(ctx context.Context, repo *backup.Repository, full bool) (*backup.Manifest, error) {
			m, _, err := copyCluster(ctx, env, repo, o.rateMiB, full)
			return m, err
		},
		Verify: func(ctx context.Context, repo *backup.Repository, m *backup.Manifest) (*backup.Totals, error) {
			if err := archiver.CheckLevel("backup "+m.Name, m.FeatureLevel); err != nil {
				return nil, err
			}
			unpacked, err := unpackBackup(ctx, env, repo, RestorePoint{Manifest: m}, o.tempDir)
			if err != nil {
				return nil, err
			}
			return unpacked.FaultlessTotals(), unpacked.Close()
		},
	})

	if !o.once {
		return service.Run(cmd.Context())
	}

	start, end, err := service.RunOnce(cmd.Context())
	if err != nil {
		return err
	}
	return env.Out.Value(map[string]time.Time{"recoverable_from": start, "recoverable_to": end}, func(w io.Writer) {
		fmt.Fprintf(w, "recoverable\t%s to %s\n", start.Format(time.RFC3339Nano), end.Format(time.RFC3339Nano))
	})
}

func newBackupRetireCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "retire",
		Short: "Tell the cluster that it no longer has a backup service",
		Long: `Tell the cluster that it no longer has a backup service. Its health then ignores backups, and its
shards stop holding changes for the archive. No backup is deleted.

Stop "liana backup run" first, because its next report reverses this command.`,
		Example: `  liana backup retire`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := env.Backup().RecordBackup(cmd.Context(), &toolsv1.RecordBackupRequest{Retire: true})
			if err != nil {
				return err
			}
			return env.Out.Messagef(resp, "backups are retired until a backup service reports again\n")
		},
	}
}
