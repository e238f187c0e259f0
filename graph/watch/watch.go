package watch

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
)

// Start selects where a watch without a resume token starts.
type Start uint8

// Start positions.
const (
	StartNow    Start = iota // after all writes that were acknowledged before the call
	StartOldest              // at the oldest retained changes
)

// Query configures a watch.
type Query struct {
	Token     string // resumes after the Batch that carried this token
	Start     Start
	Filter    Filter
	Heartbeat time.Duration // 100 ms to 1 min, or 0 for DefaultHeartbeat
	// UntilCaughtUp ends the watch once it has emitted every change that was acknowledged before the
	// call to Watch.
	UntilCaughtUp bool
	// Convert, if non-nil, converts each change for Batch.Converted. The results are shared, so all
	// watches of a Hub must use the same function and must not modify its results.
	Convert func(*graph.Change) (any, error)
}

// Timeline returns the ID of the data history that the resume token belongs to, or false if the
// query has no valid token. That ID changes when a backup is restored.
func (q *Query) Timeline() (uint64, bool) {
	t, err := parseResumeToken(q.Token)
	if err != nil || t == nil {
		return 0, false
	}
	return t.Timeline, true
}

// DefaultHeartbeat is the default interval between batches of an idle watch.
const DefaultHeartbeat = 5 * time.Second

// Batch holds changes and the token that resumes after them. A batch without changes is a
// heartbeat.
type Batch struct {
	Changes   []graph.Change
	Converted []any // replaces Changes if Query.Convert is set
	Token     string
}

func (w *Batch) size() int { return len(w.Changes) + len(w.Converted) }

// Watch calls emit sequentially with committed changes of forward edges and counters. The first
// batch holds only the starting token. Changes of one slot arrive in position order. Watch
// continues across leader changes, replica moves and splits until ctx ends, emit fails or
// Query.UntilCaughtUp is satisfied. It returns graph.ErrTrimmed if the next changes are no longer
// retained, and graph.ErrOldTimeline after a restore.
func (h *Hub) Watch(ctx context.Context, q Query, emit func(Batch) error) error {
	if q.Heartbeat == 0 {
		q.Heartbeat = DefaultHeartbeat
	}
	if q.Heartbeat < 100*time.Millisecond || q.Heartbeat > time.Minute {
		return graph.Invalidf("heartbeat", "100 ms to 1 min", "got %v", q.Heartbeat)
	}
	ranges, err := h.startPositions(ctx, &q)
	if err != nil {
		return err
	}
	timeline, ok := q.Timeline()
	if !ok {
		timeline = h.meta.Timeline()
	}
	w := &watch{hub: h, query: &q, emit: emit, timeline: timeline, updates: make(chan rangeUpdate), failed: make(chan error, 1)}
	if q.UntilCaughtUp {
		if w.end, err = h.startPositions(ctx, &Query{Start: StartNow}); err != nil {
			return err
		}
		if timeline != h.meta.Timeline() {
			return errRestored
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer w.readers.Wait()
	defer cancel()
	for _, p := range ranges {
		w.startReader(ctx, p)
	}
	return w.run(ctx)
}

// watch is the state of one Watch call.
type watch struct {
	hub   *Hub
	query *Query
	emit  func(Batch) error
	// timeline is the timeline in which the watch started. Its positions are valid in no other.
	timeline uint64
	// end holds the positions at which the watch ends, sorted by slot. It is nil for an endless watch.
	end []rangePosition

	ranges  []*rangePosition // sorted by slot; only run's goroutine uses them
	updates chan rangeUpdate
	failed  chan error
	readers sync.WaitGroup
}

// rangeUpdate carries changes and progress from a rangeReader to its watch.
type rangeUpdate struct {
	Batch
	target *rangePosition
	ranges []rangePosition // the new value of target, followed by any ranges split off it
}

// startReader adds a range to the watch and starts a goroutine that reads it.
func (w *watch) startReader(ctx context.Context, at rangePosition) {
	p := &at
	w.ranges = append(w.ranges, p)
	slices.SortFunc(w.ranges, func(a, b *rangePosition) int { return int(a.First) - int(b.First) })
	s := rangeReader{hub: w.hub, query: w.query, timeline: w.timeline, updates: w.updates, target: p, at: at}
	w.readers.Go(func() {
		if err := s.run(ctx); err != nil && ctx.Err() == nil {
			select {
			case w.failed <- err:
			default:
			}
		}
	})
}

// Sending a batch has a high fixed cost, so a busy watch coalesces changes for up to emitInterval,
// or until it has maxCoalescedChanges of them.
const (
	emitInterval        = 20 * time.Millisecond
	maxCoalescedChanges = 1000
)

func (w *watch) run(ctx context.Context) error {
	if err := w.emit(Batch{Token: w.token()}); err != nil {
		return err
	}
	heartbeat := time.NewTimer(w.query.Heartbeat)
	defer heartbeat.Stop()
	lastEmit := time.Now()
	for !w.reachedEnd() {
		var next Batch
		select {
		case <-ctx.Done():
			return ctx.Err()
		case err := <-w.failed:
			return err
		case p := <-w.updates:
			w.advance(ctx, p)
			if next = p.Batch; next.size() == 0 && !w.reachedEnd() {
				continue
			}
			w.coalesce(ctx, &next, time.Until(lastEmit.Add(emitInterval)))
		case <-heartbeat.C:
		}
		next.Token = w.token()
		if err := w.emit(next); err != nil {
			return err
		}
		lastEmit = time.Now()
		heartbeat.Reset(w.query.Heartbeat)
	}
	return nil
}

// reachedEnd reports whether every slot has been read up to its end position. Splits can divide the
// two sets of ranges differently, but the positions of a slot are comparable across splits.
func (w *watch) reachedEnd() bool {
	ranges, end := w.ranges, w.end
	for len(ranges) > 0 && len(end) > 0 {
		r, e := ranges[0], end[0]
		if r.Pos < e.Pos {
			return false
		}
		if r.Last <= e.Last {
			ranges = ranges[1:]
		}
		if e.Last <= r.Last {
			end = end[1:]
		}
	}
	return w.end != nil
}

// coalesce extends the batch with the changes that arrive within duration d.
func (w *watch) coalesce(ctx context.Context, to *Batch, d time.Duration) {
	if d <= 0 {
		return
	}
	end := time.NewTimer(d)
	defer end.Stop()
	for to.size() < maxCoalescedChanges {
		select {
		case p := <-w.updates:
			w.advance(ctx, p)
			to.Changes, to.Converted = append(to.Changes, p.Changes...), append(to.Converted, p.Converted...)
		case <-end.C:
			return
		case <-ctx.Done():
			return
		}
	}
}

// advance records a reader's progress and starts readers for slot ranges that were split off. Starting
// the readers here ensures that their changes are emitted after the changes in this update.
func (w *watch) advance(ctx context.Context, p rangeUpdate) {
	*p.target = p.ranges[0]
	for _, part := range p.ranges[1:] {
		w.startReader(ctx, part)
	}
}

func (w *watch) token() string {
	t := resumeToken{Timeline: w.timeline}
	for _, p := range w.ranges {
		t.Ranges = append(t.Ranges, *p)
	}
	return t.Encode()
}
