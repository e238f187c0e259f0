package store

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv/wait"
)

const (
	restorePollInterval = 200 * time.Millisecond
	restoreStepTimeout  = 30 * time.Second // for one step of one shard, including retries
	restoreRetryDelay   = 100 * time.Millisecond
	restoreConcurrency  = 16 // shards that execute a step at the same time
)

// A Restorer moves all shards through the phases of a restore. See graph.RestorePhase.
//
// A client first uploads (stages) the backup's rows through any node, and then commits the restore.
// On commit, the shard that owns slot 0 stops serving clients, and its leader completes the restore
// in the background. The leader keeps no state and derives each step from the phases that the
// shards report, so a new leader can take over at any time.
type Restorer struct {
	meta         *graph.Metadata
	replicas     *replica.Set
	transport    *replica.Transport
	maxStaleness time.Duration
	log          *slog.Logger
}

// BeginRestore prepares all shards to receive the rows of a backup. It aborts the restore if any
// shard fails. position is the highest change sequence number of any shard in the backup, and
// schema is the encoded result of graph.Schema.Restored.
func (r *Restorer) BeginRestore(ctx context.Context, id, position uint64, schema []byte) ([]graph.RestoreShard, error) {
	shards, err := r.broadcast(ctx, &codec.RestoreCommand{Op: codec.RestoreOpBegin, ID: id, Position: position, Schema: schema})
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), restoreStepTimeout)
		defer cancel()
		_ = r.advance(ctx, id, shards, codec.RestoreOpAbort) // A shard that misses the abort later treats the restore as abandoned.
	}
	return shards, err
}

// StageRestore sends a shard the next part of its new state. rows is encoded like a backup block.
func (r *Restorer) StageRestore(ctx context.Context, id uint64, shard uint32, part uint64, last bool, rows []byte) error {
	if shard >= graph.MaxShards {
		return graph.Invalidf("shard", "a shard of the cluster", "unknown shard %d", shard)
	}
	if err := codec.ValidateRestoreRows(rows); err != nil {
		// Use %v so that callers do not mistake a corrupt backup for corruption of this node's data.
		return fmt.Errorf("shard %d: %w: %v", shard, graph.ErrRestore, err)
	}
	s := &graph.RestoreShard{ShardDescriptor: graph.ShardDescriptor{Shard: shard}}
	return r.step(ctx, s, &codec.RestoreCommand{Op: codec.RestoreOpStage, ID: id, Part: part, Last: last, Rows: rows})
}

// RestoreStatus returns the progress of a restore in each shard, ordered by slot.
func (r *Restorer) RestoreStatus(ctx context.Context, id uint64) ([]graph.RestoreShard, error) {
	return r.broadcast(ctx, &codec.RestoreCommand{Op: codec.RestoreOpStatus, ID: id})
}

// CommitRestore starts the switch to the staged state, which continues in the background. It fails
// with graph.ErrRestore unless every shard has staged all its rows.
func (r *Restorer) CommitRestore(ctx context.Context, id uint64) error {
	shards, err := r.RestoreStatus(ctx, id)
	if err != nil {
		return err
	}
	for _, s := range shards {
		if s.Phase < graph.RestoreStaged {
			return fmt.Errorf("%w: shard %d does not have all rows of the backup (restore phase: %v)", graph.ErrRestore, s.Shard, s.Phase)
		}
	}
	return r.advance(ctx, id, shards[:1], codec.RestoreOpClose)
}

// DropRestore aborts a restore. It fails with graph.ErrRestore if the restore is already committed.
func (r *Restorer) DropRestore(ctx context.Context, id uint64) error {
	shards, err := r.RestoreStatus(ctx, id)
	if err != nil {
		return err
	}
	if shards[0].Phase < graph.RestoreClosed {
		// Abort on the owner of slot 0 first. That shard decides the commit, so the restore cannot be
		// committed afterward.
		if err := r.advance(ctx, id, shards[:1], codec.RestoreOpAbort); err != nil {
			return err
		}
	}
	if shards[0].Phase >= graph.RestoreClosed {
		return fmt.Errorf("%w: the restore is already committed", graph.ErrRestore)
	}
	return r.advance(ctx, id, shards[1:], codec.RestoreOpAbort, codec.RestoreOpReopen)
}

// run completes committed restores whenever this node leads the shard that owns slot 0.
func (r *Restorer) run(ctx context.Context) {
	for wait.Sleep(ctx, restorePollInterval) == nil {
		first := r.replicas.Get(r.meta.ShardOf(0))
		if first == nil || !first.Views.IsLeader() {
			continue
		}
		if v := first.Views.Peek(); v != nil && v.Restoring {
			if err := r.complete(ctx, v.RestoreID); err != nil && ctx.Err() == nil {
				r.log.Warn("failed to complete a restore; retrying", "error", err)
			}
		}
	}
}

// complete drives a restore to its end by repeatedly advancing the shards that are in the earliest phase.
func (r *Restorer) complete(ctx context.Context, id uint64) error {
	for {
		shards, err := r.RestoreStatus(ctx, id)
		if err != nil {
			return err
		}
		earliest := graph.RestoreEnded
		for _, s := range shards {
			earliest = min(earliest, s.Phase)
		}
		switch earliest {
		case graph.RestoreNone, graph.RestoreStaging:
			// Roll back, because one shard will never have the backup's rows: it has aborted, or a split
			// created it after the restore began. Reopen every shard to clients, even one that is open
			// now, because a delayed command from the previous leader may still close it.
			return r.finish(ctx, id, shards, codec.RestoreOpAbort, codec.RestoreOpReopen)
		case graph.RestoreStaged:
			err = r.advance(ctx, id, shards, codec.RestoreOpClose)
		case graph.RestoreClosed, graph.RestoreSwitching:
			err = r.advance(ctx, id, shards, codec.RestoreOpSwitch)
		default:
			// Wait until no follower can serve stale reads from the old state.
			if err := wait.Sleep(ctx, 2*r.maxStaleness); err != nil {
				return err
			}
			return r.finish(ctx, id, shards, codec.RestoreOpOpen)
		}
		if err != nil {
			return err
		}
	}
}

// finish sends the final operations of a restore to all shards. The owner of slot 0 goes last: once
// it serves clients again, its leader would no longer resume an interrupted restore.
func (r *Restorer) finish(ctx context.Context, id uint64, shards []graph.RestoreShard, ops ...codec.RestoreOp) error {
	if err := r.advance(ctx, id, shards[1:], ops...); err != nil {
		return err
	}
	return r.advance(ctx, id, shards[:1], ops...)
}

// advance sends ops, in order, to each shard and records the resulting restore phase in shards. It
// repeats each operation for as long as the operation applies to the shard's phase.
func (r *Restorer) advance(ctx context.Context, id uint64, shards []graph.RestoreShard, ops ...codec.RestoreOp) error {
	return forEachShard(shards, func(s *graph.RestoreShard) (err error) {
		for _, op := range ops {
			for err == nil && op.AppliesTo(s.Phase) {
				err = r.step(ctx, s, &codec.RestoreCommand{Op: op, ID: id})
			}
		}
		return err
	})
}

// broadcast sends a command to all shards. It starts over if the responses reveal a split.
func (r *Restorer) broadcast(ctx context.Context, cmd *codec.RestoreCommand) ([]graph.RestoreShard, error) {
	for {
		owners := r.meta.Owners()
		shards := make([]graph.RestoreShard, len(owners))
		for i := range owners {
			shards[i].ShardDescriptor = owners[i]
		}
		err := forEachShard(shards, func(s *graph.RestoreShard) error { return r.step(ctx, s, cmd) })
		if err != nil || slices.Equal(r.meta.Owners(), owners) {
			return shards, err
		}
	}
}

// step sends a command to a shard and records the resulting phase in s.
func (r *Restorer) step(ctx context.Context, s *graph.RestoreShard, cmd *codec.RestoreCommand) error {
	res, err := executeIdempotent(ctx, r.transport, s.Shard, cmd.Encode())
	if err != nil {
		return err
	}
	r.meta.ObserveOwners(res.Owners)
	s.Phase, s.Parts = graph.RestorePhase(res.Cursor), res.Cursor>>8
	if res.Rejected != "" {
		return fmt.Errorf("shard %d: %w: %s", s.Shard, graph.ErrRestore, res.Rejected)
	}
	return nil
}

// executeIdempotent sends a step of a restore or bulk load to a shard, and retries until it gets a response.
func executeIdempotent(ctx context.Context, transport *replica.Transport, shard uint32, cmd []byte) (codec.DeliverResult, error) {
	ctx, cancel := context.WithTimeout(ctx, restoreStepTimeout)
	defer cancel()
	var cause error
	for {
		res, err := transport.Execute(ctx, shard, cmd)
		if err == nil {
			return res, nil
		}
		// If the deadline interrupts a retry, the error of the previous attempt explains the failure.
		if cause == nil || ctx.Err() == nil {
			cause = err
		}
		if wait.Sleep(ctx, restoreRetryDelay) != nil {
			return res, fmt.Errorf("shard %d: %w", shard, cause)
		}
	}
}

// forEachShard calls fn concurrently for all shards and joins the errors.
func forEachShard[S any](shards []S, fn func(*S) error) error {
	var wg sync.WaitGroup
	errs := make([]error, len(shards))
	semaphore := make(chan struct{}, restoreConcurrency)
	for i := range shards {
		semaphore <- struct{}{}
		wg.Go(func() {
			defer func() { <-semaphore }()
			errs[i] = fn(&shards[i])
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}
