package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/initcluster"
	"github.com/lianadb/liana/cmd/liana/internal/upload"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/wait"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

const restoreHelp = `Create a cluster from the latest moment that LOCATION can recover, and print that moment. It is the
newest backup, rolled forward with the changes that were archived after it.

The node at --addr and its peers must be empty and wait for a cluster, as for "liana cluster init".
A single node waits if it has the setting cluster.await_init. The command refuses a cluster that
exists, so it never replaces data. The new cluster may have other numbers of nodes and shards.

--to-time restores an earlier moment. "liana backup list" shows the times that can be restored.
If you name a BACKUP, it is restored as it was taken, unless you add --to-time with a time or with
"latest". The name is required if LOCATION has backups of clusters that did not succeed each other.

If the archive shows that vertices were deleted after the chosen moment, the command lists them and
stops. Add --keep-erased to delete them again before the upload, or --restore-erased to get them back.

The backup is verified, as by "liana backup verify", and then uploaded. Only its checksums are verified
if the backup service has checked it and no change is replayed. If a file is lost or corrupt, the same
moment is restored from an older backup or from another copy of the changes, if LOCATION has one. The
cluster serves nothing until it has all data. If the command fails, run it again.

The cluster gets the backup's schema, including all limits. It gets the latest API keys in LOCATION,
even with --to-time, and those of the node's auth.initial_keys_file. A revoked key stays revoked. If
the old cluster had keys, the command needs an admin key.`

// latestTime is the value of --to-time that selects the end of a backup's recoverable range.
const latestTime = "latest"

type restoreFlags struct {
	tempDir, toTime           string
	skipSpaceCheck            bool
	keepErased, restoreErased bool
}

// NewRestoreCommand returns the command "liana restore".
func NewRestoreCommand(env *cli.Env) *cobra.Command {
	var f restoreFlags
	cmd := &cobra.Command{
		Use:   "restore LOCATION [BACKUP]",
		Short: "Create a cluster from a backup",
		Long:  restoreHelp,
		Example: `  liana restore /backup/liana
  liana restore s3://backups/liana
  liana restore s3://backups/liana --to-time 2026-12-17T09:30:00Z
  liana restore /backup/liana 2026-12-17T06-01-02.345Z --addr 127.0.0.1:7400`,
		Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error { return f.run(cmd, env, args) },
	}

	addTempDirFlag(cmd, &f.tempDir)
	cmd.Flags().StringVar(&f.toTime, "to-time", "",
		"restore the state as of this `TIME`, such as 2026-12-17T09:30:00Z, -15m or latest")
	cmd.Flags().BoolVar(&f.skipSpaceCheck, "skip-space-check", false,
		"do not check that the nodes have the disk space for the uncompressed backup")
	cmd.Flags().BoolVar(&f.keepErased, "keep-erased", false,
		"delete again the vertices that were deleted after the restored moment")
	cmd.Flags().BoolVar(&f.restoreErased, "restore-erased", false,
		"bring back vertices that have been deleted, with their edges")
	cmd.MarkFlagsMutuallyExclusive("keep-erased", "restore-erased")
	return withLocation(cmd)
}

func (f *restoreFlags) run(cmd *cobra.Command, env *cli.Env, args []string) error {
	env.UseBulkMode()
	ctx := cmd.Context()
	repo, err := openRepository(cmd, env, args[0], backup.ReadOnly)
	if err != nil {
		return err
	}
	defer repo.Close()

	point, err := f.choosePoint(cmd, env, repo, args)
	if err != nil {
		return err
	}

	deletions, err := f.deletionsToRepeat(ctx, env, repo, point)
	if err != nil {
		return err
	}

	req, err := newRestoreRequest(ctx, env, repo, point.ClusterID)
	if err != nil {
		return err
	}

	// Unpacking can take hours, so a wrong target must be refused first.
	if err := createRestoreTarget(ctx, env); err != nil {
		return err
	}

	env.Logf("restoring the state of %s", cli.FormatTime(point.time))
	point.trustsTotals = true
	a, err := unpackBackup(ctx, env, repo, point, f.tempDir)
	if err != nil {
		return unfinishedRestore(fmt.Errorf("backup %s cannot be restored: %w", point.Name, err))
	}

	if err = a.RepairFaults(ctx, env); err == nil {
		err = a.repeatDeletions(ctx, env, point.time, deletions)
	}
	if err != nil {
		err = fmt.Errorf("backup %s cannot be restored: %w", a.manifest.Name, err)
		return errors.Join(unfinishedRestore(err), a.Close())
	}

	if err := errors.Join(f.upload(ctx, env, a, req), a.Close()); err != nil {
		return err
	}

	info := restoreInfo{backupInfo: newBackupInfo(a.manifest), Time: cli.FormatTime(point.time)}
	info.Lists = a.Report.Lists
	info.Edges = a.Report.Edges
	info.Counters = a.Report.Counters
	return env.Out.Value(info, info.print)
}

// unfinishedRestore adds the state of the cluster to an error that precedes the commit. Another restore may have
// finished meanwhile.
func unfinishedRestore(err error) error {
	return fmt.Errorf("%w; the new cluster serves nothing until a restore has finished (see `liana status`)", err)
}

// unusableTarget is like unfinishedRestore, for an error that the new cluster may cause at every attempt.
func unusableTarget(err error) error {
	return fmt.Errorf("%w. If none can finish, restart all nodes with empty data directories", unfinishedRestore(err))
}

// newRestoreRequest returns a request with what the new cluster inherits from the old one besides its data.
func newRestoreRequest(
	ctx context.Context, env *cli.Env, repo *backup.Repository, cluster string,
) (*toolsv1.BeginRestoreRequest, error) {
	keys, err := keysToRestore(ctx, env, repo, cluster)
	if err != nil {
		return nil, err
	}

	chains, err := repo.Chains(ctx)
	if err != nil {
		return nil, err
	}
	return &toolsv1.BeginRestoreRequest{Keys: keys, ExpectBackups: len(chains[cluster]) > 0}, nil
}

// createRestoreTarget creates a cluster that awaits a restore.
func createRestoreTarget(ctx context.Context, env *cli.Env) error {
	err := initcluster.Run(ctx, &env.Conn,
		initcluster.Options{Wait: env.Conn.Timeout, ForRestore: true, OnWait: env.LogWait})
	if initcluster.IsExists(err) {
		return fmt.Errorf("%w; a restore needs nodes that were started with empty data directories, "+
			"and a single node also needs --await-init", err)
	}
	return err
}

// restoreInfo is the output of a restore.
type restoreInfo struct {
	backupInfo
	Time string `json:"time"` // the moment that was restored
}

func (r restoreInfo) print(w io.Writer) {
	fmt.Fprintf(w, "restored\t%s\n", r.Name)
	fmt.Fprintf(w, "time\t%s\n", r.Time)
	r.printTotals(w)
}

const (
	// stageBytes is the approximate size of each part, unless the server requires smaller ones.
	stageBytes        = 1 << 20
	restoreRetryDelay = 200 * time.Millisecond
)

// upload sends a backup to the cluster, commits the restore and waits until the cluster serves the data.
func (f *restoreFlags) upload(
	ctx context.Context, env *cli.Env, a *UnpackedBackup, req *toolsv1.BeginRestoreRequest,
) error {
	env.Logf("uploading the data to the cluster")
	started, err := f.begin(ctx, env, a, req)
	if err != nil {
		return unusableTarget(err)
	}

	u := upload.Upload{Client: env.Uploads(), ID: started.GetUpload()}
	err = stageBackup(ctx, env, u, a, started)
	if status.Code(err) == codes.Unauthenticated { // A node without keys has accepted any key until now.
		err = fmt.Errorf("%w; %s", err, restoreKeyRemedy)
	}
	if err != nil {
		return unfinishedRestore(fmt.Errorf("uploading the backup failed: %w", err))
	}

	_, err = u.Client.CommitUpload(ctx, &toolsv1.CommitUploadRequest{Upload: u.ID})
	if status.Code(err) == codes.FailedPrecondition {
		return unfinishedRestore(err)
	}
	if err != nil {
		return fmt.Errorf("the restore may or may not have been committed; `liana status` tells which: %w", err)
	}

	for err := u.WaitWhile(ctx, u.ActiveIn); err != nil; err = u.WaitWhile(ctx, u.ActiveIn) {
		if cli.IsShardStopped(err) {
			return fmt.Errorf("the restore has been committed, but cannot finish: %w", err)
		}
		if wait.Sleep(ctx, restoreRetryDelay) != nil {
			return errors.New("stopped waiting; the cluster will complete the restore on its own")
		}
	}

	// The nodes learn of the backup's schema shortly after the shards.
	return initcluster.AwaitWritable(ctx, env.Admin(), initcluster.Options{Wait: env.Conn.Timeout})
}

func (f *restoreFlags) begin(
	ctx context.Context, env *cli.Env, a *UnpackedBackup, req *toolsv1.BeginRestoreRequest,
) (*toolsv1.BeginRestoreResponse, error) {
	schema, position, err := a.Schema()
	if err != nil {
		return nil, err
	}

	req.Schema = schema
	req.Position = uint64(position)
	req.Level = a.level
	if !f.skipSpaceCheck {
		if req.SlotBytes, err = a.SlotBytes(ctx); err != nil {
			return nil, err
		}
	}
	return env.Uploads().BeginRestore(ctx, req)
}

// stageBackup sends the rows of a backup to the shards.
func stageBackup(
	ctx context.Context, env *cli.Env, u upload.Upload, a *UnpackedBackup, started *toolsv1.BeginRestoreResponse,
) error {
	partBytes := min(stageBytes, int(started.GetPartBytes()))
	bar := env.NewProgress("MiB")
	defer bar.Clear()

	sent := 0
	for _, sh := range started.GetShards() {
		var b backup.Builder
		var index uint64
		send := func(last bool) error {
			err := u.Stage(ctx, graph.UploadPart{Shard: sh.GetId(), Index: index, Last: last, Rows: b.Content})
			sent += len(b.Content)
			bar.Update(uint64(sent>>20), float64(sh.GetFirstSlot())/graph.NumSlots)
			index++
			b = backup.Builder{}
			return err
		}

		err := a.Rows(graph.Slot(sh.GetFirstSlot()), graph.Slot(sh.GetLastSlot()), func(key, value []byte) error {
			b.Add(key, value)
			if len(b.Content) < partBytes {
				return nil
			}
			return send(false)
		})
		if err == nil {
			err = send(true)
		}
		if err != nil {
			return fmt.Errorf("shard %d: %w", sh.GetId(), err)
		}
	}

	return nil
}
