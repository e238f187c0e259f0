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
	// zoneName is the time zone that the user has given for the source, or "".
	zoneName string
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

// setDay selects the day that starts at the given time. A date is in the time zone of the metric, unless the source
// names another.
func (p periodParser) setDay(row *Row, day string) error {
	start, err := p.times.parse([]byte(day))
	if err != nil {
		return rejectf("day: %v", err)
	}

	days := graph.Calendar{Step: 24 * time.Hour}
	if _, ps := p.metricOf(row); ps != nil {
		days = ps.Days()
	}
	if p.times.usedZone && (p.zoneName == "" || p.zoneName == days.ZoneName()) {
		written, _ := p.times.parseAsWritten([]byte(day)) // It has just been parsed.
		start = days.TimeOf(written.Time)
	}

	switch {
	case start < graph.StartOf1971:
		return rejectf("day: %.80q is in 1970; %s", day, dayNumberAdvice)
	case days.StartsPeriod(start):
		return p.setPeriod(row, start, days.FirstFrom(start+1).Micros())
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
	if ps == nil {
		return rejectf("the row is a period, but %s has none; "+
			"declare a metric with `periods: {step: 1d, keep: 90d}` in the schema", name)
	}

	now := time.Now().UnixMicro()
	period := ps.PeriodOf(start)
	length := ps.Step.Microseconds()
	if ps.StartsPeriod(start) {
		length = ps.Next(period).Micros() - start
	}

	shown := cli.FormatTimeIn(start, ps.Calendar)
	switch {
	case end-start != length:
		return rejectf("the row covers %v hours, but a period of %s has %v; give the metric the step and the time "+
			"zone of the source", hoursOf(end-start), name, hoursOf(length))
	case !ps.StartsPeriod(start):
		return rejectf("the row starts at %s, but the period of %s starts at %s; "+
			"%s and the metric's time_zone or utc_offset must both be the zone in which the source counts",
			shown, name, ps.Format(period), p.syntax.mention("time-zone"))
	case start > now:
		return rejectf("the row starts at %s, which is in the future", shown)
	case start < ps.Since.Micros() && start >= now-ps.Keep.Microseconds():
		return rejectf("the row starts at %s, but the periods of %s start at %s; lower its periods.since in the schema",
			shown, name, ps.Format(ps.Since))
	}

	row.Counter.Ref.Period = &start
	row.Counter.Calendar = ps.Calendar
	if !ps.IsReadable(period, now) {
		row.Vanished = true
		row.Warning = fmt.Sprintf("skipped, because %s has no periods before %s", name, ps.Format(ps.First(now)))
	}
	return nil
}

func hoursOf(micros int64) float64 { return (time.Duration(micros) * time.Microsecond).Hours() }

// setSince records the start of the periods that an export has for the total in row.
func (p periodParser) setSince(row *Row, sinceField string) (err error) {
	if row.periodsSince, err = p.times.parse([]byte(sinceField)); err != nil {
		return rejectf("periods_since: %v", err)
	}
	return nil
}
