package store

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv/wait"
)

const loadPollInterval = 100 * time.Millisecond

// A Loader moves all shards through the phases of a bulk load. See graph.LoadPhase. It keeps no
// state, so each call may go to a different node, and every call may be retried.
type Loader struct {
	meta      *graph.Metadata
	replicas  *replica.Set
	transport *replica.Transport
	log       *slog.Logger
}

// Status returns the current or last load of each shard, ordered by slot.
func (l *Loader) Status(ctx context.Context) ([]graph.LoadShard, error) {
	return l.broadcast(ctx, &codec.LoadCommand{Op: codec.LoadOpStatus})
}

// Begin prepares all shards to ingest the lists of an edge type, for all of its destination types.
// If a load of the same type and source is in progress, Begin resumes it. Begin fails with
// graph.ErrLoadRejected if the type cannot be loaded in bulk.
func (l *Loader) Begin(ctx context.Context, def *graph.EdgeTypeDef, source uint64) ([]graph.LoadShard, error) {
	cmd := &codec.LoadCommand{Op: codec.LoadOpCheck, Source: source}
	for _, variant := range def.Variants() {
		cmd.Types = append(cmd.Types, variant.ID)
	}
	// Check that the type can be loaded before blocking its writes. Otherwise a mistaken attempt to
	// load a type that is in use would interrupt the application.
	shards, err := l.broadcast(ctx, cmd)
	if err != nil {
		return nil, err
	}
	cmd.Op, cmd.ID = codec.LoadOpFence, shards[0].ID
	if !shards[0].Active {
		for _, s := range shards {
			cmd.ID = max(cmd.ID, s.ID+1)
		}
	}
	if err := l.step(ctx, &shards[0], cmd); err != nil { // If two loads start at once, the first shard accepts only one.
		return nil, err
	}
	if shards, err = l.start(ctx, cmd); errors.Is(err, graph.ErrLoadRejected) {
		_ = l.Abort(ctx, cmd.ID) // If this fails, the load remains visible in the status.
	}
	return shards, err
}

// start blocks writes of the edge type on all shards and waits until earlier cross-shard updates
// have been delivered. It then lets the shards accept parts.
func (l *Loader) start(ctx context.Context, fence *codec.LoadCommand) ([]graph.LoadShard, error) {
	for {
		shards, err := l.broadcast(ctx, fence)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(shards, func(s graph.LoadShard) bool { return !s.Drained }) {
			break
		}
		if err := wait.Sleep(ctx, loadPollInterval); err != nil {
			return nil, err
		}
	}
	shards, err := l.broadcast(ctx, &codec.LoadCommand{Op: codec.LoadOpStart, ID: fence.ID})
	// The first shard normally ends a load, but a recovery can abort it in any shard.
	ending := func(s graph.LoadShard) bool { return s.ID != fence.ID || s.Phase > graph.LoadIngested }
	if err == nil && slices.ContainsFunc(shards, ending) {
		err = fmt.Errorf("%w: an earlier load of the same input is still being committed or aborted; try again later", graph.ErrLoadRejected)
	}
	return shards, err
}

// Ingest sends a shard its next part.
func (l *Loader) Ingest(ctx context.Context, id uint64, part graph.LoadPart) error {
	if part.Shard >= graph.MaxShards {
		return graph.Invalidf("shard", "a shard of the cluster", "unknown shard %d", part.Shard)
	}
	if len(part.Rows) > graph.MaxLoadPartBytes {
		return graph.Invalidf("rows", fmt.Sprintf("at most %d bytes", graph.MaxLoadPartBytes), "got %d bytes", len(part.Rows))
	}
	s := &graph.LoadShard{ShardDescriptor: graph.ShardDescriptor{Shard: part.Shard}}
	return l.step(ctx, s, &codec.LoadCommand{Op: codec.LoadOpIngest, ID: id, Part: part})
}

// Commit records the decision to commit the load. The lists then become visible in the background.
// Commit fails with graph.ErrLoadRejected unless every shard has all parts of the input with the
// given digest.
func (l *Loader) Commit(ctx context.Context, id, digest uint64) error {
	shards, err := l.Status(ctx)
	if err != nil {
		return err
	}
	first := &shards[0]
	committed := func() bool { return first.ID == id && first.Digest == digest && first.Phase == graph.LoadCommitted }
	if committed() {
		return nil
	}
	for _, s := range shards {
		if s.ID != id || s.Digest != digest || s.Phase != graph.LoadIngested && s.Phase != graph.LoadCommitted {
			return fmt.Errorf("%w: shard %d does not have all parts (load %d is %v)", graph.ErrLoadRejected, s.Shard, s.ID, s.Phase)
		}
	}
	if slices.ContainsFunc(first.Types, l.meta.Schema().EdgeTypeDropped) {
		return fmt.Errorf("%w: the edge type has been dropped", graph.ErrLoadRejected)
	}
	if err := l.step(ctx, first, &codec.LoadCommand{Op: codec.LoadOpCommit, ID: id}); err != nil || committed() {
		return err
	}
	return fmt.Errorf("%w: the load was aborted", graph.ErrLoadRejected)
}

// Abort records the decision to abort the load. The ingested rows are then deleted in the
// background. Abort fails with graph.ErrLoadRejected if the load is already committed. It does
// nothing if no shard knows the load.
func (l *Loader) Abort(ctx context.Context, id uint64) error {
	shards, err := l.Status(ctx)
	if err != nil || !slices.ContainsFunc(shards, func(s graph.LoadShard) bool { return s.ID == id }) {
		return err
	}
	first := &shards[0]
	if err := l.step(ctx, first, &codec.LoadCommand{Op: codec.LoadOpAbort, ID: id}); err != nil {
		return err
	}
	outcome := codec.LoadOpAbort
	if first.ID == id && first.Phase == graph.LoadCommitted {
		outcome, err = codec.LoadOpCommit, fmt.Errorf("%w: the load is already committed", graph.ErrLoadRejected)
	}
	if first.ID != id || !first.Active {
		// The first shard's leader finishes a load only while that shard is part of it, so finish
		// the load here. Another shard may have missed the end of the load if it was recovered from
		// quorum loss.
		err = errors.Join(err, l.finish(ctx, id, outcome))
	}
	return err
}

// run does the background work of the shards that this node leads.
func (l *Loader) run(ctx context.Context) {
	for wait.Sleep(ctx, loadPollInterval) == nil {
		for _, r := range l.replicas.All() {
			v := r.Views.Peek()
			if v == nil || !v.Load.InProgress() || v.Restoring || !r.Views.IsLeader() {
				continue
			}
			var err error
			switch phase := v.Load.Phase; {
			case phase == graph.LoadDraining:
				// The trim command tells the state machine which outbox records have been
				// delivered.
				_, _ = r.Propose(r.Outbox.Trim().Encode())
			case !v.Descriptor.Owns(0):
			case phase == graph.LoadCommitted:
				err = l.finish(ctx, v.Load.ID, codec.LoadOpCommit)
			case phase >= graph.LoadAborting:
				err = l.finish(ctx, v.Load.ID, codec.LoadOpAbort)
			}
			if err != nil && ctx.Err() == nil {
				l.log.Warn("failed to finish a bulk load; retrying", "error", err)
			}
		}
	}
}

// finish commits or aborts a load on all shards and then unblocks writes. It unblocks the shard
// that owns slot 0 last, because that shard's leader retries a failed finish only until then.
func (l *Loader) finish(ctx context.Context, id uint64, outcome codec.LoadOp) error {
	cmd := &codec.LoadCommand{Op: outcome, ID: id}
	shards, err := l.broadcast(ctx, cmd)
	if err != nil {
		return err
	}
	err = forEachShard(shards, func(s *graph.LoadShard) (err error) {
		// An abort takes several steps, so repeat it until it is complete. After a commit, this
		// loop runs only for a shard that lost parts in a recovery from quorum loss and cannot
		// commit.
		for err == nil && s.ID == id && s.Active && s.Phase < graph.LoadAborted {
			err = l.step(ctx, s, &codec.LoadCommand{Op: codec.LoadOpAbort, ID: id})
		}
		return err
	})
	if err != nil {
		return err
	}
	cmd.Op = codec.LoadOpRelease
	if err := forEachShard(shards[1:], func(s *graph.LoadShard) error { return l.step(ctx, s, cmd) }); err != nil {
		return err
	}
	return l.step(ctx, &shards[0], cmd)
}

// broadcast sends a command to all shards. It starts over if the responses reveal a split.
func (l *Loader) broadcast(ctx context.Context, cmd *codec.LoadCommand) ([]graph.LoadShard, error) {
	for {
		owners := l.meta.Owners()
		shards := make([]graph.LoadShard, len(owners))
		for i := range owners {
			shards[i].ShardDescriptor = owners[i]
		}
		err := forEachShard(shards, func(s *graph.LoadShard) error { return l.step(ctx, s, cmd) })
		if joined, ok := err.(interface{ Unwrap() []error }); ok {
			return nil, joined.Unwrap()[0] // The shards usually fail for the same reason.
		}
		if err != nil || slices.Equal(l.meta.Owners(), owners) {
			return shards, err
		}
	}
}

// step sends a command to a shard and records the resulting status in s.
func (l *Loader) step(ctx context.Context, s *graph.LoadShard, cmd *codec.LoadCommand) error {
	res, err := executeIdempotent(ctx, l.transport, s.Shard, cmd.Encode())
	if err != nil {
		return err
	}
	l.meta.ObserveOwners(res.Owners)
	if res.Rejected != "" {
		return fmt.Errorf("%w: %s", graph.ErrLoadRejected, res.Rejected)
	}
	return codec.DecodeLoadStatus(res.Detail, s)
}
