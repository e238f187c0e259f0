package state

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/counter"
)

// The functions in this file maintain the codec.PeriodIndex of each metric that has periods and is not derived. An
// increment reads the index only if it creates its period.

// hasPeriodIndex reports whether the shard maintains an index for c, which must have periods. No command searches the
// periods of a derived counter.
func (cs *counterSet) hasPeriodIndex(c *graph.CounterRef) bool {
	def, _ := cs.meta.schema.MetricByID(c.Vertex.Type, c.Metric)
	return cs.meta.featureLevel >= codec.PeriodIndexLevel && !def.Derived
}

// findPeriods returns the ranges in which a metric may have periods that are kept, including future ones.
func (cs *counterSet) findPeriods(c graph.CounterRef, ps *graph.Periods) (x codec.PeriodIndex, _ error) {
	now := cs.meta.clock.Now
	stored := ps.Stored(now)
	if !cs.hasPeriodIndex(&c) {
		return codec.PeriodIndex{stored}, nil
	}

	cs.work.charge(seekWork)
	fields, err := cs.state.GetRow(codec.AppendPeriodIndexRef(&c, ps.Calendar, nil))
	if err != nil {
		return nil, err
	}
	if len(fields) > 0 {
		for _, field := range fields {
			x = x.AppendField(field)
		}
		return x.From(stored.Since), nil
	}

	c.Period = 0
	total, err := cs.state.Get(cs.ref(&c), now)
	if err != nil || !total.Exists {
		return nil, err
	}

	// The metric is older than its index, so it may also have been incremented before the clock was set back.
	x = codec.PeriodIndex{stored}
	if wrong := cs.log.clock.rewoundFrom; wrong > now {
		x = x.With(ps.Stored(wrong))
	}
	return x, nil
}

// periodCreated adds the period of c to the index. It adds the period's whole row, so that most periods need no write.
func (cs *counterSet) periodCreated(c graph.CounterRef) error {
	if !cs.hasPeriodIndex(&c) {
		return nil
	}

	ps := cs.periodsOf(&c)
	x, err := cs.findPeriods(c, ps)
	if err != nil {
		return err
	}

	row, _ := codec.PeriodRowOf(&c, ps.Calendar)
	first, end := row.Period(ps.Calendar, 0), row.Period(ps.Calendar, codec.PeriodsPerRow)
	x = x.With(graph.PeriodRange{Since: first, Until: end})
	return cs.state.PutRow(codec.AppendPeriodIndexRef(&c, ps.Calendar, nil), x.Fields())
}

// totalEdited creates or deletes the index of a metric if e has done that to its total.
func (cs *counterSet) totalEdited(e *graph.CounterEdit, res counter.EditResult) error {
	isRemoved := e.Kind == counter.Remove && res.Outcome == counter.Applied
	isCreated := res.Changed && !res.Before.Exists
	if !isRemoved && !isCreated {
		return nil
	}

	ps := cs.periodsOf(&e.Counter)
	if ps == nil || !cs.hasPeriodIndex(&e.Counter) {
		return nil
	}

	index := codec.AppendPeriodIndexRef(&e.Counter, ps.Calendar, nil)
	if isRemoved {
		return cs.state.PutRow(index, nil)
	}

	// The index has outlived an earlier total if that has expired.
	fields, err := cs.state.GetRow(index)
	if err != nil || len(fields) > 0 {
		return err
	}
	return cs.state.PutRow(index, codec.PeriodIndex{}.Fields())
}
