package graph

import (
	"encoding/json"
	"math"

	"github.com/lianadb/liana/edgelist"
)

// Weights maps labels to what they add to a derived counter or to a count in a ranking. An edge weighs the
// sum of the weights of its labels, so an edge without a listed label weighs 0. If Weights is nil, every
// edge weighs 1.
type Weights map[string]int64

// Of returns the weight of an edge with the given Props.
func (w Weights) Of(props []byte) (weight int64) {
	if w == nil {
		return 1
	}
	// An edge with malformed attributes has no labels, as in the label index.
	_, _, _ = edgelist.VisitAttributes(props, func(label []byte) { weight += w[string(label)] })
	return weight
}

// Bounds returns limits on the weight of any edge, with lowest <= 0 <= highest.
func (w Weights) Bounds() (lowest, highest int64) {
	if w == nil {
		return 0, 1
	}
	for _, weight := range w { // any order: addition commutes
		lowest += min(weight, 0)
		highest += max(weight, 0)
	}
	return lowest, highest
}

// A Score is the total weight of some edges, or the sum of some periods.
type Score struct {
	Sum int64
	// Penalty is the amount that negative weights have subtracted from Sum. No subset of the edges weighs more
	// than Sum + Penalty.
	Penalty int64
}

// Plus returns the score of the edges of both s and other.
func (s Score) Plus(other Score) Score { return Score{s.Sum + other.Sum, s.Penalty + other.Penalty} }

// Amounts returns what the edges of l add to d: their total weight, and that in each period that has edges and is kept
// at the given time. It takes the time of one Score for each of those periods.
func (d *Derived) Amounts(l *edgelist.List, now int64) ([]PeriodValue, error) {
	total, err := d.Weights.Score(l, AllTime())
	if err != nil {
		return nil, err
	}

	values := []PeriodValue{{Value: total.Sum}}
	if d.Periods == nil {
		return values, nil
	}

	for from := d.Periods.Stored(now).Since.Micros(); ; {
		it := l.Iter(edgelist.Query{Order: edgelist.ByTime, Since: from, Until: math.MaxInt64})
		if !it.Next() {
			return values, it.Err()
		}

		p := d.Periods.PeriodOf(it.Edge().Time)
		from = d.Periods.Next(p).Micros()
		score, err := d.Weights.Score(l, Window{Since: p.Micros(), Until: from})
		if err != nil {
			return nil, err
		}
		if p != 0 {
			values = append(values, PeriodValue{Period: p, Value: score.Sum})
		}
	}
}

// Score returns the score of the edges of l in a window. It takes O(log n) time for each label of w.
func (w Weights) Score(l *edgelist.List, window Window) (s Score, err error) {
	if w == nil || l.Count() == 0 {
		s.Sum, err = countWindow(l, window)
		return s, err
	}

	for label, weight := range w { // any order: addition commutes
		labeled, err := l.WithLabel(label)
		if err != nil {
			return Score{}, err
		}
		n, err := countWindow(labeled, window)
		if err != nil {
			return Score{}, err
		}

		s.Sum += n * weight
		s.Penalty -= n * min(weight, 0)
	}
	return s, nil
}

func countWindow(l *edgelist.List, w Window) (int64, error) {
	n, err := l.CountWindow(w.Since, w.Until)
	return int64(n), err
}

// String returns the weights as a JSON object with sorted keys, or "" if w is nil.
func (w Weights) String() string {
	if w == nil {
		return ""
	}
	b, _ := json.Marshal(w) // A map of strings to integers always has an encoding.
	return string(b)
}
