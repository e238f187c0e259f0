package store

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
)

// ChangeRows answers for this node's replica of a shard: the leader's, or one that follows
// closely.
func (g *Store) ChangeRows(ctx context.Context, want graph.ChangesRequest) (graph.ChangeRows, error) {
	mb, err := g.memberAt(want.Shard)
	if err != nil {
		return graph.ChangeRows{}, err
	}
	if want.After == graph.ChangesNow {
		if err := mb.confirm(ctx); err != nil {
			return graph.ChangeRows{}, g.moved(want.Shard, err)
		}
	}
	v, err := g.viewPast(ctx, mb, want)
	if err != nil {
		return graph.ChangeRows{}, err
	}
	defer v.Release()
	out := graph.ChangeRows{Timeline: v.Timeline, Owners: v.Owners, Origin: v.Origin, Floor: v.ChangeFloor, Through: want.After}
	switch {
	case want.After == graph.ChangesNow:
		out.Through = v.Position
		return out, nil
	case want.After < v.ChangeFloor || want.After >= v.Position:
		return out, nil
	}
	if out.Rows, out.Through, err = v.ChangeRows(ctx, want.After); errors.Is(err, kv.ErrCorruption) {
		err = v.Publisher().Fail(err)
	}
	return out, errors.Join(err, v.Validate())
}

// viewPast returns a view past a position, or the newest one after a wait.
func (g *Store) viewPast(ctx context.Context, mb *member, want graph.ChangesRequest) (*view.View, error) {
	timeout := time.NewTimer(want.Wait)
	defer timeout.Stop()
	for {
		moved := mb.views.Changed()
		if !g.IsLeader(want.Shard) && !g.CanServeStale(want.Shard) {
			return nil, g.moved(want.Shard, fmt.Errorf("shard %d: the replica is older than %v: %w", want.Shard, g.cfg.MaxStaleness, kv.ErrNotLeader))
		}
		v, err := mb.settled()
		if err != nil {
			return nil, fmt.Errorf("shard %d: %w", want.Shard, err)
		}
		if v.Position > want.After || v.ChangeFloor > want.After || want.After == graph.ChangesNow || want.Wait == 0 {
			return v, nil
		}
		select {
		case <-moved:
			v.Release()
		case <-timeout.C:
			return v, nil
		case <-ctx.Done():
			v.Release()
			return nil, ctx.Err()
		}
	}
}
