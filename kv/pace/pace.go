// Package pace decides how often to start a batch of work, such as a Raft entry, from the latency of
// earlier batches.
//
// A latency has two parts. The base is the lowest recent latency, which is mostly time spent waiting for
// the network and the disk. More batches in flight hide it. The excess is the rest, which is mostly time
// spent waiting for a busy CPU. Fewer and larger batches reduce it. TCP Vegas makes the same distinction
// (Brakmo and Peterson, 1995).
package pace

import "time"

const (
	// MaxInFlight is the largest result of Gauge.InFlightLimit.
	MaxInFlight = 8
	// excessFactor is the ratio of the interval to the excess latency. A larger one leaves the CPU idle
	// while all callers wait.
	excessFactor = 3
	// maxBackoff limits the interval that excess latency can cause.
	maxBackoff = 100 * time.Millisecond
	// minOverlap is the base latency that justifies each batch in flight. Below it, another batch would
	// cost about as much CPU time as it saves in waiting.
	minOverlap = 2 * time.Millisecond
	// A latency counts toward the base for one or two periods.
	basePeriod = time.Second
	// smoothing is the inverse of the weight of a new latency in the average excess.
	smoothing = 8
)

// A Gauge estimates the two parts of a latency. The zero value allows one batch at a time, without any
// interval. A Gauge is not safe for concurrent use.
type Gauge struct {
	base        time.Duration // the lowest latency of the current and the previous period
	lowest      time.Duration // the lowest latency of the current period
	periodStart time.Time
	excess      time.Duration // a moving average
}

// Observe records a batch that has succeeded.
func (g *Gauge) Observe(start, end time.Time) {
	latency := end.Sub(start)
	if g.periodStart.IsZero() {
		g.lowest = latency
	}
	if end.Sub(g.periodStart) >= basePeriod {
		g.base = g.lowest
		g.lowest = latency
		g.periodStart = end
	}
	g.lowest = min(g.lowest, latency)
	g.base = min(g.base, latency)
	// The limit keeps a single stall from delaying the batches after it.
	excess := min(latency-g.base, 3*g.excess+time.Millisecond, maxBackoff)
	g.excess += (excess - g.excess) / smoothing
}

// Interval returns the time to leave between the starts of two batches.
func (g *Gauge) Interval() time.Duration {
	backoff := min(excessFactor*g.excess, maxBackoff)
	return max(backoff, g.base/MaxInFlight)
}

// Saturated reports whether the excess is so high that batches should not overlap at all.
func (g *Gauge) Saturated() bool { return g.Interval() > g.base }

// InFlightLimit returns how many batches should be in flight at most. It is at least 1.
func (g *Gauge) InFlightLimit() int {
	return max(1, int(g.base/max(g.Interval(), minOverlap)))
}
