package graph

import (
	"errors"
	"math/bits"
	"slices"
)

// ErrTotalsNotReady means that a shard cannot provide exact and recent totals yet.
var ErrTotalsNotReady = errors.New("the totals are being computed; try again")

// A TotalID identifies the edges of one type, or one metric of all vertices of a type. The values are stored.
type TotalID uint32

// EdgeTotal returns the ID of the combined length of all Out lists of an edge type.
func EdgeTotal(t EdgeType) TotalID { return TotalID(t) }

// MetricTotal returns the ID of the sum of a metric. It differs from every EdgeTotal, because m is at least 1.
func MetricTotal(t VertexType, m Metric) TotalID { return TotalID(m)<<16 | TotalID(t) }

// overflowedTotal returns the ID of the number of vertices whose derived counter is Overflowed.
func overflowedTotal(t VertexType, m Metric) TotalID { return 1<<31 | MetricTotal(t, m) }

// A Total is a sum of int64 values. It has 128 bits in two's complement, so it cannot overflow.
type Total struct {
	ID   TotalID
	High int64
	Low  uint64
}

// Add adds a value to the sum.
func (t *Total) Add(value int64) { t.add(Total{High: value >> 63, Low: uint64(value)}) }

func (t *Total) add(other Total) {
	low, carry := bits.Add64(t.Low, other.Low, 0)
	t.Low = low
	t.High += other.High + int64(carry)
}

// Int64 returns the sum. It returns 0 and false if the sum does not fit in an int64.
func (t Total) Int64() (sum int64, fits bool) {
	if t.High != int64(t.Low)>>63 {
		return 0, false
	}
	return int64(t.Low), true
}

// Totals holds sums in the order of their IDs. A missing sum is 0.
type Totals []Total

// search does not use slices.BinarySearchFunc, which is too slow for a step that runs for every change.
func (ts Totals) search(id TotalID) (i int, found bool) {
	for i < len(ts) && ts[i].ID < id {
		i++
	}
	return i, i < len(ts) && ts[i].ID == id
}

// Get returns the sum with the given ID.
func (ts Totals) Get(id TotalID) Total {
	if i, found := ts.search(id); found {
		return ts[i]
	}
	return Total{ID: id}
}

// Replace updates a sum after one of its values has changed. A value that appears or disappears is 0 on the other side.
func (ts *Totals) Replace(id TotalID, before, after int64) {
	low, borrow := bits.Sub64(uint64(after), uint64(before), 0)
	ts.add(Total{ID: id, High: after>>63 - before>>63 - int64(borrow), Low: low})
}

// CountOverflowed adds n to the number of vertices whose derived counter is Overflowed.
func (ts *Totals) CountOverflowed(t VertexType, m Metric, n int64) {
	ts.Replace(overflowedTotal(t, m), 0, n)
}

// Add adds each sum of other to the one with the same ID.
func (ts *Totals) Add(other Totals) {
	for _, t := range other {
		ts.add(t)
	}
}

func (ts *Totals) add(t Total) {
	i, found := ts.search(t.ID)
	if !found {
		*ts = slices.Insert(*ts, i, t)
		return
	}

	(*ts)[i].add(t)
}

// Edges returns the number of visible edges of a type. ts must cover all slots.
func (ts Totals) Edges(def *EdgeTypeDef) int64 {
	n := int64(ts.Get(EdgeTotal(def.ID)).Low)
	if def.Symmetric {
		return n / 2 // Such an edge is in the Out lists of both of its vertices, which always differ.
	}
	return n
}

// Metric returns the sum of a metric. It returns 0 and false if the sum or one of its values does not fit in an
// int64.
func (ts Totals) Metric(v VertexType, m Metric) (sum int64, fits bool) {
	if overflowed, _ := ts.Get(overflowedTotal(v, m)).Int64(); overflowed > 0 {
		return 0, false
	}
	return ts.Get(MetricTotal(v, m)).Int64()
}

// TotalsQuery requests one shard's part of the totals.
type TotalsQuery struct {
	Shard ShardDescriptor // the result must cover exactly these slots
	// SchemaVersion is the oldest schema that the shard may have. With an older one, it would not know that a new
	// derived counter is incomplete.
	SchemaVersion uint64
}
