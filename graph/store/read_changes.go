package store

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv"
)

// maxReaderLag is the number of positions by which a reader of a change log may be behind before background work slows
// down for it. A job at full speed takes about a second to add that many.
const maxReaderLag = 1 << 16

// ChangeBounds returns the range of committed changes in the local change log of a shard.
func (r *Reader) ChangeBounds(id uint32) (graph.ChangeBounds, error) {
	v, err := r.replicas.CurrentView(id)
	if err != nil {
		return graph.ChangeBounds{}, err
	}
	defer v.Release()
	return graph.ChangeBounds{
		Descriptor: v.Descriptor,
		Trimmed:    v.ChangesTrimmed,
		Last:       v.Position,
		History:    v.History,
	}, nil
}

// ReadChanges is like ChangeRows, but decodes the changes of all edge lists and counters.
func (r *Reader) ReadChanges(ctx context.Context, req graph.ChangesRequest) (*changelog.Batch, error) {
	return changelog.Read(ctx, r.ChangeRows, req, changelog.AllLists)
}

// ChangeRows returns encoded change log rows. The local replica must be the leader, or a follower
// within the staleness limit.
func (r *Reader) ChangeRows(ctx context.Context, req graph.ChangesRequest) (graph.ChangeRows, error) {
	return r.changeRows(ctx, req, func(v *view.View) graph.Position { return v.ChangesTrimmed })
}

// KeptChangeRows is like ChangeRows, but also returns the changes from before a recovery while the shard keeps them.
// The result then shows no gap, so the caller must notice the recovery with changelog.Cursor.PrecedesRecovery.
func (r *Reader) KeptChangeRows(ctx context.Context, req graph.ChangesRequest) (graph.ChangeRows, error) {
	return r.changeRows(ctx, req, func(v *view.View) graph.Position { return v.ChangesKept })
}

// changeRows treats the changes up to floor as trimmed.
func (r *Reader) changeRows(
	ctx context.Context, req graph.ChangesRequest, floor func(*view.View) graph.Position,
) (graph.ChangeRows, error) {
	rep, err := r.replicas.Lookup(req.Shard)
	if err != nil {
		return graph.ChangeRows{}, err
	}

	if req.After == graph.ChangesNow {
		if err = rep.ReadIndex(ctx); err == nil && req.Tick {
			err = rep.Tick(ctx)
		}
		if err != nil {
			return graph.ChangeRows{}, r.replicas.WithLeaderHint(req.Shard, err)
		}
	}

	v, err := r.waitForChanges(ctx, rep, req)
	if err != nil {
		return graph.ChangeRows{}, err
	}
	defer v.Release()

	// A reader that started at the position of an empty shard would miss the restored rows.
	if v.Restoring {
		return graph.ChangeRows{}, fmt.Errorf("shard %d is being restored: %w", req.Shard, kv.ErrNotLeader)
	}

	out := graph.ChangeRows{
		Owners:  v.Owners,
		Origin:  v.Origin,
		Trimmed: floor(v),
		Through: req.After,
	}
	if out.Trimmed > 0 {
		out.TrimmedTime = math.MaxInt64 // The time is unknown until the leader has proposed retention limits.
		if marks := v.Retention.Marks; len(marks) > 0 {
			out.TrimmedTime = marks[0].Time
		}
	}

	switch {
	case req.After == graph.ChangesNow:
		out.Through = v.Position
		out.Time = v.Now
		out.History = v.History
		return out, nil
	case req.After > v.Position && r.replicas.IsLeader(req.Shard):
		out.Through = v.Position // Package changelog finds out whether the shard has lost changes.
		return out, nil
	case req.After > v.Position:
		return out, nil
	}

	out.History = v.History.From(uint64(req.After))
	if req.After < out.Trimmed || req.After == v.Position {
		return out, nil
	}

	if v.Position-req.After > maxReaderLag {
		r.callers.NoteLag()
	}
	if out.Rows, out.Through, err = v.ChangeRows(ctx, req.After); errors.Is(err, kv.ErrCorruption) {
		err = v.Publisher().Fail(err)
	}
	return out, errors.Join(err, v.Validate()) // A snapshot install may have removed rows during the read.
}

// waitForChanges waits up to req.Wait for a change with a position greater than req.After,
// and returns the latest view of the shard.
func (r *Reader) waitForChanges(
	ctx context.Context, rep *replica.Replica, req graph.ChangesRequest,
) (*view.View, error) {
	timeout := time.NewTimer(req.Wait)
	defer timeout.Stop()

	for {
		changed := rep.Views.Changed()
		if !r.replicas.IsLeader(req.Shard) && !r.replicas.CanServeStale(req.Shard) {
			return nil, r.errTooStale(req.Shard)
		}

		v, err := rep.Views.Acquire()
		if err != nil {
			return nil, fmt.Errorf("shard %d: %w", req.Shard, err)
		}
		if v.Position > req.After || v.ChangesTrimmed > req.After || req.After == graph.ChangesNow || req.Wait == 0 {
			return v, nil
		}

		select {
		case <-changed:
			v.Release()
		case <-timeout.C:
			return v, nil
		case <-ctx.Done():
			v.Release()
			return nil, ctx.Err()
		}
	}
}
