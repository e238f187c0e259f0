package backup

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/backup/archiver"
	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph/restore"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/clock"
	"github.com/lianadb/liana/kv/epoch"
)

// choosePoint returns the moment that the command line asks for.
func (f *restoreFlags) choosePoint(
	cmd *cobra.Command, env *cli.Env, repo *backup.Repository, args []string,
) (RestorePoint, error) {
	ctx := cmd.Context()
	named := len(args) > 1
	hasTime := cmd.Flags().Changed("to-time")

	names, err := backupNames(ctx, repo, args)
	if err != nil {
		return RestorePoint{}, err
	}
	m, err := loadFirstIntact(ctx, env, repo, names)
	if err != nil {
		return RestorePoint{}, err
	}
	if !named {
		if err := checkSingleHistory(ctx, repo, args[0]); err != nil {
			return RestorePoint{}, err
		}
	}

	switch {
	case hasTime && f.toTime != latestTime:
		return findRestorePoint(ctx, repo, args[1:], f.toTime)
	case named && !hasTime:
		env.Logf("archived changes are not applied to a named backup unless you add --to-time latest")
		return RestorePoint{Manifest: m, time: m.Time()}, nil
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

	p.isLatest = !named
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
func latestRestorePoint(ctx context.Context, repo *backup.Repository, m *backup.Manifest) (RestorePoint, error) {
	chains, err := repo.Chains(ctx)
	if err != nil {
		return RestorePoint{}, err
	}

	archived := archiver.LastArchived(chains, m)
	chain, err := repo.ChainAfter(ctx, chains, m)
	endsEarly := err == nil && chain.End() < archived
	if endsEarly || backup.IsDamage(err) {
		chain, err = repo.SalvageChain(ctx, chains, m, archived)
	}
	if err != nil {
		return RestorePoint{}, err
	}
	if isInFuture(chain.End()) { // See findRestorePoint.
		return RestorePoint{}, fmt.Errorf("the archive ends at %s, which is in the future", cli.FormatTime(chain.End()))
	}

	p := RestorePoint{Manifest: m, time: max(m.Time(), chain.End())}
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

// RestorePoint is a backup, and optionally the segments that roll it forward to a commit time.
type RestorePoint struct {
	*backup.Manifest
	chain backup.Chain
	time  int64 // Unix microseconds
	// isLatest is true if this is the last moment that the location can restore.
	isLatest bool
	// trustsTotals omits the check of the data if the service has found no fault in the same data.
	trustsTotals bool
	// rollForward, if not nil, replays the changes instead of chain.
	rollForward func(*restore.Archive) error
}

// findRestorePoint returns the newest of the named backups whose recoverable range includes toTime. Without
// names, it considers all backups.
func findRestorePoint(
	ctx context.Context, repo *backup.Repository, names []string, toTime string,
) (p RestorePoint, err error) {
	named := len(names) > 0
	if p.time, err = cli.ParseExactTime("--to-time", toTime, time.Now()); err == nil && !named {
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
			return p, archiver.CheckLevel("backup "+name, p.FeatureLevel)
		}
	}

	return p, fmt.Errorf("--to-time: %s is not in a recoverable range, so nothing was changed. "+
		"If the old cluster still runs, \"liana backup run\" may extend it. The range of each backup is:%s",
		cli.FormatTime(p.time), &ranges)
}

// wasRecoveredBy reports whether the archive shows that a later epoch than that of m had begun at the given time.
func wasRecoveredBy(micros int64, chains []backup.Chain, m *backup.Manifest) bool {
	return slices.ContainsFunc(chains, func(c backup.Chain) bool {
		return c[0].Epoch.After(m.Epoch) && c[0].Time <= micros
	})
}

func isInFuture(micros int64) bool { return time.Until(time.UnixMicro(micros)) > clock.MaxCorrection }

// checkSingleHistory returns an error if repo has the data of several clusters, unless each of them but one was
// succeeded by a cluster that was restored from it. The newest backup may otherwise be that of a rehearsal, of an
// empty cluster that was created in place of a lost one, or of the predecessor of the lost one. It also returns an
// error if copies of one cluster have written different changes.
func checkSingleHistory(ctx context.Context, repo *backup.Repository, location string) error {
	tips, err := repo.Tips(ctx)
	if err != nil {
		return err
	}
	if err := tips.CheckOneHistory(); err != nil {
		return fmt.Errorf("nothing was changed: %w; choose a backup from `liana backup list`, "+
			"and add its name after the location", err)
	}

	backups, err := repo.NewestBackups(ctx)
	if err != nil {
		return err
	}
	chains, err := repo.Chains(ctx)
	if err != nil {
		return err
	}

	hasBackup := map[string]bool{}
	for _, m := range backups {
		hasBackup[m.ClusterID] = true
	}
	hasPrunedOrigin := func(m *backup.Manifest) bool {
		hasService := len(chains[m.ClusterID]) > 0
		return hasService && m.RestoredFrom != "" && !hasBackup[m.RestoredFrom]
	}

	var candidates []string
	var latest int64
	for _, m := range backups {
		end := max(m.Time(), lastChange(chains[m.ClusterID]))
		latest = max(latest, end)

		// The service spares an operator's backup when it prunes the predecessors of its cluster. The location then
		// lacks the clusters that link the two.
		isSpared := !m.IsFromService() && len(chains[m.ClusterID]) == 0
		succeeds := func(next *backup.Manifest) bool {
			succeedsIndirectly := isSpared && next.RestoredAt > end && hasPrunedOrigin(next)
			return next.Succeeds(m.ClusterID, end) || succeedsIndirectly
		}
		if !slices.ContainsFunc(backups, succeeds) {
			rows, _, _ := m.Size()
			candidates = append(candidates, fmt.Sprintf("%s (cluster %s, %d rows)", m.Name, m.ClusterID, rows))
		}
	}

	// A cluster that was lost before its first backup has only chains.
	for _, id := range slices.Sorted(maps.Keys(chains)) {
		if end := lastChange(chains[id]); !hasBackup[id] && end > latest {
			candidates = append(candidates,
				fmt.Sprintf("none of cluster %s, so its changes until %s cannot be restored", id, cli.FormatTime(end)))
		}
	}

	if len(candidates) > 1 {
		return fmt.Errorf("%s has data of %d clusters, so nothing was changed; "+
			"add the name of a backup and --to-time latest after the location. "+
			"The newest backup of each cluster is:\n  %s", location, len(candidates), strings.Join(candidates, "\n  "))
	}
	return nil
}

// lastChange returns when the last of the chains ends, in Unix microseconds, or 0 if there is none.
func lastChange(chains []backup.Chain) (end int64) {
	for _, c := range chains {
		end = max(end, c.End())
	}
	return end
}
