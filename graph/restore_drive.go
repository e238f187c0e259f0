package graph

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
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

// ErrRestore: a restore cannot be begun, or not go on. What the cluster has stays.
var ErrRestore = errors.New("the restore was refused, nothing was changed")

// RestoreShard tells how far a restore is in a shard.
type RestoreShard struct {
	ShardDescriptor
	Phase RestorePhase
	Parts uint64 // taken
}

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
	mb := g.members[g.shardOf(0)].Load()
	if mb == nil || !mb.views.IsLeader() {
		return 0, false
	}
	v, err := mb.views.Acquire()
	if err != nil {
		return 0, false
	}
	defer v.release()
	return v.RestoreID, v.Restoring
}

// endRestore brings a restore on until it is over.
func (g *Store) endRestore(ctx context.Context, id uint64) error {
	for {
		shards, err := g.LookAtRestore(ctx, id)
		if err != nil {
			return err
		}
		least := RestoreEnded
		for _, s := range shards {
			least = min(least, s.Phase)
		}
		switch least {
		case RestoreNone, RestoreStaging:
			// One has dropped it, or was split off since: it never comes to have it. One that is open
			// may still be closed by the leader before, which has not heard of that.
			return g.leaveRestore(ctx, id, shards, RestoreOpAbort, RestoreOpReopen)
		case RestoreStaged:
			err = g.eachRestoring(ctx, id, shards, RestoreOpClose)
		case RestoreClosed, RestoreSwitching:
			err = g.eachRestoring(ctx, id, shards, RestoreOpSwitch)
		default:
			// Replicas that follow may answer with what they had so long ago.
			if err := Sleep(ctx, 2*g.cfg.StaleReads); err != nil {
				return err
			}
			return g.leaveRestore(ctx, id, shards, RestoreOpOpen)
		}
		if err != nil {
			return err
		}
	}
}

// leaveRestore ends a restore in all shards. The first comes last: as long as it is closed,
// somebody ends the restore.
func (g *Store) leaveRestore(ctx context.Context, id uint64, shards []RestoreShard, ops ...restoreOp) error {
	if err := g.eachRestoring(ctx, id, shards[1:], ops...); err != nil {
		return err
	}
	return g.eachRestoring(ctx, id, shards[:1], ops...)
}

// AppliesTo reports whether a shard in a phase has the step before it.
func (op restoreOp) AppliesTo(p RestorePhase) bool {
	switch op {
	case RestoreOpClose:
		return p == RestoreStaged
	case RestoreOpSwitch:
		return p == RestoreClosed || p == RestoreSwitching
	case RestoreOpOpen:
		return p == RestoreSwitched
	case RestoreOpReopen:
		return p == RestoreClosed
	}
	return p == RestoreStaging || p == RestoreStaged
}

// eachRestoring has the shards make steps, one after the other, each as often as it is due.
func (g *Store) eachRestoring(ctx context.Context, id uint64, shards []RestoreShard, ops ...restoreOp) error {
	return eachShard(shards, func(s *RestoreShard) (err error) {
		for _, op := range ops {
			for err == nil && op.AppliesTo(s.Phase) {
				err = g.stepRestore(ctx, s, &restoreCommand{op: op, id: id})
			}
		}
		return err
	})
}

// eachShard calls do for all shards, some at once.
func eachShard(shards []RestoreShard, do func(*RestoreShard) error) error {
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
func (g *Store) stepRestore(ctx context.Context, s *RestoreShard, c *restoreCommand) error {
	ctx, cancel := context.WithTimeout(ctx, restoreStepTime)
	defer cancel()
	for cmd := c.encode(); ; {
		res, err := g.askShard(ctx, s.Shard, cmd)
		if err == nil {
			g.ObserveOwners(res.owners)
			s.Phase, s.Parts = RestorePhase(res.Cursor), res.Cursor>>8
			if res.Rejected != "" {
				return fmt.Errorf("shard %d: %w: %s", s.Shard, ErrRestore, res.Rejected)
			}
			return nil
		}
		if Sleep(ctx, restoreRetryDelay) != nil {
			return fmt.Errorf("shard %d: %w", s.Shard, err)
		}
	}
}

// LookAtRestore tells how far a restore is in each shard, by slots.
func (g *Store) LookAtRestore(ctx context.Context, id uint64) ([]RestoreShard, error) {
	return g.restoreAll(ctx, &restoreCommand{op: RestoreOpStatus, id: id})
}

// restoreAll has all shards make a step.
func (g *Store) restoreAll(ctx context.Context, c *restoreCommand) ([]RestoreShard, error) {
	for {
		all := g.Owners()
		shards := make([]RestoreShard, len(all))
		for i := range all {
			shards[i].ShardDescriptor = all[i]
		}
		err := eachShard(shards, func(s *RestoreShard) error { return g.stepRestore(ctx, s, c) })
		if err != nil || slices.Equal(g.Owners(), all) {
			return shards, err
		}
	}
}

// BeginRestore has all shards wait for rows of another state, beside the one that they have.
// No position in the rows is beyond the one given; schema is as the archive has it. Where not
// all can, none does.
func (g *Store) BeginRestore(ctx context.Context, id, position uint64, schema []byte) ([]RestoreShard, error) {
	shards, err := g.restoreAll(ctx, &restoreCommand{op: RestoreOpBegin, id: id, position: position, schema: schema})
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), restoreStepTime)
		defer cancel()
		_ = g.eachRestoring(ctx, id, shards, RestoreOpAbort) // one that is not reached is left (restore.left)
	}
	return shards, err
}

// StageRestore gives a shard the next rows of its new state, as a block of a backup has them.
func (g *Store) StageRestore(ctx context.Context, id uint64, shard uint32, part uint64, last bool, rows []byte) error {
	if shard >= MaxShards {
		return Invalidf("shard", "a shard of the cluster", "%d", shard)
	}
	if err := ValidateRestoreRows(rows); err != nil {
		return fmt.Errorf("shard %d: %w: %v", shard, ErrRestore, err) // no damage here
	}
	s := &RestoreShard{ShardDescriptor: ShardDescriptor{Shard: shard}}
	return g.stepRestore(ctx, s, &restoreCommand{op: RestoreOpStage, id: id, part: part, last: last, rows: rows})
}

// CommitRestore puts the new state into force, once all shards have all of it. It returns
// when nothing can hold up the restore any more but a shard without a leader.
func (g *Store) CommitRestore(ctx context.Context, id uint64) error {
	shards, err := g.LookAtRestore(ctx, id)
	if err != nil {
		return err
	}
	for _, s := range shards {
		if s.Phase < RestoreStaged {
			return fmt.Errorf("%w: shard %d does not have all rows (%v)", ErrRestore, s.Shard, s.Phase)
		}
	}
	return g.eachRestoring(ctx, id, shards[:1], RestoreOpClose)
}

// DropRestore gives up a restore that was not committed.
func (g *Store) DropRestore(ctx context.Context, id uint64) error {
	shards, err := g.LookAtRestore(ctx, id)
	if err != nil {
		return err
	}
	if shards[0].Phase >= RestoreClosed {
		return fmt.Errorf("%w: it is committed", ErrRestore)
	}
	// The first shard first: nobody can commit any more then.
	err = g.eachRestoring(ctx, id, shards[:1], RestoreOpAbort)
	if err == nil && shards[0].Phase >= RestoreClosed {
		err = fmt.Errorf("%w: it was committed meanwhile", ErrRestore)
	}
	if err != nil {
		return err
	}
	return g.eachRestoring(ctx, id, shards[1:], RestoreOpAbort, RestoreOpReopen)
}
