package archiver

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/timeline"
	"github.com/lianadb/liana/kv/wait"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

const (
	// segmentBytes is the uncompressed size at which a segment ends before its round does.
	segmentBytes = 4 << 20
	// stallTimeout is the longest wait for a response, in addition to the interval.
	stallTimeout = 20 * time.Second
)

// errOtherCluster ends a round that did not start at the last segment of the cluster that responded.
var errOtherCluster = errors.New("the cluster ID or the epoch has changed")

// An archiver copies the change logs of a cluster to the change archive. It reads one round of changes at a time
// (see changelog.Round) and stores it as one or more segments.
type archiver struct {
	Client toolsv1.BackupClient
	Repo   *backup.Repository
	cli.Console

	last  backup.Segment // the last stored segment, without rows; only ClusterID is set if there is none
	epoch epoch.Epoch    // of the cluster; last may be of another one
	chain int            // changes whenever last does not continue its previous value

	// A cluster can return to a disk snapshot only during an outage. After each error, the archiver therefore
	// compares it with the tips of all backups and chains, which may be ahead of last.
	tips       backup.Tips // nil if they have not been read
	hasChecked bool
}

// A round is the state of the archiver after it has tried to store a round.
type round struct {
	last  backup.Segment
	chain int
	err   error
}

// run stores a round after each interval until ctx ends. It keeps the latest one in rounds, which must have a
// capacity of 1, so a slow receiver does not delay it.
func (a *archiver) run(ctx context.Context, interval time.Duration, rounds chan round) {
	retries := cli.NewBackOff()
	for delay := time.Duration(0); ctx.Err() == nil; {
		start := time.Now()
		r := a.archive(ctx, delay)

		select {
		case <-rounds:
		default:
		}
		rounds <- r

		if r.err != nil {
			delay = 0
			_ = wait.Sleep(ctx, retries.NextBackOff())
			continue
		}

		retries.Reset()
		// After a long round, the next one starts at once.
		delay = max(0, min(interval, 2*interval-time.Since(start)))
	}
}

// archive waits for up to delay, and then stores all changes that the cluster has acknowledged.
func (a *archiver) archive(ctx context.Context, delay time.Duration) round {
	err := a.storeRound(ctx, delay)
	if errors.Is(err, errOtherCluster) {
		err = a.storeRound(ctx, 0)
	}
	a.hasChecked = err == nil
	return round{last: a.last, chain: a.chain, err: err}
}

func (a *archiver) storeRound(ctx context.Context, delay time.Duration) error {
	if !a.hasChecked && a.tips == nil {
		var err error
		if a.tips, err = a.Repo.Tips(ctx); err != nil {
			return err
		}
	}

	req := &toolsv1.ReadChangeLogsRequest{
		Positions: PositionsToProto(a.last.End),
		DelayMs:   uint32(delay.Milliseconds()),
	}

	var s backup.Segment
	size := 0
	err := cli.Receive(ctx, delay+stallTimeout, a.Client.ReadChangeLogs, req,
		func(resp *toolsv1.ReadChangeLogsResponse) error {
			e, err := epoch.Parse(resp.Epoch)
			if err != nil {
				return err
			}
			if resp.ClusterId != a.last.ClusterID || e != a.epoch {
				if err := checkRelated(ctx, a.Repo, resp.ClusterId, resp.RestoredFrom); err != nil {
					return err
				}
				return a.resume(ctx, resp.ClusterId, e)
			}

			s.End = logPositions(resp, s.End)
			s.FeatureLevel = resp.Level
			s.Rows = append(s.Rows, resp.Rows...)
			if s.Start == nil {
				if err := a.checkHistory(resp, s.End); err != nil {
					return err
				}

				s.ClusterID = resp.ClusterId
				s.Epoch = e
				s.Time = resp.Time
				s.Start = s.End
				if !resp.Gap && a.last.Epoch == e {
					s.Parent = a.last.ID
				}
			}

			for _, row := range resp.Rows {
				size += len(row)
			}
			if size < segmentBytes {
				return nil
			}

			size = 0
			return a.store(ctx, &s, true)
		})
	if err != nil {
		return err
	}

	return a.store(ctx, &s, false)
}

// checkHistory returns backup.ErrDiverged if the first response of a round shows that the cluster has lost changes.
func (a *archiver) checkHistory(resp *toolsv1.ReadChangeLogsResponse, current []backup.LogPosition) error {
	if resp.Diverged && a.last.Epoch == a.epoch {
		return backup.ErrDiverged
	}
	if err := a.tips.CheckCluster(resp.ClusterId, a.epoch, current); err != nil {
		return err
	}

	a.tips = nil
	return nil
}

// logPositions returns the positions of a response. previous holds those of the round's previous response.
func logPositions(resp *toolsv1.ReadChangeLogsResponse, previous []backup.LogPosition) []backup.LogPosition {
	out := make([]backup.LogPosition, len(resp.Positions))
	copy(out, previous) // Only the first response has the histories.

	for i, p := range resp.Positions {
		out[i].FirstSlot = uint16(p.FirstSlot)
		out[i].LastSlot = uint16(p.LastSlot)
		out[i].Position = p.Position
		if i < len(resp.Histories) {
			out[i].History = timeline.History(resp.Histories[i])
		}
	}
	return out
}

// store stores s, and then turns it into the empty segment that follows.
func (a *archiver) store(ctx context.Context, s *backup.Segment, more bool) error {
	s.More = more
	if err := a.Repo.PutSegment(ctx, s); err != nil {
		return err
	}
	if s.Parent == "" {
		a.chain++
		if a.last.ID != "" {
			a.Logf("warning: the archive has a gap after %s, because of a bulk load, a recovery, "+
				"a clock reset, or changes that were trimmed before they were archived", cli.FormatTime(a.last.Time))
		}
	}
	s.Rows = nil
	a.last = *s
	s.Parent = s.ID
	s.Start = s.End
	return nil
}

// resume finds the last segment of a cluster. It returns errOtherCluster if it succeeds.
func (a *archiver) resume(ctx context.Context, cluster string, e epoch.Epoch) error {
	if err := a.Repo.CheckEpoch(ctx, cluster, e); err != nil {
		return err
	}

	chains, err := a.Repo.Chains(ctx)
	last := &backup.Segment{ClusterID: cluster}
	if all := chains[cluster]; err == nil && len(all) > 0 {
		// The chain of a separate recovery may come before the cluster's own.
		own := slices.IndexFunc(all, func(c backup.Chain) bool { return c.Last().Epoch == e })
		last, err = a.Repo.ReadSegment(ctx, all[max(own, 0)].Last())
	}
	switch {
	case errors.Is(err, kv.ErrCorruption):
		a.Logf("warning: starting again at the oldest change that the cluster retains: %v", err)
		a.last = backup.Segment{ClusterID: cluster}
	case err != nil:
		return err
	default:
		last.Rows = nil
		a.last = *last
	}
	a.epoch = e
	a.chain++
	a.Logf("archiving the changes of cluster %s", cluster)
	return errOtherCluster
}
