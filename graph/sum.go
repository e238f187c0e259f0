package graph

import (
	"fmt"
	"math"
	"math/big"
)

// A derived counter adds up any number of int64 values, so it may not fit in one. The shards compute it and its deltas
// as a Sum. While it does not fit, its row holds Overflowed, and every interface refuses or omits that value. The
// counter is readable again as soon as it fits.

// ExactSumsLevel is the feature level from which a Sum may have Wraps. Below it, derived counters wrap around.
const ExactSumsLevel = 2

// Overflowed is what a derived counter stores in place of a sum that does not fit. No cache holds this value, so each
// read of it reaches the shard.
const Overflowed = math.MinInt64

// ErrSumOverflowed is the ErrOverflow of a read of a derived counter that is Overflowed.
var ErrSumOverflowed = fmt.Errorf("the derived counter does not fit in 64 bits; "+
	"correct or delete the largest of the metrics that it sums%.0w", ErrOverflow)

// IsOverflowed reports whether c is a derived counter, or a period of one, whose stored value stands for a sum that
// does not fit.
func (s *Schema) IsOverflowed(c *CounterRef, value int64) bool {
	if value != Overflowed || c.Key != "" {
		return false
	}
	def, ok := s.MetricByID(c.Vertex.Type, c.Metric)
	return ok && def.Derived
}

// CheckFits returns an error that wraps ErrSumOverflowed if IsOverflowed is true.
func (s *Schema) CheckFits(c *CounterRef, value int64) error {
	if !s.IsOverflowed(c, value) {
		return nil
	}
	def, _ := s.MetricByID(c.Vertex.Type, c.Metric)
	return fmt.Errorf("%s %s: %w", s.DescribeVertex(c.Vertex), def.Name, ErrSumOverflowed)
}

// A Sum is the integer Value + Wraps × 2⁶⁴. Wraps is thus 0 for every number that fits in an int64, which lets the
// encodings omit it.
type Sum struct{ Value, Wraps int64 }

// Difference returns a - b.
func Difference(a, b int64) Sum { return Sum{Value: a}.Minus(Sum{Value: b}) }

// IsZero reports whether s is 0.
func (s Sum) IsZero() bool { return s == Sum{} }

// Plus returns s + other.
func (s Sum) Plus(other Sum) Sum {
	sum := Sum{s.Value + other.Value, s.Wraps + other.Wraps}
	switch {
	case other.Value > 0 && sum.Value < s.Value:
		sum.Wraps++
	case other.Value < 0 && sum.Value > s.Value:
		sum.Wraps--
	}
	return sum
}

// Minus returns s - other.
func (s Sum) Minus(other Sum) Sum { return s.Plus(other.Negated()) }

// Negated returns -s.
func (s Sum) Negated() Sum {
	if s.Value == math.MinInt64 {
		return Sum{s.Value, 1 - s.Wraps}
	}
	return Sum{-s.Value, -s.Wraps}
}

// AtLevel returns s as the shards compute it at the given feature level.
func (s Sum) AtLevel(level uint32) Sum {
	if level < ExactSumsLevel {
		s.Wraps = 0
	}
	return s
}

// String returns s in decimal.
func (s Sum) String() string {
	n := new(big.Int).Lsh(big.NewInt(s.Wraps), 64)
	return n.Add(n, big.NewInt(s.Value)).String()
}
