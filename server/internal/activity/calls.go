package activity

import "time"

// buckets of times: the first holds what took up to firstBound, each next one up to twice
// as much, the last all that took longer.
const (
	buckets    = 18
	firstBound = 50e-6 // s
)

// LatencyBounds are the upper bounds of the buckets that have one, in seconds.
func LatencyBounds() []float64 {
	out := make([]float64, buckets)
	for i := range out {
		out[i] = firstBound * float64(uint64(1)<<i)
	}
	return out
}

// CallStats are calls of one kind, counted since the process began.
type CallStats struct {
	Count  uint64
	Failed uint64 // by the server's fault
	// Latencies counts the calls of each bucket.
	Latencies [buckets + 1]uint64
}

// Add adds the calls of another kind.
func (c *CallStats) Add(o *CallStats) {
	c.Count += o.Count
	c.Failed += o.Failed
	for i := range c.Latencies {
		c.Latencies[i] += o.Latencies[i]
	}
}

// since are the calls that were not counted in old yet.
func (c *CallStats) since(old *CallStats) CallStats {
	d := CallStats{Count: c.Count - old.Count, Failed: c.Failed - old.Failed}
	for i := range c.Latencies {
		d.Latencies[i] = c.Latencies[i] - old.Latencies[i]
	}
	return d
}

// quantile is the time within which the share q of the calls was answered, in seconds. Within
// a bucket it takes them for evenly spread; what took longer than all bounds counts as the last.
func (c *CallStats) quantile(q float64) float64 {
	var total uint64
	for _, n := range c.Latencies {
		total += n
	}
	if total == 0 {
		return 0
	}
	rank, seen, lower := q*float64(total), 0.0, 0.0
	for i, n := range c.Latencies[:buckets] {
		upper := firstBound * float64(uint64(1)<<i)
		if n > 0 && seen+float64(n) >= rank {
			return lower + (upper-lower)*(rank-seen)/float64(n)
		}
		seen, lower = seen+float64(n), upper
	}
	return lower
}

// rate is n a second over a time.
func rate(n uint64, over time.Duration) float64 { return float64(n) / over.Seconds() }
