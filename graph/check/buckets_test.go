package check

import (
	"slices"
	"testing"
)

func TestFoldedSumsKeepEverySuspect(t *testing.T) {
	const balanced, wrong = 3, 70_001
	first, second := make([]uint64, numBuckets), make([]uint64, numBuckets)
	first[balanced], first[wrong] = 5, 9
	second[balanced] -= 5

	for _, fold := range []bool{false, true} {
		sums, _ := Sums(nil).Add(first)
		if fold {
			sums = sums.Fold()
		}
		sums, err := sums.Add(second)

		got := sums.Suspects()
		if err != nil || !slices.Contains(got, wrong) || len(got) != numBuckets/len(sums) {
			t.Errorf("fold = %t: got suspects %v and error %v", fold, got, err)
		}
	}
}
