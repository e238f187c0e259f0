package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	"github.com/lianadb/liana/cmd/liana/internal/upload"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/archive"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/clock"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const restoreHelp = `Replace all data in the cluster at --addr with the latest moment that LOCATION can recover, and print
that moment. It is the newest backup, rolled forward with the changes that were archived after it.
The backup may come from a cluster with a different number of nodes or shards.

--to-time restores an earlier moment. "liana backup list" shows the times that can be restored.
If you name a BACKUP, it is restored as it was taken, unless you add --to-time with a time or with
"latest". The name is required if LOCATION has backups of several clusters.

If a file is lost or corrupt, the same moment is restored from an older backup or from another copy
of the changes, if LOCATION has one.

The backup is first verified, as by "liana backup verify". It is then uploaded while the cluster
serves its current data. Finally, all shards switch over together; during the switch, requests
wait or fail with UNAVAILABLE. Interrupting the command before the switch changes nothing. Once
the switch has started, the cluster completes it on its own.

The backup's schema replaces the cluster's, including all limits, and the differences are
printed. API keys are kept, but a key that is restricted to edge types loses those that the backup
does not contain. A type of the same name that was created separately does not count.

The restore is rejected if a node with a replica does not have enough free disk space, or does
not respond. The error says how much space each node needs.

The current data is lost unless you have backed it up. The command asks for confirmation, so a
script must add --yes. If the cluster has data and is not the one that was backed up,
--overwrite-other-cluster is required too.`

// latestTime is the value of --to-time that selects the end of a backup's recoverable range.
const latestTime = "latest"

type restoreFlags struct {
	tempDir, toTime                string
	overwriteOther, skipSpaceCheck bool
}

func newRestoreCommand(env *cli.Env) *cobra.Command {
	var f restoreFlags
	cmd := &cobra.Command{
		Use:   "restore LOCATION [BACKUP]",
		Short: "Replace the cluster's data with a backup",
		Long:  restoreHelp,
		Example: `  liana restore /backup/liana --yes
  liana restore s3://backups/liana --yes
  liana restore s3://backups/liana --to-time 2026-12-17T09:30:00Z --yes
  liana restore /backup/liana 2026-12-17T06-01-02.345Z --yes --addr 127.0.0.1:7400`,
		Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error { return f.run(cmd, env, args) },
	}

	addTempDirFlag(cmd, &f.tempDir)
	cmd.Flags().StringVar(&f.toTime, "to-time", "",
		"restore the state as of this `TIME`, such as 2026-12-17T09:30:00Z, -15m or latest")
	addYesFlag(cmd, env)
	cmd.Flags().BoolVar(&f.overwriteOther, "overwrite-other-cluster", false,
		"allow replacing the data of another cluster than the one that was backed up")
	cmd.Flags().BoolVar(&f.skipSpaceCheck, "skip-space-check", false,
		"do not check free disk space; a node whose disk fills up cannot start until its disk is enlarged")
	return withLocation(cmd)
}

func (f *restoreFlags) run(cmd *cobra.Command, env *cli.Env, args []string) error {
	action := "replace all edges and counters in the cluster at " + env.Conn.Addr
	if err := env.RequireConfirmation(cmd.Context(), action); err != nil {
		return err
	}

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
	if !f.overwriteOther {
		if err := checkRestoreTarget(ctx, env, point.ClusterID); err != nil {
			return err
		}
	}

	env.Logf("restoring the state of %s", cli.FormatTime(point.time))
	a, err := unpackBackup(ctx, env, repo, point, f.tempDir)
	if err != nil {
		return fmt.Errorf("backup %s cannot be restored, nothing was changed: %w", point.Name, err)
	}

	if err := a.repair(ctx, env); err != nil {
		err = errors.Join(err, a.close())
		return fmt.Errorf("backup %s cannot be restored, nothing was changed: %w", point.Name, err)
	}

	env.Logf("uploading the data to the cluster")
	plan, err := runRestore(ctx, env, a, f.skipSpaceCheck)
	if err := errors.Join(err, a.close()); err != nil {
		return err
	}

	warnAboutStandbys(ctx, env)
	env.Logf("a backup has no API keys; on a new cluster, create them again and start the backup service")
	info := restoreInfo{
		backupInfo:    newBackupInfo(a.manifest),
		Time:          cli.FormatTime(point.time),
		SchemaChanges: plan.GetSchemaChanges(),
		RevokedGrants: plan.GetRevokedGrants(),
	}
	info.Lists = a.report.Lists
	info.Edges = a.report.Edges
	info.Counters = a.report.Counters
	return env.Out.Value(info, info.print)
}

// warnAboutStandbys names the standby regions that do not have the restored data, for example because the restore
// has dropped their copies.
func warnAboutStandbys(ctx context.Context, env *cli.Env) {
	resp, _ := env.Admin().GetStatus(ctx, new(lianav1.GetStatusRequest)) // The restore has succeeded in any case.
	for _, s := range resp.GetHealth().GetStandbys() {
		if !s.GetReady() {
			env.Logf("warning: standby region %s cannot take over yet: %s; it gets the restored data by itself "+
				"once its nodes respond and have the disk space; see `liana status`", s.GetRegion(), s.GetProblem())
		}
	}
}

// choosePoint returns the moment that the command line asks for.
func (f *restoreFlags) choosePoint(
	cmd *cobra.Command, env *cli.Env, repo *backup.Repository, args []string,
) (restorePoint, error) {
	ctx := cmd.Context()
	named := len(args) > 1
	hasTime := cmd.Flags().Changed("to-time")

	names, err := backupNames(ctx, repo, args)
	if err != nil {
		return restorePoint{}, err
	}
	m, err := loadFirstIntact(ctx, env, repo, names)
	if err != nil {
		return restorePoint{}, err
	}
	if !named {
		if err := checkSingleCluster(ctx, repo, args[0]); err != nil {
			return restorePoint{}, err
		}
	}

	switch {
	case hasTime && f.toTime != latestTime:
		return findRestorePoint(ctx, repo, args[1:], f.toTime)
	case named && !hasTime:
		env.Logf("archived changes are not applied to a named backup unless you add --to-time latest")
		return restorePoint{Manifest: m, time: m.Time()}, nil
	}

	p, err := latestRestorePoint(ctx, repo, m)
	if err == nil && m.Name != names[0] && backup.NameAt(time.UnixMicro(p.time)) < names[0] {
		err = fmt.Errorf("the newest backup, %s, is damaged, and the last recoverable moment before it is %s",
			names[0], cli.FormatTime(p.time))
	}
	if err != nil {
		return p, fmt.Errorf("nothing was changed: %w; choose an earlier moment with --to-time, "+
			"or add %s after the location to restore only that backup", err, m.Name)
	}
	return p, nil
}

// loadFirstIntact returns the first of the named manifests that is not damaged. names must not be empty.
func loadFirstIntact(
	ctx context.Context, env *cli.Env, repo *backup.Repository, names []string,
) (*backup.Manifest, error) {
	for ; ; names = names[1:] {
		m, err := loadBackup(ctx, repo, names[0])
		if !backup.IsDamage(err) || len(names) == 1 {
			return m, err
		}
		env.Logf("warning: trying an older backup: %v", err)
	}
}

// latestRestorePoint returns the end of a backup's recoverable range. It fails if the archive goes on after a gap.
func latestRestorePoint(ctx context.Context, repo *backup.Repository, m *backup.Manifest) (restorePoint, error) {
	chains, err := repo.Chains(ctx)
	if err != nil {
		return restorePoint{}, err
	}

	var archived int64
	for _, c := range chains[m.ClusterID] {
		if c.Last().Epoch == m.Epoch { // The nodes that a recovery has left behind may have gone on for longer.
			archived = max(archived, c.End())
		}
	}

	chain, err := repo.ChainAfter(ctx, chains, m)
	endsEarly := err == nil && chain.End() < archived
	if endsEarly || backup.IsDamage(err) {
		chain, err = repo.SalvageChain(ctx, chains, m, archived)
	}
	if err != nil {
		return restorePoint{}, err
	}
	if isInFuture(chain.End()) { // See findRestorePoint.
		return restorePoint{}, fmt.Errorf("the archive ends at %s, which is in the future", cli.FormatTime(chain.End()))
	}

	p := restorePoint{Manifest: m, time: max(m.Time(), chain.End())}
	p.chain = chain.Until(p.time)

	for _, c := range chains[m.ClusterID] {
		switch e := c.Last().Epoch; {
		case e.After(m.Epoch):
			return p, fmt.Errorf("the cluster was recovered after backup %s, and the changes of epoch %v "+
				"have no backup to start from; the last recoverable moment before the recovery is %s",
				m.Name, e, cli.FormatTime(p.time))
		case e.Conflicts(m.Epoch) && c.End() > p.time:
			return p, fmt.Errorf("backup %s is of epoch %v, but the archive has later changes from a separate "+
				"recovery, epoch %v", m.Name, m.Epoch, e)
		}
	}
	if archived > p.time {
		return p, fmt.Errorf("the archive has a gap or a damaged file, so the last recoverable moment is %s, "+
			"although changes go on until %s (see \"liana backup verify\")",
			cli.FormatTime(p.time), cli.FormatTime(archived))
	}

	return p, nil
}

// checkRestoreTarget fails if the cluster at --addr has visible edges or counters, unless it has the given ID.
func checkRestoreTarget(ctx context.Context, env *cli.Env, clusterID string) error {
	target, err := env.Admin().GetStatus(ctx, new(lianav1.GetStatusRequest))
	if err != nil {
		return err
	}
	if target.GetClusterId() == clusterID {
		return nil
	}

	refusal := cli.Usagef("cluster %s at %s has data, but the backup is of cluster %s, so nothing was changed; "+
		"check --addr, or add --overwrite-other-cluster to replace that data",
		target.GetClusterId(), env.Conn.Addr, clusterID)
	r := export.Reader{Admin: env.Admin(), Console: env.Console, StallTimeout: env.StallTimeout}
	if _, err := r.Edges(ctx, "", func(*lianav1.Edge) error { return refusal }); err != nil {
		return err
	}
	_, err = r.Counters(ctx, func(*lianav1.ExportedCounter) error { return refusal })
	return err
}

// restoreInfo is the output of a restore.
type restoreInfo struct {
	backupInfo
	Time          string   `json:"time"` // the moment that was restored
	SchemaChanges []string `json:"schema_changes,omitempty"`
	RevokedGrants []string `json:"revoked_grants,omitempty"`
}

func (r restoreInfo) print(w io.Writer) {
	fmt.Fprintf(w, "restored\t%s\n", r.Name)
	fmt.Fprintf(w, "time\t%s\n", r.Time)
	r.printTotals(w)
	for _, line := range r.SchemaChanges {
		fmt.Fprintf(w, "schema\t%s\n", line)
	}
	for _, line := range r.RevokedGrants {
		fmt.Fprintf(w, "revoked\t%s\n", line)
	}
}

// restorePoint is a backup, and optionally the segments that roll it forward to a commit time.
type restorePoint struct {
	*backup.Manifest
	chain backup.Chain
	time  int64 // Unix microseconds
	// rollForward, if not nil, replays the changes instead of chain.
	rollForward func(*archive.Archive) error
}

// findRestorePoint returns the newest of the named backups whose recoverable range includes toTime. Without
// names, it considers all backups.
func findRestorePoint(
	ctx context.Context, repo *backup.Repository, names []string, toTime string,
) (p restorePoint, err error) {
	named := len(names) > 0
	if p.time, err = cli.ParseEdgeTime("--to-time", toTime, time.Now()); err == nil && !named {
		names, err = repo.Names(ctx)
	}
	if err != nil {
		return p, err
	}

	chains, err := repo.Chains(ctx)
	if err != nil {
		return p, err
	}

	var ranges strings.Builder
	salvaged := map[epoch.Epoch]bool{}
	for _, name := range slices.Backward(names) {
		if p.Manifest, err = repo.Load(ctx, name); err != nil {
			fmt.Fprintf(&ranges, "\n  %s: %v", name, err)
			continue
		}

		p.chain, err = repo.ChainAfter(ctx, chains, p.Manifest)
		// One attempt is enough, because older backups need the same changes.
		if p.Time() <= p.time && p.chain.End() < p.time && !salvaged[p.Epoch] {
			salvaged[p.Epoch] = true
			if c, salvageErr := repo.SalvageChain(ctx, chains, p.Manifest, p.time); salvageErr != nil || c != nil {
				p.chain, err = c, salvageErr
			}
		}

		switch {
		case err != nil:
			fmt.Fprintf(&ranges, "\n  %s: %v", name, err)
		case p.chain == nil:
			fmt.Fprintf(&ranges, "\n  %s: no archived changes follow it", name)
		case p.time < p.Time() || p.time > p.chain.End():
			fmt.Fprintf(&ranges, "\n  %s: %s to %s", name, cli.FormatTime(p.Time()), cli.FormatTime(p.chain.End()))
		case !named && wasRecoveredBy(p.time, chains[p.ClusterID], p.Manifest):
			fmt.Fprintf(&ranges, "\n  %s: at that time, it continues only with the changes of nodes that a "+
				"recovery had left behind; name the backup to restore those", name)
		case isInFuture(p.chain.Until(p.time).End()):
			// The clock may have been set back since. The chain then lacks later changes with earlier times.
			fmt.Fprintf(&ranges, "\n  %s: the archive continues at %s, which is in the future; "+
				"choose a time before the cluster's clock was wrong, or correct this machine's clock",
				name, cli.FormatTime(p.chain.Until(p.time).End()))
		default:
			p.chain = p.chain.Until(p.time)
			return p, checkLevel("backup "+name, p.FeatureLevel)
		}
	}

	return p, fmt.Errorf("--to-time: %s is not in a recoverable range, so nothing was changed. "+
		"If the time is recent, wait for \"liana backup run\" and try again. The range of each backup is:%s",
		cli.FormatTime(p.time), &ranges)
}

// wasRecoveredBy reports whether the archive shows that a later epoch than that of m had begun at the given time.
func wasRecoveredBy(micros int64, chains []backup.Chain, m *backup.Manifest) bool {
	return slices.ContainsFunc(chains, func(c backup.Chain) bool {
		return c[0].Epoch.After(m.Epoch) && c[0].Time <= micros
	})
}

func isInFuture(micros int64) bool { return time.Until(time.UnixMicro(micros)) > clock.MaxCorrection }

// checkSingleCluster returns an error if repo has backups of several clusters. The newest backup may
// then be a scheduled backup of the empty cluster that replaced a lost one.
func checkSingleCluster(ctx context.Context, repo *backup.Repository, location string) error {
	names, err := repo.Names(ctx)
	if err != nil {
		return err
	}

	var newest []string
	seen := map[string]bool{}
	for _, name := range slices.Backward(names) {
		m, err := repo.Load(ctx, name)
		switch {
		case errors.Is(err, kv.ErrCorruption) || errors.Is(err, backup.ErrFormat): // It cannot be restored.
		case err != nil:
			return err
		case !seen[m.ClusterID]:
			seen[m.ClusterID] = true
			rows, _, _ := m.Size()
			newest = append(newest, fmt.Sprintf("%s (cluster %s, %d rows)", name, m.ClusterID, rows))
		}
	}

	if len(newest) > 1 {
		return fmt.Errorf("%s has backups of %d clusters, so nothing was changed; "+
			"add the name of a backup and --to-time latest after the location. "+
			"The newest backup of each cluster is:\n  %s", location, len(newest), strings.Join(newest, "\n  "))
	}
	return nil
}

const (
	// stageBytes is the approximate size of each part, unless the server requires smaller ones.
	stageBytes        = 1 << 20
	restoreRetryDelay = 200 * time.Millisecond
	// restoreKeepAliveInterval is the time between keepalives for the shards that are not receiving
	// data. A shard may abort the restore after ten minutes without a call.
	restoreKeepAliveInterval = time.Minute
)

// runRestore uploads a backup, commits the restore and waits until the cluster serves the restored data.
func runRestore(
	ctx context.Context, env *cli.Env, a *unpackedBackup, skipSpaceCheck bool,
) (*lianav1.BeginRestoreResponse, error) {
	schema, position, err := a.Schema()
	if err != nil {
		return nil, err
	}

	var sizes []uint64
	if !skipSpaceCheck {
		if sizes, err = a.SlotBytes(ctx); err != nil {
			return nil, err
		}
	}

	started, err := env.Uploads().BeginRestore(ctx,
		&lianav1.BeginRestoreRequest{
			Schema:    schema,
			Position:  uint64(position),
			Level:     a.level,
			SlotBytes: sizes,
		})
	if err != nil {
		return nil, err
	}
	return started, completeRestore(ctx, env, a, started, sizes)
}

func completeRestore(
	ctx context.Context, env *cli.Env, a *unpackedBackup, started *lianav1.BeginRestoreResponse, sizes []uint64,
) error {
	u := upload.Upload{Client: env.Uploads(), ID: started.GetUpload()}
	// A failure to discard the upload is harmless, because the next restore replaces it.
	discard := func() { _ = u.Abort(context.WithoutCancel(ctx)) }

	if err := stageBackup(ctx, env, u, a, started); err != nil {
		discard()
		return fmt.Errorf("uploading the backup failed, and nothing was changed: %w", err)
	}

	_, err := u.Client.CommitUpload(ctx, &lianav1.CommitUploadRequest{Upload: u.ID, SlotBytes: sizes})
	if status.Code(err) == codes.FailedPrecondition {
		discard()
		return err // The message already says that nothing was changed.
	} else if err != nil {
		return fmt.Errorf("the restore may or may not have been committed; check the cluster's data in a minute: %w",
			err)
	}

	for u.WaitWhile(ctx, u.ActiveIn) != nil {
		if wait.Sleep(ctx, restoreRetryDelay) != nil {
			return errors.New("stopped waiting; the cluster will complete the restore on its own")
		}
	}
	return nil
}

// stageBackup sends the rows of a backup to the shards.
func stageBackup(
	ctx context.Context, env *cli.Env, u upload.Upload, a *unpackedBackup, started *lianav1.BeginRestoreResponse,
) error {
	partBytes := min(stageBytes, int(started.GetPartBytes()))
	bar := env.NewProgress("MiB")
	defer bar.Clear()

	sent := 0
	lastKeepAlive := time.Now()
	for _, sh := range started.GetShards() {
		var b backup.Builder
		var index uint64
		send := func(last bool) error {
			err := u.Stage(ctx, graph.UploadPart{Shard: sh.GetId(), Index: index, Last: last, Rows: b.Content})
			if time.Since(lastKeepAlive) > restoreKeepAliveInterval {
				lastKeepAlive = time.Now()
				// A failed keepalive is harmless.
				_, _ = u.Client.GetUpload(ctx, &lianav1.GetUploadRequest{Kind: u.ID.GetKind()})
			}

			sent += len(b.Content)
			bar.Update(uint64(sent>>20), float64(sh.GetFirstSlot())/graph.NumSlots)
			index = index + 1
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
