package commands

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/archiver"
	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/undo"
	"github.com/lianadb/liana/graph/archive"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// maxUndoArchiveLag exceeds the longest interval between two segments of a running archive.
const maxUndoArchiveLag = 90 * time.Second

// findMistake returns the last occurrence of target in the cluster's archive, and the point that has the lost data.
// It starts at the newest backup, so that it reads no more segments than it must.
func findMistake(
	ctx context.Context, env *cli.Env, repo *backup.Repository, target *undo.Target,
) (m *undo.Mistake, p restorePoint, err error) {
	schema, err := cli.FetchSchema(ctx, env.Admin())
	if err != nil {
		return nil, p, err
	}
	if err := target.Resolve(schema); err != nil {
		return nil, p, err
	}
	if err := cli.CheckClock(ctx, env.Admin()); err != nil {
		return nil, p, err
	}

	backups, err := loadOwnBackups(ctx, env, repo)
	if err != nil {
		return nil, p, err
	}
	chains, err := waitForArchive(ctx, env, repo, backups[0], target.Until)
	if err != nil {
		return nil, p, err
	}

	cache := eventCache{}
	since := target.Until
	for _, p.Manifest = range backups {
		chain, err := repo.ChainAfter(ctx, chains, p.Manifest)
		if err != nil {
			return nil, p, err
		}
		if p.Time() > target.Until || chain.End() < target.Until {
			continue
		}

		events, err := cache.read(ctx, env, repo, chain)
		if err != nil {
			return nil, p, err
		}
		m, since = target.Find(events), p.Time()
		if m == nil || m.Start <= p.Time() {
			continue
		}

		p.time, p.omit = m.Replay()
		p.chain = chain.Until(p.time)
		if !m.Finished() || p.chain == nil {
			return nil, p, fmt.Errorf("the %s had not finished when the archive ended at %s; "+
				"repeat the command once `liana vertex jobs` no longer lists it", target, cli.FormatTime(chain.End()))
		}
		return m, p, checkLevel("backup "+p.Name, p.FeatureLevel)
	}

	return nil, p, mistakeNotFound(target, since)
}

// mistakeNotFound returns the error for a search of the archive that reached back to since.
func mistakeNotFound(target *undo.Target, since int64) error {
	until := cli.FormatTime(target.Until)
	if since == target.Until {
		return fmt.Errorf("found no %s, so nothing was changed: no backup has an unbroken archive up to %s; "+
			"see `liana backup list` and `liana backup verify`", target, until)
	}
	check := "the name and --through"
	if target.Kind == undo.ClearedList {
		check = "the names, --in and --through"
	}
	return fmt.Errorf("found no %s in the recoverable range from %s to %s, so nothing was changed; check %s; "+
		"undo cannot reach a mistake before a gap in the archive (see `liana backup list`)",
		target, cli.FormatTime(since), until, check)
}

// loadOwnBackups returns the readable backups of the cluster at --addr, newest first. It fails if there are none.
// It omits the backups of other epochs. Their archive may reach the present, but lacks the cluster's latest changes.
func loadOwnBackups(ctx context.Context, env *cli.Env, repo *backup.Repository) ([]*backup.Manifest, error) {
	status, err := env.Admin().GetStatus(ctx, new(lianav1.GetStatusRequest))
	if err != nil {
		return nil, err
	}
	own, err := archiver.LoadBackups(ctx, repo, status.GetClusterId(), func(name string, err error) {
		env.Logf("warning: ignoring backup %s: %v", name, err)
	})
	if err != nil {
		return nil, err
	}
	if own == nil {
		return nil, fmt.Errorf("the location has no backup of cluster %s at %s; check LOCATION and --addr",
			status.GetClusterId(), env.Conn.Addr)
	}

	live, err := fetchEpoch(ctx, env)
	if err != nil {
		return nil, err
	}
	own = slices.DeleteFunc(own, func(m *backup.Manifest) bool { return m.Epoch != live })
	if len(own) == 0 {
		return nil, fmt.Errorf("the location has no backup of epoch %v, which the cluster at %s is in, so nothing was "+
			"changed; undo cannot reach across a recovery from a lost quorum", live, env.Conn.Addr)
	}

	slices.Reverse(own)
	return own, nil
}

// fetchEpoch returns the epoch of the cluster at --addr. It reads only the first response, which has no changes.
func fetchEpoch(ctx context.Context, env *cli.Env) (epoch.Epoch, error) {
	const timeout = time.Minute
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	stream, err := env.Backup().ReadChangeLogs(ctx, new(lianav1.ReadChangeLogsRequest))
	if err != nil {
		return epoch.Epoch{}, err
	}
	resp, err := stream.Recv()
	if err != nil {
		return epoch.Epoch{}, err
	}
	return epoch.Parse(resp.GetEpoch())
}

// waitForArchive returns the chains once one of a backup's cluster reaches the given time. An archive that ends
// sooner could show an earlier job as the last one.
func waitForArchive(
	ctx context.Context, env *cli.Env, repo *backup.Repository, newest *backup.Manifest, until int64,
) (map[string][]backup.Chain, error) {
	const firstDelay, maxDelay = 100 * time.Millisecond, 2 * time.Second
	for delay := firstDelay; ; delay = min(2*delay, maxDelay) {
		chains, err := repo.Chains(ctx)
		if err != nil {
			return nil, err
		}

		var end int64
		for _, c := range chains[newest.ClusterID] {
			if c.Last().Epoch == newest.Epoch { // The nodes of another epoch may still be archiving.
				end = max(end, c.End())
			}
		}
		if end >= until {
			return chains, nil
		}

		end = max(end, newest.Time())
		if time.Since(time.UnixMicro(end)) > maxUndoArchiveLag {
			return nil, fmt.Errorf("the location has no changes after %s; start the backup service, "+
				"or set --through to that time if the mistake was earlier", cli.FormatTime(end))
		}

		if delay == firstDelay {
			env.Logf("waiting for the backup service to archive the changes up to %s", cli.FormatTime(until))
		}
		if err := wait.Sleep(ctx, delay); err != nil {
			return nil, err
		}
	}
}

// eventCache holds the events of segments by their IDs.
type eventCache map[string][]archive.Event

func (c eventCache) read(
	ctx context.Context, env *cli.Env, repo *backup.Repository, chain backup.Chain,
) (events []archive.Event, err error) {
	unread := slices.DeleteFunc(slices.Clone(chain), func(s backup.SegmentInfo) bool {
		_, ok := c[s.ID]
		return ok
	})
	err = readChain(ctx, env, repo, unread, func(s *backup.Segment) (err error) {
		c[s.ID], err = archive.Events(s.Rows)
		return err
	})
	for _, s := range chain {
		events = append(events, c[s.ID]...)
	}
	return events, err
}

// readArchiveAfter implements undo.Options.Archive. It lists the segments again, because the change logs may have
// been trimmed while the backup was unpacked.
func readArchiveAfter(
	ctx context.Context, env *cli.Env, repo *backup.Repository, m *backup.Manifest, visit func(rows [][]byte) error,
) (end int64, err error) {
	chains, err := repo.Chains(ctx)
	if err != nil {
		return 0, err
	}
	chain, err := repo.ChainAfter(ctx, chains, m)
	if err != nil {
		return 0, err
	}
	if chain == nil {
		return 0, fmt.Errorf("the changes after backup %s have been pruned", m.Name)
	}
	return chain.End(), readChain(ctx, env, repo, chain, func(s *backup.Segment) error { return visit(s.Rows) })
}
