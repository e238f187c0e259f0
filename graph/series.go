package graph

import (
	"fmt"
	"math"
	"time"
)

// MaxSeriesPeriods limits the periods in a series of edge counts, each of which costs one count. It allows a month of
// hours, or two years of days.
const MaxSeriesPeriods = 1000

// A SeriesStep is the length of the periods in a series of edge counts.
type SeriesStep int

// The steps of a series.
const (
	ByHour SeriesStep = iota
	ByDay
	ByWeek
	ByMonth
)

// SeriesOptions describes a SeriesCalendar. Its zone is UTC by default.
type SeriesOptions struct {
	Step      SeriesStep
	TimeZone  string        // an IANA name
	UTCOffset time.Duration // east of UTC; it excludes TimeZone
	WeekStart string        // the English name of a day, in lower case; Monday by default
}

// A SeriesCalendar divides time into the periods of a series of edge counts. Unlike a Calendar, it knows weeks and
// months.
type SeriesCalendar struct {
	base Calendar     // of hours or days
	span *namedWindow // the week or the month that joins the days of base, or nil
}

// SeriesCalendar returns the calendar that opts describes. The error is an *InvalidError.
func (s *Schema) SeriesCalendar(opts SeriesOptions) (c *SeriesCalendar, err error) {
	c = new(SeriesCalendar)
	switch opts.Step {
	case ByWeek:
		c.span = &namedWindow{unit: calendarWeek, weekStart: time.Monday}
	case ByMonth:
		c.span = &namedWindow{unit: calendarMonth}
	}

	if opts.WeekStart != "" {
		weekday, ok := parseWeekday(opts.WeekStart)
		switch {
		case opts.Step != ByWeek:
			return nil, Invalidf("week_start", "only with the step WEEK", "the periods are not weeks; remove it")
		case !ok:
			return nil, Invalidf("week_start", "monday to sunday", "unknown day %.64q", opts.WeekStart)
		}
		c.span.weekStart = weekday
	}

	c.base, err = s.seriesBase(opts)
	return c, err
}

// seriesBase returns the hours or the days of the zone that opts names.
func (s *Schema) seriesBase(opts SeriesOptions) (_ Calendar, err error) {
	step := day
	if opts.Step == ByHour {
		step = time.Hour
	}

	switch offset := opts.UTCOffset; {
	case offset != 0 && opts.TimeZone != "":
		return Calendar{}, Invalidf("utc_offset_seconds", "time_zone or utc_offset_seconds, but not both",
			"a named time zone has its own offsets; remove one of the two")
	case offset%time.Minute != 0 || offset.Abs() > maxUTCOffsetSeconds*time.Second:
		allowed := fmt.Sprintf("whole minutes from -%[1]d to %[1]d seconds", maxUTCOffsetSeconds)
		return Calendar{}, Invalidf("utc_offset_seconds", allowed, "got %d", offset/time.Second)
	case opts.TimeZone == "":
		return Calendar{Step: step, Offset: offset}, nil
	}

	// The schema's version of a zone comes first, so that a series has the same days as the metrics and rankings.
	zone, ok := s.Zone(opts.TimeZone)
	if !ok {
		if zone, err = LoadZone(opts.TimeZone); err != nil {
			return Calendar{}, Invalidf("time_zone", "an IANA name with its capitals, such as Europe/Berlin or UTC",
				"unknown time zone %.64q", opts.TimeZone)
		}
	}
	return zone.Calendar(step), nil
}

// Periods returns the periods that w selects at the time now, oldest first. There is at least one, and none follows the
// current one. The error is an *InvalidError.
//
// Without an end, w selects the periods that begin at or after its start, or else the current one. With an end, its
// start must be that of a period, and so must its end if that has passed.
func (c *SeriesCalendar) Periods(w Window, now int64) (periods []Window, _ error) {
	w, err := c.align(w, now)
	if err != nil {
		return nil, err
	}

	for t := w.Since; t < w.Until; t = periods[len(periods)-1].Until {
		if len(periods) == MaxSeriesPeriods {
			return nil, Invalidf("window", fmt.Sprintf("at most %d periods", MaxSeriesPeriods),
				"the series is too long; end the window by %s, start it later, or use a longer step", c.format(t))
		}
		periods = append(periods, c.containing(t))
	}
	return periods, nil
}

// align returns a window that is not empty, and that runs from the start of the first period that w selects into the
// last one.
func (c *SeriesCalendar) align(w Window, now int64) (Window, error) {
	current := c.containing(now)
	switch {
	case w.Since < StartOf1971:
		return w, Invalidf("window.since", "a time after 1970", "a series needs a start; set one, such as 30 days ago")
	case w.Since >= current.Until:
		return w, Invalidf("window.since", "a time before "+c.format(current.Until),
			"the series starts after the current period; start it earlier")
	case w.Since >= w.Until:
		return w, Invalidf("window.until", "a time after window.since", "the series has no period; end it later")
	case w.Until == math.MaxInt64:
		return Window{Since: min(c.containing(w.Since-1).Until, current.Since), Until: current.Until}, nil
	}

	if err := c.checkBound("window.since", w.Since); err != nil {
		return w, err
	}
	if w.Until > now {
		return Window{Since: w.Since, Until: current.Until}, nil
	}
	return w, c.checkBound("window.until", w.Until)
}

// checkBound returns an error that names the nearest valid bounds, unless a period starts at t.
func (c *SeriesCalendar) checkBound(field string, t int64) error {
	p := c.containing(t)
	if p.Since == t {
		return nil
	}

	allowed := fmt.Sprintf("the start of a period, such as %s or %s; to read until now, omit the end",
		c.format(p.Since), c.format(p.Until))
	return Invalidf(field, allowed, "%s is inside a period, whose count would be incomplete", c.format(t))
}

// containing returns the period that contains t.
func (c *SeriesCalendar) containing(t int64) Window {
	if c.span != nil {
		return c.span.containing(c.base, t)
	}

	p := c.base.PeriodOf(t)
	return Window{Since: p.Micros(), Until: c.base.Next(p).Micros()}
}

func (c *SeriesCalendar) format(t int64) string { return c.base.Local(t).Format(time.RFC3339Nano) }
