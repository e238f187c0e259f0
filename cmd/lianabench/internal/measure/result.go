package measure

import (
	"slices"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// Histograms hold nanoseconds, from 1 µs to 2 minutes, with three significant digits.
const (
	latencyMin    = int64(time.Microsecond)
	latencyMax    = int64(2 * time.Minute)
	latencyDigits = 3
)

// Result holds the measurements of a load.
type Result struct {
	Elapsed time.Duration
	// Calls counts the measured operations that succeeded. Units is the sum of their Outcome.Units.
	Calls, Units int64
	// Issued counts all operations, including those of the warm-up.
	Issued     int64
	Errors     int64
	FirstError error
	// Missed counts the operations of an open loop that were due but never started.
	Missed int64
	// Kinds holds a latency histogram for each Outcome.Kind.
	Kinds map[int]*hdrhistogram.Histogram
}

// NewResult returns a Result without operations.
func NewResult() *Result { return &Result{Kinds: map[int]*hdrhistogram.Histogram{}} }

// NewHistogram returns an empty histogram of latencies in nanoseconds.
func NewHistogram() *hdrhistogram.Histogram {
	return hdrhistogram.New(latencyMin, latencyMax, latencyDigits)
}

// RecordLatency adds d to h, clamped to the histogram's range.
func RecordLatency(h *hdrhistogram.Histogram, d time.Duration) {
	_ = h.RecordValue(min(max(int64(d), latencyMin), latencyMax))
}

// Record adds a measured operation that has succeeded.
func (r *Result) Record(o Outcome, d time.Duration) {
	h := r.Kinds[o.Kind]
	if h == nil {
		h = NewHistogram()
		r.Kinds[o.Kind] = h
	}
	RecordLatency(h, d)
	r.Calls++
	r.Units += int64(o.Units)
}

func (r *Result) recordError(err error) {
	r.Errors++
	if r.FirstError == nil {
		r.FirstError = err
	}
}

// Merge adds o to r. Elapsed times are summed, so o.Elapsed must be 0 if the loads ran
// concurrently.
func (r *Result) Merge(o *Result) {
	if r.Kinds == nil {
		r.Kinds = map[int]*hdrhistogram.Histogram{}
	}

	r.Elapsed += o.Elapsed
	r.Missed += o.Missed
	r.Calls += o.Calls
	r.Issued += o.Issued
	r.Units += o.Units
	r.Errors += o.Errors
	if r.FirstError == nil {
		r.FirstError = o.FirstError
	}

	for kind, h := range o.Kinds {
		if r.Kinds[kind] == nil {
			r.Kinds[kind] = NewHistogram()
		}
		r.Kinds[kind].Merge(h)
	}
}

// Rate returns the throughput in units per second.
func (r *Result) Rate() float64 {
	if r.Elapsed <= 0 {
		return 0
	}
	return float64(r.Units) / r.Elapsed.Seconds()
}

// All returns one histogram with the latencies of all kinds of operations.
func (r *Result) All() *hdrhistogram.Histogram {
	all := NewHistogram()
	for _, h := range r.Kinds {
		all.Merge(h)
	}
	return all
}

// Spread is the median and range of a set of samples.
type Spread struct {
	Median float64 `json:"median"`
	Min    float64 `json:"min"`
	Max    float64 `json:"max"`
}

// SpreadOf returns the median and range of values, or the zero Spread if there are none. The median
// of an even number of values is the mean of the middle two.
func SpreadOf(values []float64) Spread {
	if len(values) == 0 {
		return Spread{}
	}
	v := slices.Sorted(slices.Values(values))
	mid := len(v) / 2
	median := v[mid]
	if len(v)%2 == 0 {
		median = (v[mid-1] + v[mid]) / 2
	}
	return Spread{Median: median, Min: v[0], Max: v[len(v)-1]}
}

// RatioOf returns the median and range of a[i]/b[i], skipping zero denominators. Dividing results
// from the same benchmark round cancels out temporary slowdowns that affect both systems.
func RatioOf(a, b []float64) Spread {
	var ratios []float64
	for i := range min(len(a), len(b)) {
		if b[i] > 0 {
			ratios = append(ratios, a[i]/b[i])
		}
	}
	return SpreadOf(ratios)
}

// Quantile is a point of a latency distribution.
type Quantile struct {
	Percent float64 `json:"percent"`
	Micros  float64 `json:"us"`
}

// Quantiles returns the percentiles that reports include, or nil if h is empty.
func Quantiles(h *hdrhistogram.Histogram) []Quantile {
	if h.TotalCount() == 0 {
		return nil
	}
	var out []Quantile
	for _, p := range []float64{0, 25, 50, 75, 90, 95, 99, 99.5, 99.9, 99.95, 99.99, 100} {
		out = append(out, Quantile{Percent: p, Micros: Micros(h, p)})
	}
	return out
}

// Micros returns the latency at a percentile, in microseconds.
func Micros(h *hdrhistogram.Histogram, percent float64) float64 {
	return float64(h.ValueAtPercentile(percent)) / 1000
}
