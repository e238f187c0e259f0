package codec

import (
	"cmp"
	"math"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
)

// PeriodIndexLevel is the feature level from which a shard stores a PeriodIndex.
const PeriodIndexLevel = 2

// MaxIndexRanges limits the ranges of a PeriodIndex.
const MaxIndexRanges = 32

// indexFirst takes the place of PeriodRow.First in the key of a PeriodIndex. The indexes thus follow all periods of
// their metric and calendar, and are trimmed and purged with those.
const indexFirst graph.Period = math.MaxUint32

// A PeriodIndex says where one metric of one vertex may have periods. The rows of periods are ordered by time, so
// without it, a search for those of a vertex must try every row that could exist. Its ranges are in ascending order,
// and do not touch each other.
//
// It is stored as a row of counters. Each field holds a range, as since [4] | until [4]. An empty index has one field
// with the value 0.
//
// A metric that is not derived gets its index together with its total, and loses it together with its total. A metric
// that has neither therefore has no periods. A total without an index is older than PeriodIndexLevel or than the
// calendar, and may have any periods.
type PeriodIndex []graph.PeriodRange

// AppendPeriodIndexRef is like AppendCounterRowRef for the row of a metric's PeriodIndex.
func AppendPeriodIndexRef(c *graph.CounterRef, calendar graph.Calendar, b []byte) counter.Ref {
	row := seriesRow(c, calendar, indexFirst)
	return counter.Ref{Slot: uint16(c.Slot()), Row: row.AppendKey(b)}
}

// IsIndex reports whether the row holds a PeriodIndex instead of periods.
func (r PeriodRow) IsIndex() bool { return r.First == indexFirst }

// AppendField appends the range in the next field of the stored row.
func (x PeriodIndex) AppendField(field int64) PeriodIndex {
	if field == 0 {
		return x
	}
	return append(x, graph.PeriodRange{Since: graph.Period(field >> 32), Until: graph.Period(field)})
}

// Fields returns the fields of the stored row.
func (x PeriodIndex) Fields() []int64 {
	fields := make([]int64, max(len(x), 1))
	for i, r := range x {
		fields[i] = int64(r.Since)<<32 | int64(r.Until)
	}
	return fields
}

// With returns an index that also covers added. It may modify x. If there are too many ranges, it joins the two that
// are closest to each other.
func (x PeriodIndex) With(added graph.PeriodRange) PeriodIndex {
	x = append(x, added)
	slices.SortFunc(x, func(a, b graph.PeriodRange) int { return cmp.Compare(a.Since, b.Since) })

	gapAfter := func(i int) int64 { return int64(x[i+1].Since) - int64(x[i].Until) }
	for len(x) > 1 {
		closest := 0
		for i := range len(x) - 1 {
			if gapAfter(i) < gapAfter(closest) {
				closest = i
			}
		}
		if gapAfter(closest) > 0 && len(x) <= MaxIndexRanges {
			break
		}

		x[closest].Until = max(x[closest].Until, x[closest+1].Until)
		x = slices.Delete(x, closest+1, closest+2)
	}
	return x
}

// Within returns the part of x that is in limits. It may modify x.
func (x PeriodIndex) Within(limits graph.PeriodRange) PeriodIndex {
	for i, r := range x {
		x[i] = graph.PeriodRange{Since: max(r.Since, limits.Since), Until: min(r.Until, limits.Until)}
	}
	return slices.DeleteFunc(x, func(r graph.PeriodRange) bool { return r.Since >= r.Until })
}

// From returns the part of x that starts at since. It may modify x.
func (x PeriodIndex) From(since graph.Period) PeriodIndex {
	return x.Within(graph.PeriodRange{Since: since, Until: math.MaxUint32})
}
