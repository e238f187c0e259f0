package edgelist

import (
	"cmp"
	"slices"
)

const (
	// MaxRankerLabels is the most labels of a LabelRanker.
	MaxRankerLabels = 1 << rankShift
	// A rank is a label's count, shifted by rankShift, plus its index in descending order. The lower of two labels
	// therefore wins a tie.
	rankShift = 4
)

// A LabelRanker is like RankLabels for many lists that have the same few labels. It is several times as fast, because
// it compares only numbers. It is safe for concurrent use.
type LabelRanker struct {
	descending []string
	indexes    []int // that each element of descending had in the argument of NewLabelRanker
}

// NewLabelRanker returns a ranker for up to MaxRankerLabels distinct labels.
func NewLabelRanker(labels []string) *LabelRanker {
	r := &LabelRanker{descending: slices.Clone(labels)}
	slices.SortFunc(r.descending, func(a, b string) int { return cmp.Compare(b, a) })
	for _, label := range r.descending {
		r.indexes = append(r.indexes, slices.Index(labels, label))
	}
	return r
}

// Rank appends the n most used labels to top, and also returns the sum of the other counts. It omits unused labels.
// counts has an element below 2^60 for each label that was passed to NewLabelRanker.
func (r *LabelRanker) Rank(top []LabelCount, counts []uint64, n int) (_ []LabelCount, other uint64) {
	var buf [MaxRankerLabels]uint64
	ranks := buf[:len(r.indexes)]

	// This insertion sort does not branch on the counts, because the CPU could not predict that.
	for i, index := range r.indexes {
		other += counts[index]
		rank := counts[index]<<rankShift | uint64(i)
		for j := range i {
			ranks[j], rank = max(ranks[j], rank), min(ranks[j], rank)
		}
		ranks[i] = rank
	}

	for _, rank := range ranks[:min(n, len(ranks))] {
		count := rank >> rankShift
		if count == 0 {
			break
		}
		top = append(top, LabelCount{Label: r.descending[rank%MaxRankerLabels], Count: count})
		other -= count
	}
	return top, other
}
