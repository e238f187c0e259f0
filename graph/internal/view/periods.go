package view

import (
	"bytes"
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// ReadPeriods calls fn with each period of r that is not 0, oldest first. c is a metric that has the given calendar.
func (v *View) ReadPeriods(
	c graph.CounterRef, calendar graph.Calendar, r graph.PeriodRange, fn func(graph.PeriodValue),
) error {
	var buf [4]graph.PeriodRange
	ranges, err := v.findPeriods(buf[:0], c, calendar, r)
	if err != nil {
		return err
	}

	for _, part := range ranges {
		if err := v.readRange(c, calendar, part, fn); err != nil {
			return err
		}
	}
	return nil
}

// findPeriods appends the parts of r in which c may have periods to x, which must be empty.
func (v *View) findPeriods(
	x codec.PeriodIndex, c graph.CounterRef, calendar graph.Calendar, r graph.PeriodRange,
) (codec.PeriodIndex, error) {
	// A derived counter has no index, and can have periods without a total.
	if def, ok := v.Schema.MetricByID(c.Vertex.Type, c.Metric); !ok || def.Derived {
		return append(x, r), nil
	}

	// The packed counts usually know that a new vertex has no total, whereas its index would need a read.
	total, err := v.Counter(&c)
	if err != nil || !total.Exists {
		return nil, err
	}

	if v.FeatureLevel >= codec.PeriodIndexLevel {
		var keyBuf, rowBuf [96]byte
		index, err := v.counterRow(rowBuf[:0], &c, codec.AppendPeriodIndexRef(&c, calendar, keyBuf[:0]).Row)
		if err != nil {
			return nil, err
		}

		for field := range uint16(index.Fields()) {
			x = x.AppendField(index.Get(field, v.Now).Value)
		}
		if index.Fields() > 0 {
			return x.Within(r), nil
		}
	}

	return append(x, r), nil
}

// readRange is like ReadPeriods, but reads every row of r.
func (v *View) readRange(
	c graph.CounterRef, calendar graph.Calendar, r graph.PeriodRange, fn func(graph.PeriodValue),
) error {
	var keyBuf, rowBuf [96]byte
	for c.Period = r.Since; c.Period < r.Until; {
		periods, _ := codec.PeriodRowOf(&c, calendar)
		row, err := v.counterRow(rowBuf[:0], &c, periods.AppendKey(keyBuf[:0]))
		if err != nil {
			return err
		}

		for end := min(periods.Period(calendar, codec.PeriodsPerRow), r.Until); c.Period < end; {
			_, field := codec.PeriodRowOf(&c, calendar) // A zone can skip a day, and so a field.
			if value := row.Get(field, v.Now).Value; value != 0 {
				fn(graph.PeriodValue{Period: c.Period, Value: value})
			}
			c.Period = calendar.Next(c.Period)
		}
	}
	return nil
}

// FindExpiredPeriods returns the keys of rows of periods that are no longer kept at the given time, starting at the key
// from. It also returns the key at which to continue, or nil at the end. It makes at most limit steps.
//
// It skips the kept rows of each metric with one seek, so its cost follows the rows that have expired.
func (v *View) FindExpiredPeriods(from []byte, now int64, limit int) (keys [][]byte, next []byte, err error) {
	it, err := v.Snapshot.NewIter(codec.DataSpan(v.Descriptor))
	if err != nil {
		return nil, nil, err
	}
	defer it.Close()

	for ok := it.SeekGE(from); ok; limit-- {
		if limit == 0 {
			return keys, bytes.Clone(it.Key()), nil
		}

		slot := binary.BigEndian.Uint16(it.Key())
		row, isPeriod := codec.ParsePeriodKey(it.Key())
		switch first := codec.SlotPeriodPrefix(slot); {
		case !isPeriod && bytes.Compare(it.Key(), first) < 0:
			ok = it.SeekGE(first)
		case !isPeriod:
			ok = it.SeekGE(codec.SlotPeriodPrefix(slot + 1))
		case row.IsKept(v.Schema, now):
			ok = it.SeekGE(row.SeriesEnd(graph.Slot(slot)))
		default:
			keys = append(keys, bytes.Clone(it.Key()))
			ok = it.Next()
		}
	}
	return keys, nil, it.Error()
}
