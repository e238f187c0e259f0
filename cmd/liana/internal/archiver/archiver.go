// Package archiver copies the change logs of a cluster to the change archive of a backup location.
//
// The archiver reads one round of changes at a time (see changelog.Round) and stores it as one or more
// segments. Its only state is the last segment that it has stored, so it can be killed at any time. It
// reports progress to the cluster only while a backup can be rolled forward to that segment, so that the
// alert on the lag also fires after a gap.
package archiver

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const (
	// segmentBytes is the uncompressed size at which a segment ends before its round does.
	segmentBytes = 4 << 20
	// stallTimeout is the longest wait for a response, in addition to the interval.
	stallTimeout = 20 * time.Second
)

// errOtherCluster ends a round that did not start at the last segment of the cluster that responded.
var errOtherCluster = errors.New("the cluster ID has changed")

// An Archiver archives the changes of one cluster. Its exported fields must be set.
type Archiver struct {
	Client lianav1.BackupClient
	Repo   *backup.Repository
	cli.Console

	last   backup.Segment       // the last stored segment, without rows; only ClusterID is set if there is none
	origin []backup.LogPosition // the start of last's chain, or nil once a backup is known to follow it
	warned bool                 // whether the lack of such a backup has been logged
}

// Run stores a round of changes after each interval until ctx ends. It retries all errors, except those that
// require a different command line, key or server.
func (a *Archiver) Run(ctx context.Context, interval time.Duration) error {
	retries, failure := cli.NewBackOff(), ""
	for delay := time.Duration(0); ctx.Err() == nil; {
		start := time.Now()
		err := a.Archive(ctx, delay)
		_, isUsage := errors.AsType[*cli.UsageError](err)
		switch code := status.Code(err); {
		case ctx.Err() != nil:
		case isUsage, errors.Is(err, backup.ErrFormat), code == codes.Unauthenticated, code == codes.PermissionDenied,
			code == codes.Unimplemented:
			return err
		case err != nil:
			if err.Error() != failure {
				a.Logf("warning: archiving failed and will be retried: %v", err)
			}
			delay, failure = 0, err.Error()
			_ = wait.Sleep(ctx, retries.NextBackOff())
		default:
			if failure != "" {
				a.Logf("archiving has resumed")
			}
			retries.Reset()
			// After a long round, the next one starts at once.
			delay, failure = max(0, min(interval, 2*interval-time.Since(start))), ""
		}
	}
	return nil
}

// Archive waits for up to delay, and then stores all changes that the cluster has acknowledged.
func (a *Archiver) Archive(ctx context.Context, delay time.Duration) error {
	err := a.storeRound(ctx, delay)
	if errors.Is(err, errOtherCluster) {
		err = a.storeRound(ctx, 0)
	}
	if err != nil {
		return err
	}
	if ok, err := a.isRecoverable(ctx); err != nil || !ok {
		return err
	}
	_, err = a.Client.RecordBackup(ctx, &lianav1.RecordBackupRequest{ArchiveTime: time.UnixMicro(a.last.Time).Unix()})
	return err
}

// Time returns the commit time up to which the last successful call to Archive has stored the changes.
func (a *Archiver) Time() time.Time { return time.UnixMicro(a.last.Time).UTC() }

func (a *Archiver) storeRound(ctx context.Context, delay time.Duration) error {
	req := &lianav1.ReadChangeLogsRequest{DelayMs: uint32(delay.Milliseconds())}
	for _, p := range a.last.End {
		req.Positions = append(req.Positions, &lianav1.ChangeLogPosition{
			FirstSlot: uint32(p.FirstSlot), LastSlot: uint32(p.LastSlot), Timeline: p.Timeline, Position: p.Position,
		})
	}
	var s backup.Segment
	size := 0
	err := cli.Receive(ctx, delay+stallTimeout, a.Client.ReadChangeLogs, req,
		func(resp *lianav1.ReadChangeLogsResponse) error {
			if resp.ClusterId != a.last.ClusterID {
				return a.resume(ctx, resp.ClusterId)
			}
			s.End, s.FeatureLevel, s.Rows = logPositions(resp.Positions), resp.Level, append(s.Rows, resp.Rows...)
			if s.Start == nil {
				s.ClusterID, s.Time, s.Start = resp.ClusterId, resp.Time, s.End
				if !resp.Gap {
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

func logPositions(positions []*lianav1.ChangeLogPosition) (out []backup.LogPosition) {
	for _, p := range positions {
		out = append(out, backup.LogPosition{
			FirstSlot: uint16(p.FirstSlot), LastSlot: uint16(p.LastSlot), Timeline: p.Timeline, Position: p.Position,
		})
	}
	return out
}

// store stores s, and then turns it into the empty segment that follows.
func (a *Archiver) store(ctx context.Context, s *backup.Segment, more bool) error {
	s.More = more
	if err := a.Repo.PutSegment(ctx, s); err != nil {
		return err
	}
	if s.Parent == "" {
		if a.origin, a.warned = s.Start, false; a.last.ID != "" {
			a.Logf("warning: the archive has a gap after %s, because of a bulk load, a restore, a recovery, "+
				"a clock reset, or changes that were trimmed before they were archived", cli.FormatTime(a.last.Time))
		}
	}
	s.Rows = nil
	a.last = *s
	s.Parent, s.Start = s.ID, s.End
	return nil
}

// resume finds the last segment of a cluster. It returns errOtherCluster if it succeeds.
func (a *Archiver) resume(ctx context.Context, cluster string) error {
	chains, err := a.Repo.Chains(ctx)
	last := &backup.Segment{SegmentInfo: backup.SegmentInfo{ClusterID: cluster}}
	first := last
	if all := chains[cluster]; err == nil && len(all) > 0 {
		if first, err = a.Repo.ReadSegment(ctx, all[0][0]); err == nil {
			last, err = a.Repo.ReadSegment(ctx, all[0].Last())
		}
	}
	switch {
	case errors.Is(err, kv.ErrCorruption):
		a.Logf("warning: starting again at the oldest change that the cluster retains: %v", err)
		a.last = backup.Segment{SegmentInfo: backup.SegmentInfo{ClusterID: cluster}}
	case err != nil:
		return err
	default:
		a.last, a.origin, a.warned, a.last.Rows = *last, first.Start, false, nil
	}
	a.Logf("archiving the changes of cluster %s", cluster)
	return errOtherCluster
}

// isRecoverable reports whether the cluster's newest backup can be rolled forward to the last segment. It
// also returns true if the cluster has no backup yet, because another alert covers that.
func (a *Archiver) isRecoverable(ctx context.Context) (ok bool, _ error) {
	if a.origin == nil {
		return true, nil
	}
	names, err := a.Repo.Names(ctx)
	if err != nil {
		return false, err
	}
	ok = true
	for _, name := range slices.Backward(names) {
		m, err := a.Repo.Load(ctx, name)
		if errors.Is(err, kv.ErrCorruption) || errors.Is(err, backup.ErrFormat) || errors.Is(err, fs.ErrNotExist) ||
			err == nil && m.ClusterID != a.last.ClusterID {
			continue
		} else if err != nil {
			return false, err
		}
		if ok = m.Follows(a.origin); ok {
			a.origin = nil
			return true, nil
		}
		break
	}
	if !a.warned {
		a.Logf(`warning: the newest changes cannot be restored until you run "liana backup create"`)
	}
	a.warned = true
	return ok, nil
}
