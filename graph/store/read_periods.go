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

	overflows := false
	err = v.ReadPeriods(ref, ps.Calendar, q.Periods, func(p graph.PeriodValue) {
		sum := result.Value + p.Value
		overflows = overflows || (sum < result.Value) != (p.Value < 0)
		result.Value = sum
		result.Found = result.Found || p.Value != 0

		if q.Kind == graph.LookupSeries {
			result.AppendPeriod(p.Value)
		}
	})
	if overflows {
		return fmt.Errorf("the sum of the window: %w", graph.ErrOverflow)
	}
	return err
}
