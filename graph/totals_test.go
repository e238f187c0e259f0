package graph_test

import (
	"math"
	"math/big"
	"math/rand"
	"testing"

	"github.com/lianadb/liana/graph"
)

func TestTotalsMatchBigIntegers(t *testing.T) {
	rng := rand.New(rand.NewSource(1))
	choices := []int64{0, 1, -1, 7, math.MaxInt64, math.MinInt64, math.MaxInt64 - 3, math.MinInt64 + 3}

	var values [4]int64
	var parts [2]graph.Totals
	for range 5000 {
		i, next := rng.Intn(len(values)), choices[rng.Intn(len(choices))]
		parts[i%2].Replace(graph.MetricTotal(1, 1), values[i], next)
		parts[i%2].Replace(graph.EdgeTotal(1), 0, 1)
		values[i] = next

		want := new(big.Int)
		for _, v := range values {
			want.Add(want, big.NewInt(v))
		}

		var all graph.Totals
		all.Add(parts[0])
		all.Add(parts[1])
		got, fits := all.Metric(1, 1)
		wrongSum := want.IsInt64() && got != want.Int64()
		if wrongSum || fits != want.IsInt64() {
			t.Fatalf("the sum of %v: got %d and fits = %t, want %v", values, got, fits, want)
		}
	}
}
