package datasource

import (
	"fmt"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
)

// A row of a counter holds either the total of a metric or one of its periods. Writing one never changes the other, so
// the rows can be imported in any order and any number of times.

const dayMicros = int64(24 * time.Hour / time.Microsecond)

const dayNumberAdvice = "want a date or microseconds since 1970; in a spreadsheet, format the column as dates"

// periodParser reads the period of a row that already has its counter. Its errors reject only that row.
type periodParser struct {
	schema *graph.Schema
	times  *timeParser
	syntax optionSyntax
}

// metricOf returns the name of the row's metric for messages, and its periods. Those are nil if it has none.
func (p periodParser) metricOf(row *Row) (name string, _ *graph.Periods) {
	ref := row.Counter.Ref
	t, _ := p.schema.VertexType(ref.GetVertex().GetType())
	def, ok := p.schema.Metric(t, ref.Metric)
	if !ok {
		return "a free-form counter", nil
	}
	return ref.Vertex.Type + "." + def.Name, def.Periods
}

// setDay selects the 24 hours that start at the given time.
func (p periodParser) setDay(row *Row, day string) error {
	start, err := p.times.parse([]byte(day))
	if err != nil {
		return rejectf("day: %v", err)
	}
	if start < graph.StartOf1971 {
		return rejectf("day: %.80q is in 1970; %s", day, dayNumberAdvice)
	}
	return p.setPeriod(row, start, start+dayMicros)
}

// setMoment selects the period that contains the given time.
func (p periodParser) setMoment(row *Row, moment string) error {
	at, err := p.times.parse([]byte(moment))
	if err != nil {
		return rejectf("day: %v", err)
	}
	if at < graph.StartOf1971 || at > time.Now().Add(maxFutureTime).UnixMicro() {
		return rejectf("day: %.80q is in 1970 or in the future; %s", moment, dayNumberAdvice)
	}

	_, ps := p.metricOf(row)
	if ps == nil {
		return p.setPeriod(row, at, at) // It explains the error.
	}
	period := ps.PeriodOf(at)
	return p.setPeriod(row, period.Micros(), ps.Next(period).Micros())
}

// setRange selects the time from one field until another.
func (p periodParser) setRange(row *Row, startField, endField string) error {
	start, err := p.times.parse([]byte(startField))
	if err != nil {
		return rejectf("period_start: %v", err)
	}
	end, err := p.times.parse([]byte(endField))
	if err != nil {
		return rejectf("period_end: %v", err)
	}
	return p.setPeriod(row, start, end)
}

// setPeriod rejects a range that is not exactly one period, because its value could belong to several.
func (p periodParser) setPeriod(row *Row, start, end int64) error {
	name, ps := p.metricOf(row)
	now := time.Now().UnixMicro()
	switch {
	case ps == nil:
		return rejectf("the row is a period, but %s has none; "+
			"declare a metric with `periods: {step: 1d, keep: 90d}` in the schema", name)
	case end-start != ps.Step.Microseconds():
		return rejectf("the row covers %v hours, but a period of %s has %v; give the metric that step",
			(time.Duration(end-start) * time.Microsecond).Hours(), name, ps.Step.Hours())
	case !ps.StartsPeriod(start):
		return rejectf("the row starts at %s, but the period of %s starts at %v; "+
			"%s and the metric's utc_offset must both be the offset in which the source counts",
			cli.FormatTime(start), name, ps.PeriodOf(start), p.syntax.mention("time-zone"))
	case start > now:
		return rejectf("the row starts at %s, which is in the future", cli.FormatTime(start))
	case start < ps.Since.Micros() && start >= now-ps.Keep.Microseconds():
		return rejectf("the row starts at %s, but the periods of %s start at %v; lower its periods.since in the schema",
			cli.FormatTime(start), name, ps.Since)
	}

	row.Counter.Ref.Period = &start
	if !ps.IsReadable(ps.PeriodOf(start), now) {
		row.Vanished = true
		row.Warning = fmt.Sprintf("skipped, because %s has no periods before %v", name, ps.First(now))
	}
	return nil
}

// setSince records the start of the periods that an export has for the total in row.
func (p periodParser) setSince(row *Row, sinceField string) (err error) {
	if row.periodsSince, err = p.times.parse([]byte(sinceField)); err != nil {
		return rejectf("periods_since: %v", err)
	}
	return nil
}
