package shard

import (
	"sync"
	"sync/atomic"
	"time"
)

// LatencyBounds returns the upper bounds of the buckets of a LatencyHistogram.
func LatencyBounds() []time.Duration {
	out := make([]time.Duration, latencyBuckets)
	for i := range out {
		out[i] = minLatencyBound << i
	}
	return out
}

const (
	latencyBuckets  = 16
	minLatencyBound = 250 * time.Microsecond // The largest bound is about 8 s.
)

// LatencyHistogram describes the time from proposing an entry to its result, including failures.
type LatencyHistogram struct {
	Count      uint64
	Sum        time.Duration
	Cumulative [latencyBuckets]uint64 // entries at or below each of LatencyBounds
}

// latencyRecorder builds a LatencyHistogram and is safe for concurrent use.
type latencyRecorder struct {
	sum     atomic.Int64
	buckets [latencyBuckets + 1]atomic.Uint64
}

func (t *latencyRecorder) add(d time.Duration) {
	i := 0
	for i < latencyBuckets && d > minLatencyBound<<i {
		i++
	}
	t.buckets[i].Add(1)
	t.sum.Add(int64(d))
}

func (t *latencyRecorder) histogram() (out LatencyHistogram) {
	for i := range t.buckets {
		out.Count += t.buckets[i].Load()
		if i < latencyBuckets {
			out.Cumulative[i] = out.Count
		}
	}
	out.Sum = time.Duration(t.sum.Load())
	return out
}

// stopwatch adds up the durations of intervals that do not overlap. It is safe for concurrent use.
type stopwatch struct {
	mu      sync.Mutex
	total   time.Duration
	started time.Time // zero while the stopwatch is stopped
}

func (w *stopwatch) start() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.started = time.Now()
}

func (w *stopwatch) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.total += time.Since(w.started)
	w.started = time.Time{}
}

// elapsed includes the current interval. Otherwise a long interval would look like idle time until it ends.
func (w *stopwatch) elapsed() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.started.IsZero() {
		return w.total
	}
	return w.total + time.Since(w.started)
}
