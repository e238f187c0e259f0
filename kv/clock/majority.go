package clock

import (
	"cmp"
	"slices"
)

// An interval holds the possible values of an offset, in microseconds. It includes both ends.
type interval struct{ low, high int64 }

func (i interval) clamp(offset int64) int64 { return min(max(offset, i.low), i.high) }

func (i interval) compare(other interval) int { return cmp.Compare(i.low, other.low) }

func majority(voters int) int { return voters/2 + 1 }

// followMajority returns the value closest to offset that no majority of the voters considers too early
// or too late. Some voters may be missing from votes.
func followMajority(offset int64, votes []interval, voters int) int64 {
	need := majority(voters)
	if len(votes) < need {
		return offset
	}
	var lows, highs []int64
	for _, vote := range votes {
		lows = append(lows, vote.low)
		highs = append(highs, vote.high)
	}
	slices.Sort(lows)
	slices.Sort(highs)
	return interval{low: lows[len(lows)-need], high: highs[need-1]}.clamp(offset)
}
