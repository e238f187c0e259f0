package undo

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/archive"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/graph/watch"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const (
	// stallTimeout is the longest wait for a response of a stream.
	stallTimeout = time.Minute
	// forever is later than any commit time.
	forever = math.MaxInt64
)

// errGap means that some changes are neither in the archive nor in the cluster.
var errGap = errors.New("the history has a gap")

// A base is a backup, from which a history starts.
type base struct {
	*backup.Manifest
	rows *archive.Lookup
}

func openBase(ctx context.Context, repo *backup.Repository, m *backup.Manifest) (*base, error) {
	if err := checkLevel(m.FeatureLevel); err != nil {
		return nil, fmt.Errorf("backup %s: %w", m.Name, err)
	}

	var shards []archive.Shard
	byID := map[uint32]*backup.Shard{}
	for i, s := range m.Shards {
		byID[s.ID] = &m.Shards[i]
		shards = append(shards, archive.Shard{
			ID:       s.ID,
			First:    graph.Slot(s.FirstSlot),
			Last:     graph.Slot(s.LastSlot),
			Position: graph.Position(s.Position),
			Time:     s.Time,
		})
	}

	scanner := repo.NewScanner()
	scan := func(ctx context.Context, shard uint32, span kv.Span, fn func(key, value []byte) error) error {
		return scanner.Scan(ctx, byID[shard], span, fn)
	}
	rows, err := archive.NewLookup(ctx, shards, scan)
	if err != nil {
		return nil, fmt.Errorf("backup %s: %w", m.Name, err)
	}
	return &base{Manifest: m, rows: rows}, nil
}

// has reports whether the backup includes the effect of a change.
func (b *base) has(c *archive.Change) bool {
	return c.Kind != archive.SchemaChanged && c.Position <= b.rows.ShardOf(c.Slot).Position
}

func checkLevel(level uint32) error {
	if level > graph.CurrentFeatureLevel {
		return fmt.Errorf("the data requires feature level %d, but this binary supports level %d; upgrade liana",
			level, graph.CurrentFeatureLevel)
	}
	return nil
}

// A logReader reads every change after a backup, first from the archive and then from the change logs of the
// cluster. The cluster continues at the exact positions where the archive ends, or reports a gap.
type logReader struct {
	opts *Options
	base *base

	positions   []*lianav1.ChangeLogPosition // where the cluster continues
	time        int64                        // the changes up to this commit time have been read
	lastSegment string                       // the ID of the last segment that has been read
	started     bool
	// delivered holds the position of the last change in each slot, because segments can repeat changes.
	delivered [graph.NumSlots]graph.Position
}

func newLogReader(opts *Options, b *base) *logReader {
	r := &logReader{opts: opts, base: b, time: b.Time()}
	for _, s := range b.Shards {
		r.addPosition(backup.LogPosition{
			FirstSlot: s.FirstSlot,
			LastSlot:  s.LastSlot,
			Timeline:  uint64(b.rows.Timeline),
			Position:  s.Position,
		})
	}
	slices.SortFunc(r.positions, func(a, b *lianav1.ChangeLogPosition) int {
		return int(a.FirstSlot) - int(b.FirstSlot)
	})
	return r
}

func (r *logReader) addPosition(p backup.LogPosition) {
	r.positions = append(r.positions, &lianav1.ChangeLogPosition{
		FirstSlot: uint32(p.FirstSlot),
		LastSlot:  uint32(p.LastSlot),
		Timeline:  p.Timeline,
		Position:  p.Position,
	})
}

// read is like readRows, but calls fn once for each change that the backup lacks. The changes of a slot arrive
// in order. Only schema changes can repeat, or precede the backup.
func (r *logReader) read(ctx context.Context, until int64, fn func(*archive.Change) error) error {
	return r.readRows(ctx, until, func(rows [][]byte) error {
		return archive.ForEachChange(rows, func(c *archive.Change) error {
			if c.Kind != archive.SchemaChanged {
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
// acknowledged. It returns errGap if some are missing.
func (r *logReader) readRows(ctx context.Context, until int64, visit func(rows [][]byte) error) error {
	if !r.started {
		r.started = true
		if err := r.readArchive(ctx, until, visit); err != nil {
			return err
		}
	}

	retry := cli.RetryPolicy{
		Retryable: func(err error) bool { return status.Code(err) == codes.Unavailable },
		Timeout:   stallTimeout,
	}
	for r.time < until {
		liveErr := retry.Do(ctx, func() error { return r.readCluster(ctx, visit) })
		if !errors.Is(liveErr, errGap) {
			return liveErr
		}

		// The cluster may have trimmed changes that were archived in the meantime.
		last := r.lastSegment
		if err := r.readArchive(ctx, until, visit); err != nil {
			return err
		}
		if r.lastSegment == last {
			return liveErr
		}
	}
	return nil
}

// readArchive reads the segments after r.lastSegment. It stops at a damaged one, because the cluster may still
// have its changes.
func (r *logReader) readArchive(ctx context.Context, until int64, visit func(rows [][]byte) error) error {
	var visitErr error
	err := r.readSegments(ctx, until, func(rows [][]byte) error {
		visitErr = visit(rows)
		return visitErr
	})

	if backup.IsDamage(err) && visitErr == nil {
		r.opts.Console.Logf("warning: %v; trying the cluster's change logs instead", err)
		return nil
	}
	return err
}

func (r *logReader) readSegments(ctx context.Context, until int64, visit func(rows [][]byte) error) error {
	repo := r.opts.Repo
	chains, err := repo.Chains(ctx)
	if err != nil {
		return err
	}
	chain, err := repo.ChainAfter(ctx, chains, r.base.Manifest)
	if err != nil {
		return err
	}

	if prefix := chain.Until(until); prefix != nil {
		chain = prefix
	}
	chain = chain[1+slices.IndexFunc(chain, func(s backup.SegmentInfo) bool { return s.ID == r.lastSegment }):]

	bar := r.opts.Console.NewProgress("segments")
	defer bar.Clear()
	done := uint64(0)
	return repo.ReadSegments(ctx, chain, func(s *backup.Segment) error {
		if err := checkLevel(s.FeatureLevel); err != nil {
			return fmt.Errorf("change archive: %w", err)
		}
		done++
		bar.Update(done, cli.Fraction(done, uint64(len(chain))))

		r.lastSegment = s.ID
		r.positions = nil
		for _, p := range s.End {
			r.addPosition(p)
		}
		if !s.More {
			r.time = max(r.time, s.Time)
		}
		return visit(s.Rows)
	})
}

// readCluster reads one round of the cluster's change logs. See changelog.Round.
func (r *logReader) readCluster(ctx context.Context, visit func(rows [][]byte) error) error {
	end := r.time
	req := &lianav1.ReadChangeLogsRequest{Positions: r.positions}
	err := cli.Receive(ctx, stallTimeout, r.opts.Backup.ReadChangeLogs, req,
		func(resp *lianav1.ReadChangeLogsResponse) error {
			if resp.Gap || resp.ClusterId != r.base.ClusterID || resp.Epoch != r.base.Epoch.String() {
				return fmt.Errorf("%w after %s, so it is unknown what has been changed or erased since; "+
					"undo cannot reach a mistake before a gap (see `liana backup list`)", errGap, cli.FormatTime(end))
			}
			if err := checkLevel(resp.Level); err != nil {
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
			Timeline: graph.Timeline(p.Timeline),
			First:    graph.Slot(p.FirstSlot),
			Last:     graph.Slot(p.LastSlot),
			After:    graph.Position(p.Position),
		})
	}
	return watch.TokenAt(cursors)
}
