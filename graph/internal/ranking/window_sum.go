package ranking

import (
	"math"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// A windowSum adds up the periods of one vertex. Each of them can have any value, so it must not wrap around.
type windowSum struct {
	sum  graph.Total
	peak int64 // of the positive periods, up to math.MaxInt64
	// overflowed is set if the value of a period does not fit in an int64.
	overflowed bool
}

func (w windowSum) plus(value int64) windowSum {
	w.sum.Add(value)
	w.peak = saturatingAdd(w.peak, max(value, 0))
	return w
}

// plusPeriod is like plus for the stored value of a period of c.
func (w windowSum) plusPeriod(s *graph.Schema, c *graph.CounterRef, value int64) windowSum {
	w.overflowed = w.overflowed || s.IsOverflowed(c, value)
	return w.plus(value)
}

// overflowedScore ranks a derived counter that does not fit above all others, which makes the router refuse the result.
var overflowedScore = graph.Score{Sum: math.MaxInt64}

// score returns the sum, limited to the range from 0 to math.MaxInt64. No ranking includes a lower count.
func (w windowSum) score() graph.Score {
	if w.overflowed {
		return overflowedScore
	}

	sum, fits := w.sum.Int64()
	if !fits && w.sum.High >= 0 {
		sum = math.MaxInt64
	}

	sum = max(sum, 0)
	return graph.Score{Sum: sum, Penalty: w.peak - sum}
}

// periodGain returns how much a record has raised a period, up to math.MaxInt64.
func periodGain(rec *codec.Record) int64 {
	switch before := rec.Value - rec.Delta; { // Delta may have wrapped around, but the former value is still exact.
	case rec.Value <= before:
		return 0
	case rec.Delta < 0:
		return math.MaxInt64
	}
	return rec.Delta
}

// saturatingAdd returns n + gain, up to math.MaxInt64.
func saturatingAdd(n, gain int64) int64 {
	if gain > 0 && n > math.MaxInt64-gain {
		return math.MaxInt64
	}
	return n + gain
}
