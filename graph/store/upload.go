package store

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv/wait"
)

const (
	uploadPollInterval = 100 * time.Millisecond
	uploadStepTimeout  = 30 * time.Second // for one step of one shard, including retries
	uploadConcurrency  = 16               // shards that execute a step at the same time
)

// An Uploader moves all shards through the phases of a restore or bulk load. See graph.UploadPhase.
// It keeps no state, so each call may go to a different node, and every call may be retried.
//
// A call that cannot succeed fails with graph.ErrRestore or graph.ErrLoadRejected.
type Uploader struct {
	meta      *graph.Metadata
	replicas  *replica.Set
	transport *replica.Transport
	log       *slog.Logger
}

// Status returns each shard's current or last upload of a kind, ordered by slot.
func (u *Uploader) Status(ctx context.Context, kind graph.UploadKind) ([]graph.UploadShard, error) {
	return u.broadcast(ctx, uploadCommand(codec.UploadOpStatus, graph.UploadID{Kind: kind}))
}

// BeginRestore prepares all shards to receive the rows of a backup. It replaces an earlier restore
// that is still staging. position is the highest position of any shard in the backup, and schema
// is the encoded result of graph.Schema.Restored.
func (u *Uploader) BeginRestore(
	ctx context.Context, position graph.Position, schema []byte,
) ([]graph.UploadShard, error) {
	// The random source keeps two restores from being mistaken for each other.
	return u.begin(ctx, graph.UploadRestore,
		codec.UploadCommand{Source: rand.Uint64(), Position: position, Schema: schema})
}

// BeginLoad prepares all shards to receive the lists of an edge type, for all of its destination
// types. If a load of the same type and source is in progress, BeginLoad resumes it.
func (u *Uploader) BeginLoad(ctx context.Context, def *graph.EdgeTypeDef, source uint64) ([]graph.UploadShard, error) {
	cmd := codec.UploadCommand{Source: source}
	for _, variant := range def.Variants() {
		cmd.Types = append(cmd.Types, variant.ID)
	}
	return u.begin(ctx, graph.UploadLoad, cmd)
}

func (u *Uploader) begin(
	ctx context.Context, kind graph.UploadKind, cmd codec.UploadCommand,
) ([]graph.UploadShard, error) {
	cmd.FeatureLevel = u.meta.FeatureLevel()

	// Check all shards before changing any. Otherwise a mistaken attempt to load an edge type that is
	// in use would interrupt the application.
	cmd.Op = codec.UploadOpCheck
	cmd.Kind = kind
	shards, err := u.broadcast(ctx, cmd)
	if err != nil {
		return nil, err
	}

	first := &shards[0]
	cmd.Op = codec.UploadOpBegin
	cmd.ID = first.ID
	if !first.Active || first.Source != cmd.Source || !slices.Equal(first.Types, cmd.Types) {
		for _, s := range shards {
			cmd.ID = max(cmd.ID, s.ID+1)
		}
	}

	// If two uploads begin at once with the same ID, the first shard accepts only one.
	if err := u.step(ctx, first, cmd); err != nil {
		return nil, err
	}

	shards, err = u.start(ctx, cmd)
	if err == nil {
		return shards, nil
	}

	// Only a bulk load that was interrupted can be resumed. If the abort fails, a load remains visible
	// in the status, and a restore is replaced by the next one.
	if kind == graph.UploadRestore || errors.Is(err, graph.ErrLoadRejected) {
		_ = u.Abort(context.WithoutCancel(ctx), cmd.UploadID)
	}
	return shards, err
}

// start begins an upload on all shards and waits until none has earlier updates to deliver. It then lets the shards
// accept parts.
func (u *Uploader) start(ctx context.Context, begin codec.UploadCommand) ([]graph.UploadShard, error) {
	for {
		shards, err := u.broadcast(ctx, begin)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(shards, func(s graph.UploadShard) bool { return s.Delivering }) {
			break
		}
		if err := wait.Sleep(ctx, uploadPollInterval); err != nil {
			return nil, err
		}
	}

	shards, err := u.broadcast(ctx, uploadCommand(codec.UploadOpStart, begin.UploadID))
	ending := func(s graph.UploadShard) bool { return s.ID != begin.ID || s.Phase > graph.UploadStaged }
	if err == nil && slices.ContainsFunc(shards, ending) {
		err = begin.Kind.Rejectf("an upload of the same input is being committed or aborted; try again later")
	}
	return shards, err
}

// Stage sends a shard its next part.
func (u *Uploader) Stage(ctx context.Context, id graph.UploadID, part graph.UploadPart) error {
	if part.Shard >= graph.MaxShards {
		return graph.Invalidf("shard", "a shard of the cluster", "unknown shard %d", part.Shard)
	}
	if n := len(part.Rows); n > graph.MaxUploadPartBytes {
		return graph.Invalidf("rows", fmt.Sprintf("at most %d bytes", graph.MaxUploadPartBytes), "got %d bytes", n)
	}
	s := &graph.UploadShard{ShardDescriptor: graph.ShardDescriptor{Shard: part.Shard}}
	return u.step(ctx, s, codec.UploadCommand{Op: codec.UploadOpStage, UploadID: id, Part: part})
}

// Commit returns nil once the decision to commit is recorded. The rows then become visible in the
// background. The commit is rejected unless every shard has all parts of the input with the given
// digest. After any other error, the cluster may still commit the upload.
func (u *Uploader) Commit(ctx context.Context, id graph.UploadID, digest uint64) error {
	shards, err := u.Status(ctx, id.Kind)
	if err != nil {
		return err
	}

	first := &shards[0]
	hasOtherInput := func(s *graph.UploadShard) bool { return s.ID == id.ID && s.Digest != digest }
	if first.LastCommitted == id.ID && !hasOtherInput(first) {
		return nil
	}

	for _, s := range shards {
		if !hasAllParts(&s, id) || hasOtherInput(&s) {
			return id.Kind.Rejectf("shard %d does not have all parts (upload %d is %v)", s.Shard, s.ID, s.Phase)
		}
	}
	if first.Phase == graph.UploadStaged && slices.ContainsFunc(first.Types, u.meta.Schema().EdgeTypeDropped) {
		return id.Kind.Rejectf("the edge type has been dropped")
	}

	if err := u.step(ctx, first, uploadCommand(codec.UploadOpPrepare, id)); err != nil {
		return err
	}
	if first.UploadID == id && first.Phase == graph.UploadPrepared {
		err = u.decide(ctx, first)
	}

	if err == nil && first.LastCommitted != id.ID {
		err = id.Kind.Rejectf("it was aborted or replaced by another")
	}
	return err
}

// hasAllParts reports whether a shard has staged or committed all parts of an upload.
func hasAllParts(s *graph.UploadShard, id graph.UploadID) bool {
	staged := s.ID == id.ID && s.Phase >= graph.UploadStaged && s.Phase <= graph.UploadPrepared
	return staged || s.LastCommitted == id.ID
}

// decide prepares all shards for the upload that the first shard has prepared. It then proposes the
// outcome to that shard. Another caller may have done so before, so only the updated status in first
// tells the decision.
func (u *Uploader) decide(ctx context.Context, first *graph.UploadShard) error {
	id := first.UploadID
	outcome := codec.UploadOpCommit
	shards, err := u.broadcast(ctx, uploadCommand(codec.UploadOpPrepare, id))
	if err != nil {
		return err
	}
	if slices.ContainsFunc(shards, func(s graph.UploadShard) bool { return !hasAllParts(&s, id) }) {
		outcome = codec.UploadOpAbort
	}
	return u.step(ctx, first, uploadCommand(outcome, id))
}

// Abort records the decision to abort an upload. The staged rows are then deleted in the background.
// The abort is rejected if the upload is already committed. It does nothing if no shard knows the
// upload.
func (u *Uploader) Abort(ctx context.Context, id graph.UploadID) error {
	shards, err := u.Status(ctx, id.Kind)
	if err != nil {
		return err
	}

	knows := func(s graph.UploadShard) bool { return s.ID == id.ID || s.LastCommitted == id.ID }
	if !slices.ContainsFunc(shards, knows) {
		return nil
	}

	first := &shards[0]
	if err := u.step(ctx, first, uploadCommand(codec.UploadOpAbort, id)); err != nil {
		return err
	}

	committed := first.LastCommitted == id.ID
	if committed {
		err = id.Kind.Rejectf("it is already committed")
	}
	if first.ID != id.ID || !first.Active {
		// The first shard's leader finishes only the upload that is active on that shard. Another shard
		// may still be staging a restore, or may have missed the end of an upload in a recovery.
		err = errors.Join(err, u.finish(ctx, id, committed))
	}
	return err
}

// run does the background work of the shards that this node leads.
func (u *Uploader) run(ctx context.Context) {
	for wait.Sleep(ctx, uploadPollInterval) == nil {
		for _, r := range u.replicas.All() {
			v := r.Views.Peek()
			if v == nil || !r.Views.IsLeader() {
				continue
			}

			err := errors.Join(u.resume(ctx, r, v.Descriptor, v.Restore), u.resume(ctx, r, v.Descriptor, v.Load))
			if err != nil && ctx.Err() == nil {
				u.log.Warn("failed to finish a restore or bulk load; retrying", "error", err)
			}
		}
	}
}

// resume performs the next step of an upload that does not need the client.
func (u *Uploader) resume(ctx context.Context, r *replica.Replica, own *graph.ShardDescriptor, up *graph.Upload) error {
	switch {
	case !up.InProgress():
	case up.Phase == graph.UploadWaiting:
		// The trim command tells the state machine which outbox records have been delivered.
		_, _ = r.Propose(r.Outbox.Trim().Encode())
	case !own.Owns(0):
	case up.Phase == graph.UploadPrepared:
		return u.decide(ctx, &graph.UploadShard{ShardDescriptor: *own, Upload: *up})
	case up.Phase > graph.UploadPrepared:
		return u.finish(ctx, up.UploadID, up.LastCommitted == up.ID)
	}
	return nil
}

// finish applies the first shard's decision to all shards and then releases them. It releases the
// first shard last, because that shard's leader retries a failed finish only until then.
func (u *Uploader) finish(ctx context.Context, id graph.UploadID, committed bool) error {
	abort := uploadCommand(codec.UploadOpAbort, id)
	outcome := abort
	if committed {
		outcome = uploadCommand(codec.UploadOpCommit, id)
	}

	shards, err := u.broadcast(ctx, outcome)
	if err != nil {
		return err
	}

	err = forEachShard(shards, func(s *graph.UploadShard) error {
		// A shard disagrees only if log entries were lost. It then aborts its part of a bulk load, which
		// a consistency check can repair. Nothing can repair a partial restore.
		if id.Kind == graph.UploadRestore && committed != (s.LastCommitted == id.ID) {
			return fmt.Errorf("shard %d cannot follow the outcome of the restore after a recovery from quorum loss; "+
				"empty the data directories and run `liana restore` again", s.Shard)
		}

		for s.ID == id.ID && s.Active && s.Phase < graph.UploadAborted {
			if err := u.step(ctx, s, abort); err != nil {
				return err
			}
			if s.Phase != graph.UploadAborting {
				continue
			}

			// The shard's jobWorker is deleting the rows.
			if err := wait.Sleep(ctx, uploadPollInterval); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}

	release := func(s *graph.UploadShard) error { return u.step(ctx, s, uploadCommand(codec.UploadOpRelease, id)) }
	if err := forEachShard(shards[1:], release); err != nil {
		return err
	}
	return release(&shards[0])
}

func uploadCommand(op codec.UploadOp, id graph.UploadID) codec.UploadCommand {
	return codec.UploadCommand{Op: op, UploadID: id}
}

// broadcast sends a command to all shards. It starts over if the responses reveal a split.
func (u *Uploader) broadcast(ctx context.Context, cmd codec.UploadCommand) ([]graph.UploadShard, error) {
	for {
		owners := u.meta.Owners()
		shards := make([]graph.UploadShard, len(owners))
		for i := range owners {
			shards[i].ShardDescriptor = owners[i]
		}

		err := forEachShard(shards, func(s *graph.UploadShard) error { return u.step(ctx, s, cmd) })
		if err != nil {
			return shards, err
		}
		if slices.Equal(u.meta.Owners(), owners) {
			return shards, nil
		}
	}
}

// step sends a command to a shard until it gets a response, and records the shard's status in s.
func (u *Uploader) step(ctx context.Context, s *graph.UploadShard, cmd codec.UploadCommand) error {
	ctx, cancel := context.WithTimeout(ctx, uploadStepTimeout)
	defer cancel()

	encoded := cmd.Encode()
	res, err := u.transport.Execute(ctx, s.Shard, encoded)
	for cause := err; err != nil; res, err = u.transport.Execute(ctx, s.Shard, encoded) {
		// If the deadline interrupts a retry, the error of the previous attempt explains the failure.
		if ctx.Err() == nil {
			cause = err
		}
		if wait.Sleep(ctx, uploadPollInterval) != nil {
			return fmt.Errorf("shard %d: %w", s.Shard, cause)
		}
	}

	u.meta.ObserveOwners(res.Owners)
	if res.Rejected != "" {
		return cmd.Kind.Rejectf("%s (shard %d)", res.Rejected, s.Shard)
	}

	status, err := codec.Decode[graph.UploadShard](res.Detail)
	status.ShardDescriptor = s.ShardDescriptor
	*s = status
	return err
}

// forEachShard calls fn concurrently for all shards. It returns only the first error, because the
// shards usually fail for the same reason.
func forEachShard(shards []graph.UploadShard, fn func(*graph.UploadShard) error) error {
	var calls errgroup.Group
	calls.SetLimit(uploadConcurrency)
	for i := range shards {
		calls.Go(func() error { return fn(&shards[i]) })
	}
	return calls.Wait()
}
