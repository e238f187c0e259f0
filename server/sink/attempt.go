package sink

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/graph/watch"
	"github.com/lianadb/liana/kv/wait"
	"github.com/lianadb/liana/server/health"
)

const (
	// maxBatch limits the events per call to Publish, and therefore the memory that a Writer needs.
	maxBatch = 1000
	// changeWait is the time between checks of the destination.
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
	origin *graph.SplitOrigin // nil unless a split created the shard
	marked bool               // whether the attempt has called Writer.MarkStarted
	sequencer
	snapshotBatches uint64
	checkedAt       time.Time // when check last read the destination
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
		err = a.startGeneration(ctx, a.at.Start)
	} else {
		// A new shard must store the checkpoint that it inherited before it publishes anything.
		a.generation = a.at.Generation
		err = a.publish(ctx, nil, a.at)
	}

	for err == nil {
		var start Start
		if start, err = a.check(ctx); start != "" {
			err = a.startGeneration(ctx, start)
		} else if err == nil {
			err = a.publishChanges(ctx, math.MaxUint64)
		}
	}
	return err
}

// loadCheckpoint sets a.at from the stored checkpoints and the resume request, if there is one.
func (a *attempt) loadCheckpoint(ctx context.Context) error {
	for {
		err := a.planFromHead(ctx)
		stopped := errors.Is(err, errTrimmed) || errors.Is(err, errWrongCluster) || errors.Is(err, errDiverged)
		waiting := errors.Is(err, errWaiting)
		if err != nil && !stopped && !waiting {
			return err
		}

		if r := a.request; r != nil && (stopped || r.force) {
			a.at = Checkpoint{Start: r.start, Pending: true}
			return nil
		}

		a.request.reply(false, nil)
		a.request = nil
		if !waiting {
			return err
		}

		a.progress.setState(health.SinkWaiting, err)
		if wait.Sleep(ctx, pollInterval) != nil {
			return ctx.Err()
		}
	}
}

// planFromHead sets a.origin from the change log, and a.at to the result of plan.
func (a *attempt) planFromHead(ctx context.Context) error {
	// A former leader may still be publishing. Only a head that is read after the checkpoint can show that the change
	// log has lost changes.
	own, err := a.checkpoints().Checkpoint(ctx, a.shard)
	if err != nil {
		return err
	}
	var published graph.Position
	if own != nil {
		published = own.Position
	}
	head, err := changelog.ReadHead(ctx, a.readLog, a.shard, published)
	if err != nil {
		return err
	}

	a.origin = head.Origin
	a.at, err = plan(ctx, a.checkpoints(), a.cfg, own, head, a.seen)
	if a.at.ClusterID == a.cfg.ClusterID && (a.cfg.Epoch.After(a.at.Epoch) || a.at.cursor().PrecedesRecovery(head)) {
		a.at, err = planRecovered(ctx, a.checkpoints(), a.at, head, a.cfg.Start)
	}
	return err
}

func (a *attempt) checkpoints() epochReader {
	return epochReader{a.writer, Checkpoint{ClusterID: a.cfg.ClusterID, Epoch: a.cfg.Epoch}}
}

// schema returns the node's schema. It fails if that is older than the generation, because events
// must not go back to names that were replaced before the generation started.
func (a *attempt) schema() (*graph.Schema, error) {
	s := a.cfg.Source.Schema()
	outdated := s != nil && !a.at.Pending && s.Version < a.at.Schema
	if s == nil || outdated {
		return nil, fmt.Errorf("this node has not received the current schema yet: %w", graph.ErrNotFresh)
	}
	return s, nil
}

// publishChanges waits for the next part of the change log and publishes it, but not beyond the
// position last.
func (a *attempt) publishChanges(ctx context.Context, last graph.Position) error {
	readAt := time.Now()
	b, err := a.read(ctx, a.at.Position)
	if err != nil {
		return err
	}

	cursor := a.at.cursor()
	from, to, err := cursor.Advance(b, min(last, b.Through))
	if err != nil {
		return explain(err)
	}
	if b.Through == a.at.Position {
		readAt = time.Now()
	}

	schema, err := a.schema()
	if err != nil {
		return err
	}
	changes := slices.DeleteFunc(b.Changes[from:to], func(c graph.Change) bool {
		return c.Kind != graph.SlotsMoved && !new(watch.Filter).Matches(schema, &c)
	})

	for more := true; more; more = len(changes) > 0 {
		part, end := changelog.Cut(changes, maxBatch, cursor.After)
		events, err := a.events(ctx, schema, part)
		if err != nil {
			return err
		}

		next := a.at
		if end > next.Position {
			next.Position = end
			next.Timeline = end.Timeline(b.History)
		}
		changes = changes[len(part):]
		if err := a.publish(ctx, events, next); err != nil {
			return err
		}
	}

	if b.More() || b.Through > last {
		a.progress.published(a.at.Position, time.Time{})
	} else {
		a.progress.published(a.at.Position, readAt)
		_ = wait.Sleep(ctx, batchInterval)
	}
	return ctx.Err()
}

// events converts changes to the next events of the generation.
func (a *attempt) events(ctx context.Context, schema *graph.Schema, changes []graph.Change) ([]Event, error) {
	if err := a.cfg.Source.AnnotateChanges(ctx, changes); err != nil {
		return nil, err
	}
	latest := a.cfg.Source.Schema() // Types dropped in the meantime are skipped, because their string IDs are missing.
	events := make([]Event, 0, len(changes))
	for i := range changes {
		c := &changes[i]
		e := a.next(kindOf(c.Kind), c.Position, c.Slot)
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
	next.Epoch = a.cfg.Epoch
	if err := a.writer.Publish(ctx, events, next); err != nil {
		return err
	}
	a.at = next
	a.seen = next.Generation
	a.saved.Store(uint64(a.writer.Saved()))
	a.written.Add(float64(len(events)))
	if a.origin != nil && !a.marked { // The first call has no events, so the mark precedes all of them.
		a.marked = true
		return a.writer.MarkStarted(ctx, a.origin.Parent, a.cfg.ClusterID)
	}
	return nil
}
