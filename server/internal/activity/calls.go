package activity

import "time"

// The latency histogram is exponential. Its upper bounds start at firstBound and double, and an
// extra bucket counts everything slower.
const (
	buckets    = 18
	firstBound = 50e-6 // seconds
)

// LatencyBounds returns the upper bounds of the latency buckets, in seconds.
func LatencyBounds() []float64 {
	out := make([]float64, buckets)
	for i := range out {
		out[i] = firstBound * float64(uint64(1)<<i)
	}
	return out
}

// CallStats holds cumulative request counts since the process started.
type CallStats struct {
	Count  uint64
	Failed uint64 // server errors only
	// Latencies counts the requests in each bucket of LatencyBounds. The last element counts requests
	// that exceeded the largest bound.
	Latencies [buckets + 1]uint64
}

// Add adds o to c.
func (c *CallStats) Add(o *CallStats) {
	c.Count += o.Count
	c.Failed += o.Failed
	for i := range c.Latencies {
		c.Latencies[i] += o.Latencies[i]
	}
}

// sub returns c minus old.
func (c *CallStats) sub(old *CallStats) CallStats {
	d := CallStats{Count: c.Count - old.Count, Failed: c.Failed - old.Failed}
	for i := range c.Latencies {
		d.Latencies[i] = c.Latencies[i] - old.Latencies[i]
	}
	return d
}

// quantile estimates the q-quantile of the latency in seconds by interpolating linearly within a
// bucket. The result is capped at the largest bound.
func (c *CallStats) quantile(q float64) float64 {
	var total uint64
	for _, n := range c.Latencies {
		total += n
	}
	if total == 0 {
		return 0
	}

	rank := q * float64(total)
	seen := 0.0
	lower := 0.0
	for i, n := range c.Latencies[:buckets] {
		upper := firstBound * float64(uint64(1)<<i)
		if n > 0 && seen+float64(n) >= rank {
			return lower + (upper-lower)*(rank-seen)/float64(n)
		}
		seen += float64(n)
		lower = upper
	}
	return lower
}

func perSecond(n uint64, elapsed time.Duration) float64 { return float64(n) / elapsed.Seconds() }
