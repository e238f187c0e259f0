package check

import (
	"slices"
	"testing"
)

func TestCorrectedTotalsCoverEachShardsEdges(t *testing.T) {
	f := splitFamily{
		deltas:  totalDeltas{1: {7, -7, 1}},
		members: map[uint32]totalDeltas{0: {1: {-5, -5, -5}}, 4: {1: {3, -9, 3}}, 5: {}},
	}
	want := []TotalsFault{{0, 1, [4]int64{4, -5, -2}}, {4, 1, [4]int64{3, -2, 3}}}
	if got := f.corrections(1); !slices.Equal(got, want) {
		t.Errorf("corrections = %v, want %v", got, want)
	}
}
