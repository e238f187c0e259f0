package undo

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/backup/archiver"
	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/graph/consistency"
	"github.com/lianadb/liana/graph/restore"
	"github.com/lianadb/liana/graph/watch"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/timeline"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

const (
	// stallTimeout is the longest wait for a response of a stream.
	stallTimeout = time.Minute
	// forever is later than any commit time.
	forever = math.MaxInt64
)

// errGap means that some changes are neither in the archive nor in the cluster.
var errGap = errors.New("the history has a gap")

// A backupError is a failure to read the named backup.
type backupError struct {
	name string
	err  error
}

func (e *backupError) Error() string {
	return fmt.Sprintf("backup %s cannot be read: %v", e.name, e.err)
}
func (e *backupError) Unwrap() error { return e.err }

// damagedBackup returns the name of the backup whose damage has caused err, or "".
func damagedBackup(err error) string {
	var e *backupError
	if errors.As(err, &e) && backup.IsDamage(e.err) {
		return e.name
	}
	return ""
}

// A base is a backup, from which a history starts.
type base struct {
	*backup.Manifest
	rows *restore.Lookup
}

func openBase(ctx context.Context, repo *backup.Repository, m *backup.Manifest) (*base, error) {
	if err := archiver.CheckLevel("backup "+m.Name, m.FeatureLevel); err != nil {
		return nil, err
	}

	rows, err := archiver.OpenLookup(ctx, repo, m)
	if err != nil {
		return nil, &backupError{m.Name, err}
	}
	return &base{Manifest: m, rows: rows}, nil
}

// has reports whether the backup includes the effect of a change.
func (b *base) has(c *restore.Change) bool {
	return c.Kind != restore.SchemaChanged && c.Position <= b.rows.ShardOf(c.Slot).Position
}

// A logReader reads every change after a backup, first from the archive and then from the change logs of the
// cluster. The cluster continues at the exact positions where the archive ends, or reports a gap.
type logReader struct {
	opts *Options
	base *base

	positions []*toolsv1.ChangeLogPosition // where the cluster continues
	time      int64                        // the changes up to this commit time have been read
	started   bool
	// delivered holds the position of the last change in each slot, because segments can repeat changes.
	delivered [graph.NumSlots]graph.Position
}

func newLogReader(opts *Options, b *base) *logReader {
	return &logReader{opts: opts, base: b, positions: archiver.PositionsToProto(b.Positions()), time: b.Time()}
}

// read is like readRows, but calls fn once for each change that the backup lacks. The changes of a slot arrive
// in order. Only schema changes can repeat, or precede the backup.
func (r *logReader) read(ctx context.Context, until int64, fn func(*restore.Change) error) error {
	return r.readRows(ctx, until, func(rows [][]byte) error {
		return restore.ForEachChange(rows, func(c *restore.Change) error {
			if c.Kind != restore.SchemaChanged {
				if c.Position <= r.delivered[c.Slot] || r.base.has(c) {
					return nil
				}
				r.delivered[c.Slot] = c.Position
			}
			return fn(c)
		})
	})
}

// readRows continues until it has read the changes up to a commit time, or else all that the cluster has
// acknowledged. It can repeat changes, and returns errGap if some are missing.
func (r *logReader) readRows(ctx context.Context, until int64, visit func(rows [][]byte) error) error {
	if !r.started {
		r.started = true
		if err := r.readArchive(ctx, until, r.longestChain, visit); err != nil {
			return err
		}
	}

	retry := cli.RetryPolicy{
		Retryable: cli.IsTemporaryOutage,
		Timeout:   stallTimeout,
	}
	for r.time < until {
		liveErr := retry.Do(ctx, func() error { return r.readCluster(ctx, visit) })
		if !errors.Is(liveErr, errGap) {
			return liveErr
		}

		// The archive may have gained the missing changes in the meantime, or have another copy of them.
		before := r.time
		if err := r.readArchive(ctx, until, r.salvagedChain, visit); err != nil {
			return err
		}
		if r.time == before {
			return liveErr
		}
	}
	return nil
}

// A chainFinder chooses segments that roll the base forward, at most to a commit time.
type chainFinder func(ctx context.Context, chains map[string][]backup.Chain, until int64) (backup.Chain, error)

func (r *logReader) longestChain(
	ctx context.Context, chains map[string][]backup.Chain, until int64,
) (backup.Chain, error) {
	chain, err := r.opts.Repo.ChainAfter(ctx, chains, r.base.Manifest)
	if prefix := chain.Until(until); prefix != nil {
		return prefix, nil
	}
	return chain, err
}

// salvagedChain joins the intact segments of all chains. It returns nil if they have nothing after r.time.
func (r *logReader) salvagedChain(
	ctx context.Context, chains map[string][]backup.Chain, until int64,
) (backup.Chain, error) {
	archived := archiver.LastArchived(chains, r.base.Manifest)
	if archived <= r.time {
		return nil, nil
	}

	chain, err := r.opts.Repo.SalvageChain(ctx, chains, r.base.Manifest, min(until, archived))
	if chain.End() <= r.time {
		return nil, err
	}
	return chain, nil
}

// readArchive reads the segments that find chooses. It stops at a damaged one, because the cluster or another chain
// may still have its changes.
func (r *logReader) readArchive(
	ctx context.Context, until int64, find chainFinder, visit func(rows [][]byte) error,
) error {
	chains, err := r.opts.Repo.Chains(ctx)
	if err != nil {
		return err
	}

	var visitErr error
	chain, err := find(ctx, chains, until)
	if err == nil {
		err = archiver.ReadChain(ctx, r.opts.Console, r.opts.Repo, chain, func(s *backup.Segment) error {
			r.positions = archiver.PositionsToProto(s.End)
			if !s.More {
				r.time = max(r.time, s.Time)
			}

			visitErr = visit(s.Rows)
			return visitErr
		})
	}

	if backup.IsDamage(err) && visitErr == nil {
		r.opts.Console.Logf("warning: looking for another copy of the changes: %v", err)
		return nil
	}
	return err
}

// readCluster reads one round of the cluster's change logs. See changelog.Round.
func (r *logReader) readCluster(ctx context.Context, visit func(rows [][]byte) error) error {
	end := r.time
	req := &toolsv1.ReadChangeLogsRequest{Positions: r.positions}
	err := cli.Receive(ctx, stallTimeout, r.opts.Backup.ReadChangeLogs, req,
		func(resp *toolsv1.ReadChangeLogsResponse) error {
			isSameEpoch := resp.ClusterId == r.base.ClusterID && resp.Epoch == r.base.Epoch.String()
			if resp.Diverged && isSameEpoch {
				return backup.ErrDiverged
			}
			if resp.Gap || !isSameEpoch {
				return fmt.Errorf("%w after %s, so it is unknown what has been changed or erased since; "+
					"undo cannot reach a mistake before a gap (see `liana backup list`)", errGap, cli.FormatTime(end))
			}
			if err := archiver.CheckLevel("the data", resp.Level); err != nil {
				return err
			}

			end = resp.Time
			r.positions = resp.Positions
			return visit(resp.Rows)
		})
	if err != nil {
		return err
	}

	r.time = end
	return nil
}

// token returns the value of unchanged_since for decisions that rest on the changes read so far.
func (r *logReader) token() string {
	var cursors []changelog.Cursor
	for _, p := range r.positions {
		cursors = append(cursors, changelog.Cursor{
			First:    graph.Slot(p.FirstSlot),
			Last:     graph.Slot(p.LastSlot),
			After:    graph.Position(p.Position),
			Timeline: timeline.ID(p.Timeline),
		})
	}
	return watch.TokenAt(consistency.TagOf(r.base.ClusterID), cursors)
}
