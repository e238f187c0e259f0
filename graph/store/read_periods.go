package store

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/graph"
)

// lookupPeriods executes one row of kind LookupPeriods or LookupSeries.
func (tx *readTxn) lookupPeriods(
	ctx context.Context, schema *graph.Schema, q *graph.Lookup, result *graph.LookupResult,
) error {
	ref := q.Counter()
	if err := validateCounter(schema, &ref); err != nil {
		return err
	}

	v, err := tx.slotView(ctx, ref.Slot(), graph.HotKey{Vertex: ref.Vertex})
	if err != nil {
		return err
	}

	// The caller has resolved the range with its own schema and clock. The replica decides which rows are complete.
	ps := v.Schema.PeriodsOf(ref.Vertex.Type, ref.Metric)
	if !ps.Serves(q.Periods, max(tx.reader.meta.NowMicros(), v.Now)) {
		return fmt.Errorf("shard %d does not keep the periods from %v, because its schema or its clock differs: %w",
			v.Shard, q.Periods.Since, graph.ErrNotFresh)
	}

	// The view omits the periods that are 0, but a series has all of them.
	next := q.Periods.Since
	fillSeries := func(until graph.Period) {
		for ; next < until; next = ps.Next(next) {
			result.AppendPeriod(0)
		}
	}

	var sum graph.Total
	isOverflowed := false
	err = v.ReadPeriods(ref, ps.Calendar, q.Periods, func(p graph.PeriodValue) {
		sum.Add(p.Value)
		result.Found = true
		isOverflowed = isOverflowed || v.Schema.IsOverflowed(&ref, p.Value)

		if q.Kind == graph.LookupSeries {
			fillSeries(p.Period)
			result.AppendPeriod(p.Value)
			next = ps.Next(p.Period)
		}
	})
	if err != nil {
		return err
	}
	if isOverflowed {
		return v.Schema.CheckFits(&ref, graph.Overflowed)
	}
	if q.Kind == graph.LookupSeries {
		fillSeries(q.Periods.Until)
	}

	var fits bool
	if result.Value, fits = sum.Int64(); !fits {
		return fmt.Errorf("the sum of the window does not fit in 64 bits; read a shorter window%.0w", graph.ErrOverflow)
	}
	return nil
}
