package sink

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/snapshot"
	"github.com/lianadb/liana/server/health"
)

// These errors explain why a shard is in the state health.SinkPartial.
var (
	errGap = errors.New("a GAP was published instead of a snapshot, so no consumer has an exact copy; " +
		"to publish a snapshot, run `liana sink resume --all`")
	errCatchingUp = errors.New("the consumers' copy may be wrong until the next snapshot, " +
		"which starts when the shard needs no repair")
	errRemoved = errors.New("the oldest events were removed, so a consumer that has not read them has no exact copy; " +
		"to publish a snapshot, run `liana sink resume --all`")
)

// check finds out whether the current generation still describes the shard's data. If a new
// generation must replace it, check returns how to start that one. Otherwise it returns "", and
// records whether the destination still has all events that a new consumer needs.
func (a *attempt) check(ctx context.Context) (Start, error) {
	switch schema, err := a.schema(); {
	case err != nil:
		return "", err
	case a.at.Start == StartCatchUp:
		a.reportMissing(false)
		if a.cfg.Source.NeedsRepair(a.shard) {
			return "", nil
		}
		return StartSnapshot, nil
	case schema.CheckVersion(a.at.Schema) != nil:
		return a.cfg.Start, nil
	case time.Since(a.checkedAt) < changeWait:
		return "", nil
	}
	a.checkedAt = time.Now()

	if a.origin != nil && a.at.Since < a.origin.Base {
		// The generation began in the parent's events, which are only known to exist while the parent
		// continues it. A parent that publishes a GAP reports the missing data itself.
		switch parent, err := a.writer.Checkpoint(ctx, a.origin.Parent); {
		case err != nil:
			return "", err
		case parent != nil && parent.ClusterID == a.cfg.ClusterID && parent.Generation != a.generation &&
			parent.Start == StartSnapshot:
			return StartSnapshot, nil
		}
	}

	trimmed, err := a.writer.Trimmed(ctx, a.generation)
	if err == nil {
		a.reportMissing(trimmed)
	}
	return "", err
}

func (a *attempt) reportMissing(trimmed bool) {
	switch {
	case a.at.Start == StartNow:
		a.progress.setMissing(errGap)
	case a.at.Start == StartCatchUp:
		a.progress.setMissing(errCatchingUp)
	case trimmed:
		a.progress.setMissing(errRemoved)
	default:
		a.progress.setMissing(nil)
	}
}

// startGeneration performs the steps that the package comment describes.
func (a *attempt) startGeneration(ctx context.Context, start Start) error {
	head, err := a.head(ctx)
	if err != nil {
		return err
	}
	if start == StartOldest && !hasWholeHistory(head) { // The shard was split or trimmed in the meantime.
		start = a.cfg.Start
	}

	// The changes after a pending checkpoint have no generation that could publish them before a snapshot.
	hasBacklog := a.at.Pending && a.at.Continuous
	if hasBacklog && start == StartSnapshot {
		start = StartCatchUp
	}

	id := snapshot.ID{Backup: rand.Uint64(), Shard: a.shard}
	from := snapshot.Info{Owners: head.Owners}
	switch {
	case hasBacklog:
		from.Position = min(max(a.at.Position, head.Trimmed), head.Through)
	case start == StartNow:
		from.Position = head.Through
	case start == StartSnapshot:
		if from, err = a.cfg.Snapshots.PinShard(ctx, id); err != nil {
			return err
		}
		defer func() { _ = a.cfg.Snapshots.KeepSnapshots(ctx, id.Backup, false) }() // Releasing cannot fail.
	}

	for !a.at.Pending && a.at.Position < from.Position {
		err := errors.Join(a.publishChanges(ctx, from.Position), a.cfg.Snapshots.KeepSnapshots(ctx, id.Backup, true))
		if err != nil {
			return err
		}
	}

	slots := graph.Owners(from.Owners).OfShard(a.shard)
	if err := a.claimGeneration(ctx, start, from.Position, slots); err != nil {
		return err
	}

	switch start {
	case StartNow, StartCatchUp:
		return a.finishStart(ctx, a.control(Gap, from.Position, slots), from.Position)
	case StartOldest:
		return a.finishStart(ctx, a.control(Reset, 0, slots), 0)
	}
	return a.publishSnapshot(ctx, id, &from)
}

// claimGeneration stores a pending checkpoint for a new generation of the given slots, and confirms
// that no other worker can publish these slots without noticing it.
func (a *attempt) claimGeneration(
	ctx context.Context, start Start, position graph.Position, slots *graph.ShardDescriptor,
) error {
	if slots == nil {
		return fmt.Errorf("the shard owns no slots yet: %w", graph.ErrNotFresh)
	}

	schema, err := a.schema()
	if err != nil {
		return err
	}
	if err := a.checkRelatives(ctx); err != nil {
		return err
	}

	last, err := a.writer.LastGeneration(ctx)
	if err != nil {
		return err
	}
	a.generation = max(last+1, a.seen+1, Generation(a.cfg.Source.NowMicros()))
	a.position = 0
	a.index = 0
	a.snapshotBatches = 0

	pending := Checkpoint{
		ClusterID:  a.cfg.ClusterID,
		Generation: a.generation,
		Start:      start,
		Pending:    true,
		Continuous: a.at.Continuous || !a.at.Pending,
		Position:   position,
		Schema:     schema.Version,
	}
	if err := a.publish(ctx, nil, pending); err != nil {
		return err
	}

	head, err := a.head(ctx)
	if err != nil {
		return err
	}
	a.at.Timeline = position.Timeline(head.History)

	if start == StartSnapshot {
		a.progress.setState(health.SinkSnapshot, nil)
	} else {
		a.progress.setState(health.SinkStarting, nil)
	}
	a.request.reply(true, nil)

	if now := head.Owners.OfShard(a.shard); now == nil || *now != *slots {
		return ErrConflict // The new shard of a split may already have started a generation with a lower number.
	}
	return nil
}

// checkRelatives fails if the shard's parent or shard 0 has a checkpoint from a later epoch. The recovered cluster
// may not have this shard, so Publish would detect no conflict. Consumers would then drop that cluster's events
// in favor of a new generation.
func (a *attempt) checkRelatives(ctx context.Context) error {
	relatives := []uint32{0}
	if a.origin != nil {
		relatives = append(relatives, a.origin.Parent)
	}

	for _, shard := range relatives {
		if shard == a.shard {
			continue
		}
		// Another shard's invalid checkpoint must not prevent a resume.
		if _, err := a.checkpoints().Checkpoint(ctx, shard); errors.Is(err, errSuperseded) {
			return err
		}
	}
	return nil
}

// finishStart publishes the last events that start a generation at the given position.
func (a *attempt) finishStart(ctx context.Context, events []Event, position graph.Position) error {
	next := a.at
	next.Pending = false
	next.Since = position
	next.Position = position
	if err := a.publish(ctx, events, next); err != nil {
		return err
	}
	a.reportMissing(false)
	a.progress.started(position)
	return nil
}
