package sink

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/kv/wait"
	"github.com/lianadb/liana/server/health"
)

const (
	pollInterval       = 500 * time.Millisecond // time between checks while a shard is waiting or stopped
	errorRetryDelay    = 500 * time.Millisecond
	conflictRetryDelay = 10 * time.Millisecond
)

// These errors stop a shard until it is resumed, because consumers would otherwise miss changes.
var (
	errTrimmed = errors.New("unpublished changes are not in the change log, because of its retention limits, " +
		"a bulk load or a clock reset")
	errWrongCluster = errors.New("the destination holds changes of another cluster; " +
		"unless this cluster replaces that one, give it another topic or stream prefix and do not resume it")
	errDiverged = errors.New("the shard has lost changes that it has published, probably through a disk snapshot; " +
		"either restore a backup into a new cluster to get them back, or give them up and resume the sink")
)

// explain replaces an error of a changelog.Cursor with one that describes its effect on the destination.
func explain(err error) error {
	switch {
	case errors.Is(err, graph.ErrTrimmed):
		return errTrimmed
	case errors.Is(err, graph.ErrDiverged):
		return errDiverged
	}
	return err
}

// errResumeUnconfirmed means that a resume request may or may not have taken effect.
var errResumeUnconfirmed = errors.New(
	"the destination did not confirm the request in time, or the shard's leader changed")

// worker publishes one shard. It makes one attempt after another, each with a new Writer.
type worker struct {
	cfg             *Config
	shard           uint32
	cancel          context.CancelFunc
	progress        progress
	written, failed prometheus.Counter
	seen            Generation    // the generation of the last successful call to Publish
	saved           atomic.Uint64 // the last result of Writer.Saved

	mu        sync.Mutex
	queued    *resumeRequest     // for the next attempt
	interrupt context.CancelFunc // ends the current attempt
}

type resumeRequest struct {
	start Start
	force bool // restart the shard even if it could continue
	done  chan ResumeResult
}

// reply sends the result. It ignores all calls but the first, and calls on a nil request.
func (r *resumeRequest) reply(resumed bool, err error) {
	if r == nil || r.done == nil {
		return
	}
	r.done <- ResumeResult{Resumed: resumed, Err: err}
	r.done = nil
}

func (s *Sink) newWorker(shard uint32, cancel context.CancelFunc) *worker {
	w := &worker{
		cfg:       &s.cfg,
		shard:     shard,
		cancel:    cancel,
		interrupt: func() {},
		written:   s.entries.WithLabelValues(shardLabel(shard)),
		failed:    s.failures.WithLabelValues(shardLabel(shard)),
	}
	// Measure stalls and lag from the worker's start.
	w.progress.state, w.progress.advancedAt, w.progress.caughtUpAt = health.SinkStarting, time.Now(), time.Now()
	return w
}

// resume passes a request to a new attempt. If the shard is not known to have stopped, that attempt
// decides from the stored checkpoint, because the current one may not have noticed yet.
func (w *worker) resume(ctx context.Context, start Start, all bool) ResumeResult {
	state := w.progress.report(w.shard).State
	if !all && state == health.SinkSnapshot {
		return ResumeResult{} // An interrupted snapshot would have to start again.
	}
	done := make(chan ResumeResult, 1)
	request := &resumeRequest{start: start, force: all || state.NeedsResume(), done: done}
	w.mu.Lock()
	w.queued.reply(false, errors.New("another resume request replaced this one"))
	w.queued = request
	w.interrupt()
	w.mu.Unlock()
	select {
	case result := <-done:
		return result
	case <-ctx.Done():
		return ResumeResult{Err: errResumeUnconfirmed}
	}
}

func (w *worker) run(ctx context.Context) {
	for ctx.Err() == nil {
		attemptCtx, cancel := context.WithCancel(ctx)
		w.mu.Lock()
		a := attempt{worker: w, request: w.queued}
		w.queued = nil
		w.interrupt = cancel
		w.mu.Unlock()
		err := a.run(attemptCtx)
		if attemptCtx.Err() != nil {
			err = errResumeUnconfirmed
		}
		a.request.reply(false, err)
		w.waitAfter(attemptCtx, err)
		cancel()
	}
}

// waitAfter reports the error that ended an attempt, and waits until the next attempt is due.
func (w *worker) waitAfter(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	if errors.Is(err, ErrConflict) {
		_ = wait.Sleep(ctx, conflictRetryDelay)
		return
	}

	w.cfg.OnError(fmt.Errorf("shard %d: %w", w.shard, err))
	switch {
	case errors.Is(err, errWrongCluster), errors.Is(err, errDiverged):
		w.progress.setState(health.SinkWrongCluster, err)
		<-ctx.Done()

	case errors.Is(err, errTrimmed):
		w.progress.setState(health.SinkTrimmed, err)
		<-ctx.Done()

	default:
		w.failed.Inc()
		w.progress.setState(health.SinkRetrying, err)
		_ = wait.Sleep(ctx, errorRetryDelay)
	}
}

// head returns the current bounds of the change log. It fails unless a majority of the replicas
// confirms that this node leads the shard.
func (w *worker) head(ctx context.Context) (*changelog.Batch, error) {
	return w.read(ctx, graph.ChangesNow)
}

// read returns the changes after a position. It waits briefly if there are none.
func (w *worker) read(ctx context.Context, after graph.Position) (*changelog.Batch, error) {
	return w.readLog(ctx, graph.ChangesRequest{Shard: w.shard, After: after, Wait: changeWait})
}

func (w *worker) readLog(ctx context.Context, req graph.ChangesRequest) (*changelog.Batch, error) {
	return changelog.Read(ctx, w.cfg.Source.KeptChangeRows, req, changelog.OutgoingLists)
}
