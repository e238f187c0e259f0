package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/wait"
)

// The node that leads the shard of the first slot ends a restore that this shard has closed
// for: it asks all shards how far they are, and has those that are furthest behind make their
// next step. It remembers nothing; whoever leads after it does the same.

// Times of a restore.
const (
	restoreLookEvery  = 200 * time.Millisecond // between looks whether there is one
	restoreStepTime   = 30 * time.Second       // for a step of a shard, at most
	restoreRetryDelay = 100 * time.Millisecond
	restoreAtOnce     = 16 // shards that are asked at once
)

// restoreOn ends restores, as long as it leads the shard of the first slot.
func (g *Store) restoreOn(ctx context.Context) {
	tick := time.NewTicker(restoreLookEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		id, ok := g.restoring()
		if !ok {
			continue
		}
		if err := g.endRestore(ctx, id); err != nil && ctx.Err() == nil {
			g.cfg.Logger.Warn("a restore does not go on now, and is tried again", "error", err)
		}
	}
}

// restoring returns the restore that this node has to end.
func (g *Store) restoring() (id uint64, ok bool) {
	mb := g.members[g.ShardOf(0)].Load()
	if mb == nil || !mb.views.IsLeader() {
		return 0, false
	}
	v, err := mb.views.Acquire()
	if err != nil {
		return 0, false
	}
	defer v.Release()
	return v.RestoreID, v.Restoring
}

// endRestore brings a restore on until it is over.
func (g *Store) endRestore(ctx context.Context, id uint64) error {
	for {
		shards, err := g.RestoreStatus(ctx, id)
		if err != nil {
			return err
		}
		least := graph.RestoreEnded
		for _, s := range shards {
			least = min(least, s.Phase)
		}
		switch least {
		case graph.RestoreNone, graph.RestoreStaging:
			// One has dropped it, or was split off since: it never comes to have it. One that is open
			// may still be closed by the leader before, which has not heard of that.
			return g.leaveRestore(ctx, id, shards, codec.RestoreOpAbort, codec.RestoreOpReopen)
		case graph.RestoreStaged:
			err = g.eachRestoring(ctx, id, shards, codec.RestoreOpClose)
		case graph.RestoreClosed, graph.RestoreSwitching:
			err = g.eachRestoring(ctx, id, shards, codec.RestoreOpSwitch)
		default:
			// Replicas that follow may answer with what they had so long ago.
			if err := wait.Sleep(ctx, 2*g.cfg.MaxStaleness); err != nil {
				return err
			}
			return g.leaveRestore(ctx, id, shards, codec.RestoreOpOpen)
		}
		if err != nil {
			return err
		}
	}
}

// leaveRestore ends a restore in all shards. The first comes last: as long as it is closed,
// somebody ends the restore.
func (g *Store) leaveRestore(ctx context.Context, id uint64, shards []graph.RestoreShard, ops ...codec.RestoreOp) error {
	if err := g.eachRestoring(ctx, id, shards[1:], ops...); err != nil {
		return err
	}
	return g.eachRestoring(ctx, id, shards[:1], ops...)
}

// eachRestoring has the shards make steps, one after the other, each as often as it is due.
func (g *Store) eachRestoring(ctx context.Context, id uint64, shards []graph.RestoreShard, ops ...codec.RestoreOp) error {
	return eachShard(shards, func(s *graph.RestoreShard) (err error) {
		for _, op := range ops {
			for err == nil && op.AppliesTo(s.Phase) {
				err = g.stepRestore(ctx, s, &codec.RestoreCommand{Op: op, ID: id})
			}
		}
		return err
	})
}

// eachShard calls do for all shards, some at once.
func eachShard(shards []graph.RestoreShard, do func(*graph.RestoreShard) error) error {
	var wg sync.WaitGroup
	errs := make([]error, len(shards))
	turns := make(chan struct{}, restoreAtOnce)
	for i := range shards {
		turns <- struct{}{}
		wg.Go(func() {
			defer func() { <-turns }()
			errs[i] = do(&shards[i])
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// stepRestore has the leader of a shard make a step, and takes note of how far that brings
// it. Made again, a step changes nothing: so it is, until there is an answer.
func (g *Store) stepRestore(ctx context.Context, s *graph.RestoreShard, c *codec.RestoreCommand) error {
	ctx, cancel := context.WithTimeout(ctx, restoreStepTime)
	defer cancel()
	for cmd := c.Encode(); ; {
		res, err := g.askShard(ctx, s.Shard, cmd)
		if err == nil {
			g.ObserveOwners(res.Owners)
			s.Phase, s.Parts = graph.RestorePhase(res.Cursor), res.Cursor>>8
			if res.Rejected != "" {
				return fmt.Errorf("shard %d: %w: %s", s.Shard, graph.ErrRestore, res.Rejected)
			}
			return nil
		}
		if wait.Sleep(ctx, restoreRetryDelay) != nil {
			return fmt.Errorf("shard %d: %w", s.Shard, err)
		}
	}
}

// RestoreStatus tells how far a restore is in each shard, by slots.
func (g *Store) RestoreStatus(ctx context.Context, id uint64) ([]graph.RestoreShard, error) {
	return g.restoreAll(ctx, &codec.RestoreCommand{Op: codec.RestoreOpStatus, ID: id})
}

// restoreAll has all shards make a step.
func (g *Store) restoreAll(ctx context.Context, c *codec.RestoreCommand) ([]graph.RestoreShard, error) {
	for {
		all := g.Owners()
		shards := make([]graph.RestoreShard, len(all))
		for i := range all {
			shards[i].ShardDescriptor = all[i]
		}
		err := eachShard(shards, func(s *graph.RestoreShard) error { return g.stepRestore(ctx, s, c) })
		if err != nil || slices.Equal(g.Owners(), all) {
			return shards, err
		}
	}
}

// BeginRestore has all shards wait for rows of another state, beside the one that they have.
// No position in the rows is beyond the one given; schema is as the archive has it. Where not
// all can, none does.
func (g *Store) BeginRestore(ctx context.Context, id, position uint64, schema []byte) ([]graph.RestoreShard, error) {
	shards, err := g.restoreAll(ctx, &codec.RestoreCommand{Op: codec.RestoreOpBegin, ID: id, Position: position, Schema: schema})
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), restoreStepTime)
		defer cancel()
		_ = g.eachRestoring(ctx, id, shards, codec.RestoreOpAbort) // one that is not reached is left (restore.left)
	}
	return shards, err
}

// StageRestore gives a shard the next rows of its new state, as a block of a backup has them.
func (g *Store) StageRestore(ctx context.Context, id uint64, shard uint32, part uint64, last bool, rows []byte) error {
	if shard >= graph.MaxShards {
		return graph.Invalidf("shard", "a shard of the cluster", "%d", shard)
	}
	if err := codec.ValidateRestoreRows(rows); err != nil {
		return fmt.Errorf("shard %d: %w: %v", shard, graph.ErrRestore, err) // no damage here
	}
	s := &graph.RestoreShard{ShardDescriptor: graph.ShardDescriptor{Shard: shard}}
	return g.stepRestore(ctx, s, &codec.RestoreCommand{Op: codec.RestoreOpStage, ID: id, Part: part, Last: last, Rows: rows})
}

// CommitRestore puts the new state into force, once all shards have all of it. It returns
// when nothing can hold up the restore any more but a shard without a leader.
func (g *Store) CommitRestore(ctx context.Context, id uint64) error {
	shards, err := g.RestoreStatus(ctx, id)
	if err != nil {
		return err
	}
	for _, s := range shards {
		if s.Phase < graph.RestoreStaged {
			return fmt.Errorf("%w: shard %d does not have all rows (%v)", graph.ErrRestore, s.Shard, s.Phase)
		}
	}
	return g.eachRestoring(ctx, id, shards[:1], codec.RestoreOpClose)
}

// DropRestore gives up a restore that was not committed.
func (g *Store) DropRestore(ctx context.Context, id uint64) error {
	shards, err := g.RestoreStatus(ctx, id)
	if err != nil {
		return err
	}
	if shards[0].Phase >= graph.RestoreClosed {
		return fmt.Errorf("%w: it is committed", graph.ErrRestore)
	}
	// The first shard first: nobody can commit any more then.
	err = g.eachRestoring(ctx, id, shards[:1], codec.RestoreOpAbort)
	if err == nil && shards[0].Phase >= graph.RestoreClosed {
		err = fmt.Errorf("%w: it was committed meanwhile", graph.ErrRestore)
	}
	if err != nil {
		return err
	}
	return g.eachRestoring(ctx, id, shards[1:], codec.RestoreOpAbort, codec.RestoreOpReopen)
}
