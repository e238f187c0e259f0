package extsort

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestOrderMatchesStableSort(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 0))

	for _, n := range []int32{0, 1, 2, maxInsertionSort + 1, 300, 3000} {
		// The keys differ before, around or after the end of a Key. Many are equal, or end with zeros.
		for _, shared := range []int{0, 7, 21, 30} {
			keys := make([][]byte, n)
			want := make([]int32, n)
			for i := range n {
				keys[i] = bytes.Repeat([]byte{'k'}, shared)
				for range rng.IntN(7) {
					keys[i] = append(keys[i], []byte{0, 1, 0xff}[rng.IntN(3)])
				}
				want[i] = i
			}
			slices.SortStableFunc(want, func(a, b int32) int { return bytes.Compare(keys[a], keys[b]) })

			if got := Order(n, func(i int32) []byte { return keys[i] }); !slices.Equal(got, want) {
				t.Fatalf("%d keys that share %d bytes: got order %v, want %v", n, shared, got, want)
			}
		}
	}
}
