package state

import (
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/counter"
)

// A metric with periods has a counter for each period in which its increments do not add up to 0. An increment changes
// that counter in the same entry as the total. See codec.PeriodRow for the layout, and codec.PeriodIndex for the way in
// which the periods of one vertex are found.
//
// Invariant: each period that graph.Periods.Keeps has received all of its increments. An older period receives no more,
// and no read may use it. It is deleted by a CmdTrimPeriods, for which the leader finds the rows.

// periodsOf returns the periods of the metric of c, or nil.
func (cs *counterSet) periodsOf(c *graph.CounterRef) *graph.Periods {
	if c.Key != "" {
		return nil
	}
	return cs.meta.schema.PeriodsOf(c.Vertex.Type, c.Metric)
}

// periodOfEdit returns the counter of the period in which an edit has happened.
func periodOfEdit(e *graph.CounterEdit, ps *graph.Periods, now int64) graph.CounterRef {
	at := now
	if e.Time != 0 {
		at = min(e.Time, now)
	}

	c := e.Counter
	c.Period = ps.PeriodOf(at)
	return c
}

// editWithPeriods is like editValue for a metric that has the periods ps.
func (cs *counterSet) editWithPeriods(
	e *graph.CounterEdit, bounds counter.Bounds, ps *graph.Periods,
) (effect codec.EditEffect, err error) {
	period := periodOfEdit(e, ps, cs.meta.clock.Now)
	if e.Kind == counter.Add && !e.TotalOnly && ps.Keeps(period.Period, cs.meta.clock.Now) {
		return cs.addWithPeriod(e, bounds, period, e.Value)
	}

	if e.Kind != counter.Remove {
		return cs.editValue(e, bounds)
	}

	// The index is deleted with the total, so it is read first.
	ranges, err := cs.findPeriods(e.Counter, ps)
	if err != nil {
		return effect, err
	}
	if effect, err = cs.editValue(e, bounds); err != nil || effect.Outcome != counter.Applied {
		return effect, err
	}
	return effect, cs.removePeriods(e.Counter, ps, ranges, e.Cause)
}

// addWithPeriod applies an increment of the total, and adds delta to the given period. It does both or neither.
func (cs *counterSet) addWithPeriod(
	e *graph.CounterEdit, bounds counter.Bounds, period graph.CounterRef, delta int64,
) (effect codec.EditEffect, err error) {
	cs.work.charge(seekWork)
	old, err := cs.state.Get(cs.ref(&period), cs.meta.clock.Now)
	if err != nil {
		return effect, err
	}

	// The period can overflow before the total does, because a Put changes only one of them.
	if sum := old.Value + delta; (sum < old.Value) != (delta < 0) {
		effect.Outcome = counter.Overflow
		return effect, nil
	}

	if effect, err = cs.editValue(e, bounds); err != nil || !effect.Changed {
		return effect, err
	}
	return effect, cs.addToPeriod(period, delta, e.Cause)
}

// addOnlyToPeriod applies an increment whose counter has a period. It changes nothing unless that period is kept.
func (cs *counterSet) addOnlyToPeriod(e *graph.CounterEdit) (effect codec.EditEffect, err error) {
	// The calendar may have changed since the edit was validated.
	period := e.Counter
	ps := cs.periodsOf(&period)
	if !ps.Keeps(period.Period, cs.meta.clock.Now) || !ps.StartsPeriod(period.Period.Micros()) {
		effect.Outcome = counter.Applied
		return effect, nil
	}

	// Adding 0 to the total checks and stores the receipt. It also creates a missing total, whose record would
	// otherwise look like a deletion.
	total := *e
	total.Counter.Period = 0
	total.Value = 0
	if e.Receipt != "" {
		total.Receipt = codec.PeriodReceipt(e.Receipt, period.Period)
	}
	if effect, err = cs.addWithPeriod(&total, counter.Bounds{}, period, e.Value); err != nil || !effect.Changed {
		return effect, err
	}

	// The result describes the period, and not the total.
	current, err := cs.state.Get(cs.ref(&period), cs.meta.clock.Now)
	effect.Value = current.Value
	effect.Before = counter.Counter{Value: current.Value - e.Value, Exists: current.Value != e.Value}
	return effect, err
}

// addToPeriod adds to the period of c, which must be kept. The caller must also mark the total as changed.
func (cs *counterSet) addToPeriod(c graph.CounterRef, delta int64, cause graph.Cause) error {
	value, err := cs.state.ApplyDerived(cs.ref(&c), delta)
	if err != nil {
		return fmt.Errorf("counter %v metric %d period %v: %w", c.Vertex, c.Metric, c.Period, err)
	}

	if isNew := value == delta && delta != 0; isNew {
		if err := cs.periodCreated(c); err != nil {
			return err
		}
	}

	cs.markChanged(c, value-delta, cause)
	return cs.onMetricChanged(c, graph.Difference(value, value-delta))
}

// changePeriod adds to the period of c without changing the total. It does nothing unless that period is kept.
func (cs *counterSet) changePeriod(c graph.CounterRef, delta int64, cause graph.Cause) error {
	if delta == 0 || !cs.periodsOf(&c).Keeps(c.Period, cs.meta.clock.Now) {
		return nil
	}

	if err := cs.markTotalChanged(c, cause); err != nil {
		return err
	}
	return cs.addToPeriod(c, delta, cause)
}

// markTotalChanged arranges for a record of the total of c, even if that keeps its value. Each change of a period needs
// one, because only that record tells tokens and rankings that the slot has changed.
func (cs *counterSet) markTotalChanged(c graph.CounterRef, cause graph.Cause) error {
	total := graph.CounterRef{Vertex: c.Vertex, Metric: c.Metric}
	current, err := cs.state.Get(cs.ref(&total), cs.meta.clock.Now)
	if err != nil {
		return err
	}

	cs.markChanged(total, current.Value, cause)
	return nil
}

// setPeriod is like changePeriod, but sets the value. The metric must have periods.
func (cs *counterSet) setPeriod(c graph.CounterRef, value int64, cause graph.Cause) error {
	old, err := cs.state.Get(cs.ref(&c), cs.meta.clock.Now)
	if err != nil {
		return err
	}
	return cs.changePeriod(c, value-old.Value, cause)
}

// readPeriods returns the periods of a metric that are kept and are not 0.
func (cs *counterSet) readPeriods(c graph.CounterRef, ps *graph.Periods) ([]graph.PeriodValue, error) {
	ranges, err := cs.findPeriods(c, ps)
	if err != nil {
		return nil, err
	}
	return cs.readRanges(c, ps, ranges)
}

// readRanges is like readPeriods, but takes the result of findPeriods.
func (cs *counterSet) readRanges(
	c graph.CounterRef, ps *graph.Periods, ranges codec.PeriodIndex,
) (values []graph.PeriodValue, err error) {
	for _, r := range ranges {
		cs.work.charge(seekWork * (1 + ps.Len(r)/codec.PeriodsPerRow))

		for c.Period = r.Since; c.Period < r.Until; c.Period = ps.Next(c.Period) {
			current, err := cs.state.Get(cs.ref(&c), cs.meta.clock.Now)
			if err != nil {
				return nil, err
			}
			if current.Exists && c.Period != 0 {
				values = append(values, graph.PeriodValue{Period: c.Period, Value: current.Value})
			}
		}
	}
	return values, nil
}

// removePeriods deletes all periods of a metric. ranges is the result of findPeriods.
func (cs *counterSet) removePeriods(
	c graph.CounterRef, ps *graph.Periods, ranges codec.PeriodIndex, cause graph.Cause,
) error {
	values, err := cs.readRanges(c, ps, ranges)
	if err != nil {
		return err
	}
	if cs.meta.featureLevel >= boundedEditsLevel {
		cs.work.charge(seekWork * len(values))
	}

	for _, v := range values {
		period := c
		period.Period = v.Period
		if err := cs.changePeriod(period, -v.Value, cause); err != nil {
			return err
		}
	}
	return cs.removeExpiredPeriods(c, ps)
}

// removeExpiredPeriods deletes the expired periods of a metric that share their row with a kept one. The row would
// otherwise hold the ID of a deleted vertex until its last period has expired.
func (cs *counterSet) removeExpiredPeriods(c graph.CounterRef, ps *graph.Periods) error {
	c.Period = ps.Stored(cs.meta.clock.Now).Since
	firstKept := codec.AppendPeriodRef(&c, ps.Calendar, nil)
	return cs.state.RemoveFieldsBefore(firstKept)
}

// applyTrimPeriods applies CmdTrimPeriods. The schema or the shard's slots may have changed since it was proposed.
func (cs *counterSet) applyTrimPeriods(keys [][]byte) error {
	cs.work.charge(len(keys) * seekWork)
	for _, key := range keys {
		row, ok := codec.ParsePeriodKey(key)
		slot := graph.SlotOf(row.Vertex)
		if !ok || !cs.meta.serves(slot) || row.IsKept(cs.meta.schema, cs.meta.clock.Now) {
			continue
		}

		end := counter.Ref{Slot: uint16(slot), Row: key, Field: max(codec.PeriodsPerRow, codec.MaxIndexRanges)}
		if err := cs.state.RemoveFieldsBefore(end); err != nil {
			return err
		}
	}
	return nil
}
