package sink

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/watch"
	"github.com/lianadb/liana/server/health"
)

const (
	// maxBatch limits the events per call to Publish, and therefore the memory that a Writer needs.
	maxBatch = 1000
	// changeWait is the time between checks of the destination while a shard is idle.
	changeWait = time.Second
	// batchInterval is the minimum time between batches of a shard that has caught up. Without it,
	// every Raft log entry would cost a round trip to the destination.
	batchInterval = 10 * time.Millisecond
)

// An attempt opens a Writer and publishes a shard's events until an error occurs. The worker then
// starts a new attempt, which continues from the stored checkpoint.
type attempt struct {
	*worker
	request *resumeRequest // may be nil

	writer Writer
	at     Checkpoint
	sequencer
	snapshotBatches uint64
}

// run always returns an error.
func (a *attempt) run(ctx context.Context) (err error) {
	if a.writer, err = a.cfg.Destination.Open(ctx, a.shard); err != nil {
		return err
	}
	defer a.writer.Close()
	if err := a.loadCheckpoint(ctx); err != nil {
		return err
	}
	if a.at.Pending {
		err = a.startGeneration(ctx)
	} else {
		// A new shard must store the checkpoint that it inherited before it publishes anything.
		a.generation = a.at.Generation
		err = a.publish(ctx, nil, a.at)
	}
	for err == nil {
		err = a.publishChanges(ctx)
	}
	return err
}

// loadCheckpoint sets a.at from the stored checkpoints and the resume request, if there is one.
func (a *attempt) loadCheckpoint(ctx context.Context) error {
	for {
		err := a.planFromHead(ctx)
		stopped, waiting := errors.Is(err, errTrimmed) || errors.Is(err, errRestored), errors.Is(err, errWaiting)
		if err != nil && !stopped && !waiting {
			return err
		}
		if r := a.request; r != nil && (stopped || r.force) {
			a.at.Start, a.at.Pending = r.start, true
			return nil
		}
		a.request.reply(false, nil)
		a.request = nil
		if !waiting {
			return err
		}
		a.progress.setState(health.SinkWaiting, err)
		if !sleep(ctx, pollInterval) {
			return ctx.Err()
		}
	}
}

// planFromHead sets a.timeline from the change log, and a.at to the result of plan.
func (a *attempt) planFromHead(ctx context.Context) error {
	head, err := a.head(ctx)
	if err != nil {
		return err
	}
	a.timeline = head.Timeline
	a.at, err = plan(ctx, a.writer, a.shard, &head, a.cfg.Start)
	if a.at.Timeline != head.Timeline || a.at.Position <= head.Through {
		return err
	}
	// A former leader may have published newer changes since head was read. Only a head that is read
	// after the checkpoint can show that the change log has lost them.
	if head, err = a.head(ctx); err != nil {
		return err
	}
	return checkContinues(a.at, &head)
}

// startGeneration performs the steps that the package comment describes.
func (a *attempt) startGeneration(ctx context.Context) error {
	a.generation = max(a.at.Generation+1, uint64(time.Now().UnixMicro()))
	pending := Checkpoint{Timeline: a.timeline, Generation: a.generation, Start: a.at.Start, Pending: true}
	if err := a.publish(ctx, nil, pending); err != nil {
		return err
	}
	head, err := a.head(ctx)
	if err != nil {
		return err
	}
	if head.Timeline != a.timeline {
		return errRestored
	}
	if pending.Start == StartSnapshot {
		a.progress.setState(health.SinkSnapshot, nil)
	} else {
		a.progress.setState(health.SinkStarting, nil)
	}
	a.request.reply(true, nil)
	slots := graph.Owners(head.Owners).OfShard(a.shard)
	switch {
	case slots == nil:
		return fmt.Errorf("the shard owns no slots yet: %w", graph.ErrNotFresh)
	case pending.Start == StartNow:
		return a.finishStart(ctx, a.control(Gap, head.Through, slots), head.Through)
	case pending.Start == StartOldest && hasWholeHistory(a.shard, &head):
		return a.finishStart(ctx, a.control(Reset, 0, slots), 0)
	case pending.Start == StartOldest: // The shard was split or trimmed in the meantime.
		a.at.Start = a.cfg.Start
		return a.startGeneration(ctx)
	}
	return a.publishSnapshot(ctx)
}

// finishStart publishes the last events that start a generation at the given position.
func (a *attempt) finishStart(ctx context.Context, events []Event, position uint64) error {
	next := a.at
	next.Pending, next.Since, next.Position = false, position, position
	if err := a.publish(ctx, events, next); err != nil {
		return err
	}
	a.progress.started(position)
	return nil
}

// publishChanges waits for the next part of the change log and publishes it.
func (a *attempt) publishChanges(ctx context.Context) error {
	readAt := time.Now()
	rows, err := a.cfg.Source.ChangeRows(ctx, graph.ChangesRequest{Shard: a.shard, After: a.at.Position, Wait: changeWait})
	switch {
	case err != nil:
		return err
	case rows.Timeline != a.timeline:
		return errRestored
	case rows.Floor > a.at.Position:
		return errTrimmed
	case rows.Through == a.at.Position:
		readAt = time.Now()
	}
	schema := a.cfg.Source.Schema()
	changes, err := watch.ForwardChanges(&rows, schema, a.at.Position)
	if err != nil {
		return err
	}
	for more := true; more; more = len(changes) > 0 {
		// A checkpoint cannot point between two changes with the same position.
		n := min(len(changes), maxBatch)
		for n < len(changes) && changes[n].Position == changes[n-1].Position {
			n++
		}
		next := a.at
		if next.Position = rows.Through; n < len(changes) {
			next.Position = changes[n-1].Position
		}
		events, err := a.events(ctx, schema, changes[:n])
		if err != nil {
			return err
		}
		if err := a.publish(ctx, events, next); err != nil {
			return err
		}
		changes = changes[n:]
	}
	if rows.More() {
		a.progress.published(a.at.Position, time.Time{})
	} else {
		a.progress.published(a.at.Position, readAt)
		sleep(ctx, batchInterval)
	}
	return ctx.Err()
}

// events converts changes to the next events of the generation.
func (a *attempt) events(ctx context.Context, schema *graph.Schema, changes []graph.Change) ([]Event, error) {
	if err := a.cfg.Source.AnnotateChanges(ctx, a.timeline, changes); err != nil {
		return nil, err
	}
	latest := a.cfg.Source.Schema() // Types dropped in the meantime are skipped, because their string IDs are missing.
	events := make([]Event, 0, len(changes))
	for i := range changes {
		c := &changes[i]
		e := a.next(kindOf(c.Kind), c.Position, c.Slot())
		if latest.ChangeDropped(c) {
			continue
		}
		if err := e.describe(schema, c); err != nil {
			return nil, err
		}
		events = append(events, e)
	}
	return events, nil
}

func (a *attempt) publish(ctx context.Context, events []Event, next Checkpoint) error {
	if err := a.writer.Publish(ctx, events, next); err != nil {
		return err
	}
	a.at = next
	a.written.Add(float64(len(events)))
	return nil
}
