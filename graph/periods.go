package graph

import (
	"fmt"
	"math"
	"time"
)

// Limits of the periods of a metric.
const (
	// MaxPeriods limits the periods that a metric keeps. It allows 100 days in steps of an hour.
	MaxPeriods = 2400

	maxStep = 366 * day

	// periodGrace is how much longer a period is stored than it may be requested. It covers the differences between
	// the clocks of a client, a gateway and a shard.
	periodGrace = time.Hour
)

// A PeriodValue is the value of a metric in one period, or its total.
type PeriodValue struct {
	Period Period
	Value  int64
}

// Periods declares that a metric keeps the sum of its increments in each period.
//
// If periods are added to an existing metric, its earlier increments are in no period. The same holds for the periods
// that had expired when Keep was raised. Since excludes both. Each shard adopts a schema at its own time, so Since is
// known only once all of them have. Until then the periods are pending; see Schema.Confirmed.
type Periods struct {
	Calendar
	Keep time.Duration
	// Since is the first period that is complete, or 0 if all are.
	Since Period

	// inheritedSince is the Since of the metric that this one sums. A schema file omits it, so that it follows that
	// metric when an operator lowers it.
	inheritedSince Period
	// pendingKeep, if not nil, is for how long before their adoption the shards have complete periods. It is negative
	// if they have none.
	pendingKeep *time.Duration
}

// First returns the oldest period that may be read at the given time, which is in Unix microseconds. It is in the
// future if the periods have just been declared.
func (ps *Periods) First(now int64) Period {
	// A client whose clock is a little behind can still ask for all that is kept.
	oldest := ps.PeriodOf(now - ps.Keep.Microseconds() - maxClockAhead)
	return max(oldest, ps.firstComplete(now))
}

// IsReadable reports whether p is a period of the calendar that is both kept and complete at the given time. These are
// the periods that a tool must copy. ps may be nil.
func (ps *Periods) IsReadable(p Period, now int64) bool {
	return ps != nil && ps.StartsPeriod(p.Micros()) && p >= ps.First(now)
}

// firstComplete returns the value that Since gets if all shards have adopted the schema by the given time.
func (ps *Periods) firstComplete(now int64) Period {
	if ps.pendingKeep == nil {
		return ps.Since
	}

	oldest := now - ps.pendingKeep.Microseconds()
	if *ps.pendingKeep < 0 { // It includes one step, but the current period may be longer or shorter than that.
		return max(ps.Since, ps.Next(ps.PeriodOf(oldest-ps.Step.Microseconds())))
	}
	return max(ps.Since, ps.PeriodOf(oldest))
}

// Stored returns the periods that a shard maintains at the given time. An edge may be a few minutes in the future, so
// they include the next period.
func (ps *Periods) Stored(now int64) PeriodRange {
	return PeriodRange{
		Since: ps.PeriodOf(now - (ps.Keep + periodGrace).Microseconds()),
		Until: ps.Next(ps.Next(ps.PeriodOf(now))),
	}
}

// Keeps reports whether a shard maintains p at the given time. The result does not depend on the time for a period in
// the future. ps may be nil.
func (ps *Periods) Keeps(p Period, now int64) bool {
	return ps != nil && p != 0 && p >= ps.Stored(now).Since
}

// Serves reports whether a shard has the exact values of r at the given time. It accepts a range that another node has
// resolved a moment ago. ps may be nil.
func (ps *Periods) Serves(r PeriodRange, now int64) bool {
	if ps == nil || r.Since > r.Until || ps.Len(r) > 2*MaxPeriods {
		return false
	}

	isAligned := ps.StartsPeriod(r.Since.Micros()) && ps.StartsPeriod(r.Until.Micros())
	return isAligned && r.Since >= ps.First(now-periodGrace.Microseconds()/2)
}

// ResolveWindow returns the periods of the metric that w selects, which never extend beyond the current one.
//
// Without a start, they begin with the oldest period that is kept. A start without an end selects the periods that
// begin at or after it, or the current one if it is in that. Any other bound in the past must be the start of a period.
// The error is an *InvalidError for the field "window".
func (d *MetricDef) ResolveWindow(w Window, now int64) (r PeriodRange, err error) {
	ps := d.Periods
	if ps == nil {
		return r, Invalidf("window", "only for a metric with periods",
			"metric %s keeps no periods; add `periods: {step: 1d, keep: 90d}` to it in the schema", d.Name)
	}
	if err := ValidateWindow(w); err != nil {
		return r, err
	}

	first, current := ps.First(now), ps.PeriodOf(now)
	r = PeriodRange{Since: ps.PeriodOf(w.Since), Until: min(ps.FirstFrom(w.Until), ps.Next(current))}
	hasSince, hasUntil := w.Since != math.MinInt64, w.Until != math.MaxInt64
	switch {
	case !hasSince && r.Until > first:
		r.Since = first
	case hasSince && !hasUntil && r.Since < current:
		r.Since = ps.FirstFrom(w.Since)
	}

	if r.Since < first {
		return r, d.tooEarlyError(first)
	}
	if hasSince && hasUntil && w.Since <= now && !ps.StartsPeriod(w.Since) {
		return r, d.insidePeriodError("window.since", w.Since)
	}
	if w.Until <= now && !ps.StartsPeriod(w.Until) {
		return r, d.insidePeriodError("window.until", w.Until)
	}

	if w.Since == w.Until || r.Until < r.Since {
		r.Until = r.Since
	}
	return r, nil
}

// tooEarlyError refuses a window that starts before first, the oldest period of the metric that can be read.
func (d *MetricDef) tooEarlyError(first Period) error {
	ps := d.Periods
	reason := fmt.Sprintf("keeps its periods for %s; start the window later", formatDuration(ps.Keep))
	switch {
	case ps.pendingKeep != nil:
		reason = "has no complete periods until every shard has adopted the schema; see `liana cluster status`"
	case first == ps.Since:
		reason = "has no complete periods that early; start the window later, " +
			"or lower periods.since and import them (see docs/data-model.md#change-the-periods)"
	}
	return Invalidf("window.since", "a time at or after "+ps.Format(first), "metric %s %s", d.Name, reason)
}

// insidePeriodError refuses a bound of a window at the time t, which would divide a period of the metric. The nearest
// bounds come early, because a long message is truncated.
func (d *MetricDef) insidePeriodError(field string, t int64) error {
	ps := d.Periods
	p := ps.PeriodOf(t)
	allowed := fmt.Sprintf("%s or %s, or another start of a period; to read until now, omit the end",
		ps.Format(p), ps.Format(ps.Next(p)))
	return Invalidf(field, allowed, "the time is inside a period of metric %s", d.Name)
}
