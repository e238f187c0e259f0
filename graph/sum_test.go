package graph

import (
	"math"
	"math/big"
	"math/rand/v2"
	"testing"
)

func TestSumIsExact(t *testing.T) {
	values := []int64{math.MinInt64, math.MinInt64 + 1, -1, 0, 1, math.MaxInt64 - 1, math.MaxInt64}
	rng := rand.New(rand.NewPCG(1, 2))

	var sum Sum
	want := new(big.Int)
	for range 2000 {
		a, b := values[rng.IntN(len(values))], values[rng.IntN(len(values))]
		sum = sum.Plus(Difference(a, b)).Negated()
		want.Add(want, big.NewInt(a)).Sub(want, big.NewInt(b)).Neg(want)

		if sum.String() != want.String() || (sum.Wraps == 0) != want.IsInt64() {
			t.Fatalf("got %v with %d wraps, want %v", sum, sum.Wraps, want)
		}
	}
}
