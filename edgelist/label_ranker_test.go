package edgelist

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestLabelRankerAgreesWithRankLabels(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		var labels []string
		var counts []uint64
		var used []LabelCount
		for _, number := range rng.Perm(rng.IntN(MaxRankerLabels + 1)) {
			label, count := fmt.Sprint(number), rng.Uint64N(4)<<(50*rng.IntN(2))
			labels, counts = append(labels, label), append(counts, count)
			if count > 0 {
				used = append(used, LabelCount{Label: label, Count: count})
			}
		}

		n := rng.IntN(MaxRankerLabels + 2)
		want, wantOther := RankLabels(used, n)
		if got, other := NewLabelRanker(labels).Rank(nil, counts, n); !slices.Equal(got, want) || other != wantOther {
			t.Fatalf("the top %d are %v and %d others, want %v and %d", n, got, other, want, wantOther)
		}
	}
}
