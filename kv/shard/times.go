package shard

import (
	"sync/atomic"
	"time"
)

// LatencyBounds are the upper bounds of the times that Times tells apart.
func LatencyBounds() []time.Duration {
	out := make([]time.Duration, timeBounds)
	for i := range out {
		out[i] = leastBound << i
	}
	return out
}

const (
	timeBounds = 16
	leastBound = 250 * time.Microsecond // the last is 8 s
)

// LatencyHistogram are how long entries took from their way into the log to their answer, failed ones
// too.
type LatencyHistogram struct {
	Count      uint64
	Sum        time.Duration
	Cumulative [timeBounds]uint64 // those that took no longer than each bound
}

// times gathers them.
type times struct {
	sum     atomic.Int64
	buckets [timeBounds + 1]atomic.Uint64
}

func (t *times) add(d time.Duration) {
	i := 0
	for i < timeBounds && d > leastBound<<i {
		i++
	}
	t.buckets[i].Add(1)
	t.sum.Add(int64(d))
}

func (t *times) all() (out LatencyHistogram) {
	for i := range t.buckets {
		out.Count += t.buckets[i].Load()
		if i < timeBounds {
			out.Cumulative[i] = out.Count
		}
	}
	out.Sum = time.Duration(t.sum.Load())
	return out
}
