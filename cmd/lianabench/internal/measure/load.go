// Package measure generates load and records latency, throughput and resource usage. It is
// independent of the system under test.
//
// A closed loop measures throughput: each worker starts a call when its previous call returns. An
// open loop measures latency at a fixed rate. It times each call from its scheduled start, so a
// stall counts against every call that it delays. This avoids coordinated omission.
package measure

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/kv/wait"
)

// Worker issues operations from one goroutine.
type Worker interface {
	// Prepare generates the next operation. It is not timed.
	Prepare()
	// Run executes the prepared operation.
	Run(ctx context.Context) (Outcome, error)
}

// Outcome describes a completed operation. Kind selects the latency histogram, and Units is the
// amount of work, such as the number of edges in a batch.
type Outcome struct {
	Kind  int
	Units int
}

// Load configures Run.
type Load struct {
	// Warmup is how long the load runs before measurement starts.
	Warmup time.Duration
	// Duration limits the measured time. Count, if positive, limits the measured operations.
	Duration time.Duration
	Count    int64
	// Rate is the number of operations per second in an open loop. Zero selects a closed loop.
	Rate float64
	// Poisson makes the operations of an open loop arrive at random times instead of at equal intervals.
	Poisson bool
	// Timeout, if positive, is the deadline of each operation.
	Timeout time.Duration
	// Progress, if non-nil, is increased by the Outcome.Units of each measured operation.
	Progress *atomic.Int64
	// Observe, if non-nil, receives the result of each operation, which the Result then omits. Errors do not
	// abort such a load. Workers call it concurrently.
	Observe func(latency time.Duration, err error)
}

// errorLimit is the number of failed operations that aborts a run.
const errorLimit = 100

// drainTimeout limits the wait for outstanding calls after the load ends.
const drainTimeout = time.Minute

// ErrTooManyErrors means that Run reached the error limit or that every operation failed.
var ErrTooManyErrors = errors.New("too many failed operations")

// Run applies the load with one goroutine per worker and waits for all outstanding calls. In a
// closed loop, calls that finish after the measured time are not counted.
func Run(parent context.Context, l Load, workers []Worker) (*Result, error) {
	ctx, cancel := context.WithTimeout(parent, l.Warmup+2*l.Duration+drainTimeout)
	defer cancel()

	r := &run{load: l, cancel: cancel, start: time.Now().Add(l.Warmup)}
	r.end = r.start.Add(l.Duration)
	if l.Rate > 0 {
		r.schedule = &schedule{next: r.start.Add(-l.Warmup), gap: time.Duration(float64(time.Second) / l.Rate)}
		r.schedule.poisson = l.Poisson
	}

	parts := make([]workerResult, len(workers))
	var wg sync.WaitGroup
	for i, w := range workers {
		wg.Go(func() { r.runWorker(ctx, w, &parts[i]) })
	}
	wg.Wait()

	total := NewResult()
	for _, p := range parts {
		total.Merge(&p.Result)
		for _, s := range p.samples {
			total.Record(s.Outcome, s.latency)
		}
	}
	total.Elapsed = r.elapsed()
	if r.schedule != nil {
		total.Missed = r.schedule.missed(r.end)
	}

	if total.Errors > 0 && (total.Errors >= errorLimit || total.Calls == 0) {
		return total, fmt.Errorf("%w: %d; first error: %w", ErrTooManyErrors, total.Errors, total.FirstError)
	}
	if err := parent.Err(); err != nil {
		return total, err
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return total, fmt.Errorf("calls are still running %v after the load ended: %w", drainTimeout, ctx.Err())
	}
	return total, nil
}

// A workerResult lists the measured operations of one worker, and counts the others. Histograms of its own would
// not fit the CPU's cache, and merging them would count as the client's work.
type workerResult struct {
	Result
	samples []sample
}

type sample struct {
	Outcome
	latency time.Duration
}

// run is the state that the workers of a load share.
type run struct {
	load       Load
	cancel     context.CancelFunc
	start, end time.Time
	schedule   *schedule
	measured   atomic.Int64 // operations started after the warm-up
	finished   atomic.Int64 // nanoseconds from start until the last of Count operations returned
	failed     atomic.Int64
}

// elapsed returns the measured time, which is less than Duration if Count was reached first.
func (r *run) elapsed() time.Duration {
	if ns := r.finished.Load(); ns > 0 {
		return min(time.Duration(ns), r.load.Duration)
	}
	return r.load.Duration
}

func (r *run) runWorker(ctx context.Context, w Worker, out *workerResult) {
	for ctx.Err() == nil {
		w.Prepare()
		due, ok := r.next(ctx)
		if !ok {
			return
		}

		outcome, err := r.runOnce(ctx, w)
		now := time.Now()
		out.Issued++
		switch {
		case err != nil && contextEnded(ctx):
			return
		case r.load.Observe != nil:
			r.load.Observe(now.Sub(due), err)
		case err != nil:
			out.recordError(err)
			if r.failed.Add(1) >= errorLimit {
				r.cancel()
			}
		case now.After(r.start) && !due.Before(r.start) && now.Before(r.end.Add(r.grace())):
			out.samples = append(out.samples, sample{outcome, now.Sub(due)})
			if r.load.Progress != nil {
				r.load.Progress.Add(int64(outcome.Units))
			}
		}
	}
}

func (r *run) runOnce(ctx context.Context, w Worker) (Outcome, error) {
	if r.load.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, r.load.Timeout)
		defer cancel()
	}
	return w.Run(ctx)
}

// contextEnded reports whether ctx is done or past its deadline. A connection deadline can fire
// just before the context does, and that error must not count as a server failure.
func contextEnded(ctx context.Context) bool {
	if deadline, ok := ctx.Deadline(); ok && !time.Now().Before(deadline) {
		<-ctx.Done()
	}
	return ctx.Err() != nil
}

// grace returns how long after the measurement period a response is still recorded. An open-loop
// load must include late responses, or it would understate tail latency.
func (r *run) grace() time.Duration {
	if r.schedule != nil {
		return r.load.Duration
	}
	return 0
}

// next waits until the next operation is due and returns its scheduled time. It returns false when
// the load has ended.
func (r *run) next(ctx context.Context) (time.Time, bool) {
	due := time.Now()
	if r.schedule != nil {
		var ok bool
		if due, ok = r.schedule.take(ctx, r.end, r.grace()); !ok {
			return due, false
		}
	} else if !due.Before(r.end) {
		return due, false
	}
	if r.load.Count > 0 && !due.Before(r.start) && r.measured.Add(1) > r.load.Count {
		r.finished.Store(max(int64(time.Since(r.start)), 1))
		return due, false
	}
	return due, true
}

// schedule generates the start times of the operations in an open-loop load. Each time goes to
// whichever worker is free.
type schedule struct {
	mu      sync.Mutex
	next    time.Time
	gap     time.Duration // mean interval between operations
	poisson bool
}

// take waits until the next operation is due and returns its scheduled time. It returns false if no
// more operations are scheduled before end, or if the current time is past end + grace.
func (s *schedule) take(ctx context.Context, end time.Time, grace time.Duration) (time.Time, bool) {
	if time.Now().After(end.Add(grace)) {
		return time.Time{}, false
	}

	s.mu.Lock()
	due := s.next
	if !due.Before(end) {
		s.mu.Unlock()
		return due, false
	}
	gap := s.gap
	if s.poisson {
		gap = time.Duration(rand.ExpFloat64() * float64(gap))
	}
	s.next = due.Add(gap)
	s.mu.Unlock()

	if delay := time.Until(due); delay > 0 {
		return due, wait.Sleep(ctx, delay) == nil
	}
	return due, true
}

// missed returns the number of operations that were due before end but never started.
func (s *schedule) missed(end time.Time) int64 {
	if !s.next.Before(end) {
		return 0
	}
	return int64(end.Sub(s.next)/s.gap) + 1
}
