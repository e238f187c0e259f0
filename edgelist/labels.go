package edgelist

import (
	"cmp"
	"slices"
)

// LabelCount is the number of edges that have a label.
type LabelCount struct {
	Label string
	Count uint64
}

// WithLabel returns the edges of l that have the given label. The result supports all reads of a List,
// and is valid for as long as l is.
func (l *List) WithLabel(label string) (*List, error) {
	w, err := new(Scratch).OpenWriter(noSource{}, &Options{})
	it := l.Iter(Query{})
	for err == nil && it.Next() {
		if slices.Contains(ParseAttributes(it.Edge().Props).Labels, label) {
			_, err = w.Insert(it.Edge())
		}
	}
	if err = cmp.Or(err, it.Err()); err != nil {
		return nil, err
	}
	return &w.List, nil
}

type noSource struct{}

func (noSource) Page(PageID) (*Page, error) { return nil, nil }

// TopLabels returns the n labels that the most edges of the lists have, among the edges with
// since <= time < until. They are ordered by descending count and then by label. other is the sum of the
// counts of all remaining labels. An until of math.MaxInt64 means no upper bound.
func TopLabels(lists []*List, n int, since, until int64) (top []LabelCount, other uint64, err error) {
	counts := map[string]uint64{}
	for _, l := range lists {
		it := l.Iter(Query{})
		for it.Next() {
			if e := it.Edge(); e.Time >= since && e.Time < until {
				for _, label := range ParseAttributes(e.Props).Labels {
					counts[label]++
				}
			}
		}
		if it.Err() != nil {
			return nil, 0, it.Err()
		}
	}
	for label, count := range counts {
		top = append(top, LabelCount{label, count})
	}
	slices.SortFunc(top, func(a, b LabelCount) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.Label, b.Label))
	})
	n = min(n, len(top))
	for _, c := range top[n:] {
		other += c.Count
	}
	return top[:n], other, nil
}
