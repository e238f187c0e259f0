package watch

import (
	"cmp"
	"context"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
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
	Cluster   graph.ClusterTag // of this node; resume tokens carry it
	Token     string           // resumes after the Batch that carried this token
	Start     Start
	Filter    Filter
	Heartbeat time.Duration // 100 ms to 1 min, or 0 for DefaultHeartbeat
	// UntilCaughtUp ends the watch once it has emitted every change that was acknowledged before the
	// call to Watch.
	UntilCaughtUp bool
	// CompleteAfter, if not 0, makes StartOldest fail with graph.ErrTrimmed if a change that was committed
	// after this time may be missing. The unit is Unix microseconds.
	CompleteAfter int64
	// Rows, if non-nil, replaces the change logs. The watch emits one batch without a token, and ends. It
	// requires Convert.
	Rows *graph.ChangeRows
	// Convert, if non-nil, converts each change for Batch.Converted. The results are shared, so all
	// watches of a Hub must use the same function and must not modify its results.
	Convert func(*graph.Change) (any, error)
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

func (b *Batch) size() int { return len(b.Changes) + len(b.Converted) }

// Watch calls emit sequentially with committed changes of forward edges and counters. The first
// batch holds only the starting token. Changes of one slot arrive in position order. Watch
// continues across leader changes, replica moves and splits until ctx ends, emit fails or
// Query.UntilCaughtUp is satisfied. It returns graph.ErrTrimmed if the next changes are no longer
// retained, and graph.ErrWrongCluster if the token is from another cluster or history.
func (h *Hub) Watch(ctx context.Context, q Query, emit func(Batch) error) error {
	if q.Rows != nil {
		return h.decode(ctx, &q, emit)
	}

	q.Heartbeat = cmp.Or(q.Heartbeat, DefaultHeartbeat)
	if q.Heartbeat < 100*time.Millisecond || q.Heartbeat > time.Minute {
		return graph.Invalidf("heartbeat", "100 ms to 1 min", "got %v", q.Heartbeat)
	}

	cursors, err := h.startCursors(ctx, &q)
	if err != nil {
		return err
	}

	w := &watch{
		hub:     h,
		query:   &q,
		emit:    emit,
		cursors: cursors,
		updates: make(chan rangeUpdate),
		failed:  make(chan error, 1),
	}
	if q.UntilCaughtUp {
		if w.end, err = h.startCursors(ctx, &Query{Start: StartNow}); err != nil {
			return err
		}

		// A token that is ahead of the shards would end the watch before its readers have checked it.
		for _, at := range cursors {
			if err := h.verify(ctx, at); err != nil {
				return err
			}
		}
	}

	ctx, cancel := context.WithCancel(ctx)
	defer w.readers.Wait()
	defer cancel()
	w.startReaders(ctx, cursors)
	return w.run(ctx)
}

// decode emits the changes in q.Rows that match the filter.
func (h *Hub) decode(ctx context.Context, q *Query, emit func(Batch) error) error {
	source := func(context.Context, graph.ChangesRequest) (graph.ChangeRows, error) { return *q.Rows, nil }
	b, err := changelog.Read(ctx, source, graph.ChangesRequest{}, changelog.OutgoingLists)
	if err != nil {
		return graph.Invalidf("rows", "unmodified rows of the change archive", "%v", err)
	}

	if err := h.ids.AnnotateChanges(ctx, b.Changes); err != nil {
		return err
	}

	var out Batch
	for i := range b.Changes {
		if c := &b.Changes[i]; q.Filter.Matches(h.meta.Schema(), c) {
			converted, err := q.Convert(c)
			if err != nil {
				return err
			}
			out.Converted = append(out.Converted, converted)
		}
	}

	return emit(out)
}

// watch is the state of one Watch call.
type watch struct {
	hub   *Hub
	query *Query
	emit  func(Batch) error
	end   resumeToken // where the watch ends, or nil for an endless watch

	cursors resumeToken // only run's goroutine uses them
	updates chan rangeUpdate
	failed  chan error
	readers sync.WaitGroup
}

// rangeUpdate carries changes and progress from readRange to its watch.
type rangeUpdate struct {
	Batch
	cursors []changelog.Cursor // the reader's cursor, followed by any that were split off it
}

// startReaders starts a goroutine for each cursor.
func (w *watch) startReaders(ctx context.Context, cursors []changelog.Cursor) {
	for _, at := range cursors {
		w.readers.Go(func() {
			err := w.readRange(ctx, at)
			if ctx.Err() == nil {
				select {
				case w.failed <- err:
				default:
				}
			}
		})
	}
}

// Sending a batch has a high fixed cost, so a busy watch coalesces changes for up to emitInterval,
// or until it has maxCoalescedChanges of them.
const (
	emitInterval        = 20 * time.Millisecond
	maxCoalescedChanges = 1000
)

func (w *watch) run(ctx context.Context) error {
	if err := w.emit(Batch{Token: w.cursors.Encode(w.query.Cluster)}); err != nil {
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

		next.Token = w.cursors.Encode(w.query.Cluster)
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
	ranges := w.cursors
	end := w.end
	for len(ranges) > 0 && len(end) > 0 {
		r := ranges[0]
		e := end[0]
		if r.After < e.After {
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
			to.Changes = append(to.Changes, p.Changes...)
			to.Converted = append(to.Converted, p.Converted...)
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
	i := sort.Search(len(w.cursors), func(i int) bool { return w.cursors[i].First >= p.cursors[0].First })
	w.cursors = slices.Replace(w.cursors, i, i+1, p.cursors...)
	w.startReaders(ctx, p.cursors[1:])
}
