package workload

import (
	"math"
	"math/rand/v2"
	"sort"
)

// Point is one point of a cumulative distribution: P(X <= Value) = P.
type Point struct {
	Value float64
	P     float64
}

// CDF samples integers from a cumulative distribution. Its points must be increasing and end with P
// = 1. No sample is smaller than the first point's Value.
type CDF struct {
	points    []Point
	geometric bool
}

// LinearCDF interpolates linearly between points.
func LinearCDF(points []Point) *CDF { return &CDF{points: points} }

// GeometricCDF interpolates in log space, which suits heavy-tailed distributions with few known
// percentiles. All values must be positive.
func GeometricCDF(points []Point) *CDF { return &CDF{points: points, geometric: true} }

// Draw returns a random sample. It rounds up to an integer, so that the probability of a sample <=
// Point.Value is still Point.P.
func (c *CDF) Draw(rng *rand.Rand) int { return int(math.Ceil(c.Quantile(rng.Float64()) - 1e-9)) }

// Quantile returns the value x with P(X <= x) = p, for p in [0, 1].
func (c *CDF) Quantile(p float64) float64 {
	i := sort.Search(len(c.points), func(i int) bool { return c.points[i].P >= p })
	switch {
	case i == 0:
		return c.points[0].Value
	case i == len(c.points):
		return c.points[i-1].Value
	}
	a, b := c.points[i-1], c.points[i]
	fraction := (p - a.P) / (b.P - a.P)
	if c.geometric {
		return a.Value * math.Pow(b.Value/a.Value, fraction)
	}
	return a.Value + fraction*(b.Value-a.Value)
}
