package graph

import (
	"math"
	"time"
)

// These limit the result of Calendar.ZoneCode for a named zone, which is above all offsets in minutes.
const (
	firstZoneCode = 1 << 12
	maxZoneID     = math.MaxInt16 - firstZoneCode
)

// A Period identifies a period of a calendar by its start, in minutes since 1970. The value 0 stands for the total.
type Period uint32

// Micros returns the start of p in Unix microseconds.
func (p Period) Micros() int64 { return int64(p) * time.Minute.Microseconds() }

// String returns the start of p in RFC 3339 format, in UTC.
func (p Period) String() string { return formatInUTC(p.Micros()) }

// periodAt returns the period that starts at t, or 0 if t is not after 1970.
func periodAt(t int64) Period { return Period(max(t, 0) / time.Minute.Microseconds()) }

// A PeriodRange holds the periods that start at or after Since, and before Until.
type PeriodRange struct{ Since, Until Period }

// A Calendar divides time into periods, which are counted from midnight on January 1, 1970 in its time zone. All times
// are in Unix microseconds.
//
// With a Zone, a period of whole days begins when the clocks first reach its date, so a day can have 23 or 25 hours.
// Any other period has a constant length and is aligned to Offset. Zone then only gives its times their names.
type Calendar struct {
	Step   time.Duration // a whole number of hours
	Offset time.Duration // east of UTC, a whole number of minutes
	Zone   *Zone         // nil for a fixed zone
}

// FollowsZone reports whether the periods begin by the clocks of Zone, and so can differ in length.
func (c Calendar) FollowsZone() bool { return c.Zone != nil && c.Step%day == 0 }

// HasSamePeriods reports whether c and other divide time in the same way. Two versions of a zone count as the same,
// because a schema change never alters the past of a zone.
func (c Calendar) HasSamePeriods(other Calendar) bool {
	if c.FollowsZone() && other.FollowsZone() {
		return c.Step == other.Step && c.Zone.Name == other.Zone.Name
	}
	return c.Step == other.Step && c.Offset == other.Offset && c.FollowsZone() == other.FollowsZone()
}

// ZoneCode tells apart the calendars with one step that a cluster has ever had. For a fixed zone, it is the offset in
// minutes.
func (c Calendar) ZoneCode() int16 {
	if c.FollowsZone() {
		return firstZoneCode + int16(c.Zone.id)
	}
	return int16(c.Offset / time.Minute)
}

// ZoneName returns the name of the time zone, such as Europe/Berlin, UTC+08:00 or UTC.
func (c Calendar) ZoneName() string {
	switch {
	case c.Zone != nil:
		return c.Zone.Name
	case c.Offset != 0:
		return c.Local(0).Format("UTC" + utcOffsetLayout)
	}
	return "UTC"
}

// Days returns the calendar of days that has the time zone of c.
func (c Calendar) Days() Calendar {
	if c.Zone != nil {
		return c.Zone.Calendar(day)
	}
	return Calendar{Step: day, Offset: c.Offset}
}

// Divides reports whether each period of days, a result of Days, consists of whole periods of c.
func (c Calendar) Divides(days Calendar) bool {
	switch {
	case day%c.Step != 0:
		return false
	case c.FollowsZone():
		return c.HasSamePeriods(days)
	case days.Zone != nil:
		return days.Zone.isAlignedTo(c)
	}
	return (days.Offset-c.Offset)%c.Step == 0
}

// PeriodOf returns the period that contains t. It returns 0 if that period does not start after 1970.
func (c Calendar) PeriodOf(t int64) Period { return c.Nth(c.Ordinal(t)) }

// FirstFrom returns the first period that starts at or after t.
func (c Calendar) FirstFrom(t int64) Period { return c.Next(c.PeriodOf(max(t, 0) - 1)) }

// StartsPeriod reports whether a period starts at t.
func (c Calendar) StartsPeriod(t int64) bool { return t > 0 && c.PeriodOf(t).Micros() == t }

// Next returns the period after p, whose start is the end of p.
func (c Calendar) Next(p Period) Period {
	if !c.FollowsZone() {
		return p + Period(c.Step/time.Minute)
	}
	return c.Nth(c.Ordinal(p.Micros()) + 1)
}

// Len returns the number of periods in r.
func (c Calendar) Len(r PeriodRange) int {
	if !c.FollowsZone() {
		return int(r.Until-r.Since) / int(c.Step/time.Minute)
	}

	// A zone that moves across the date line skips a day, which has an ordinal but is no period.
	since, until := r.Since.Micros(), r.Until.Micros()
	n := c.Ordinal(until) - c.Ordinal(since)
	for _, s := range c.Zone.shiftsIn(since, until) {
		n -= max(c.Ordinal(s.at)-c.Ordinal(s.at-1)-1, 0)
	}
	return int(n)
}

// Ordinal returns the number of steps from 1970 to the period that contains t.
func (c Calendar) Ordinal(t int64) int64 {
	t = min(max(t, 0), StartOf10000)
	step := c.Step.Microseconds()
	if !c.FollowsZone() {
		return floorDiv(t+c.Offset.Microseconds(), step)
	}

	// Clocks that are set back shortly after midnight show the previous date again, but its period has ended.
	n := floorDiv(t+c.Zone.offsetAt(t), step)
	if c.Zone.firstTimeAt((n+1)*step) <= t {
		n++
	}
	return n
}

// Nth is the inverse of Ordinal. It returns 0 for a period that does not start after 1970.
func (c Calendar) Nth(ordinal int64) Period {
	wall := ordinal * c.Step.Microseconds()
	if !c.FollowsZone() {
		return periodAt(wall - c.Offset.Microseconds())
	}
	return periodAt(c.Zone.firstTimeAt(wall))
}

// Local returns t with the offset that the calendar's time zone has at that time.
func (c Calendar) Local(t int64) time.Time {
	if c.Zone == nil {
		return timeAtOffset(t, c.Offset.Microseconds())
	}
	return timeAtOffset(t, c.Zone.offsetAt(t))
}

// Format returns the start of p in RFC 3339 format, in the calendar's time zone.
func (c Calendar) Format(p Period) string { return c.Local(p.Micros()).Format(time.RFC3339) }

// TimeOf returns the first time at which the clocks of the calendar's time zone reach the date and time of day of wall.
// It ignores the zone of wall.
func (c Calendar) TimeOf(wall time.Time) int64 {
	_, seconds := wall.Zone()
	shown := wall.UnixMicro() + int64(seconds)*time.Second.Microseconds()
	if c.Zone == nil {
		return shown - c.Offset.Microseconds()
	}
	return c.Zone.firstTimeAt(shown)
}

// floorDiv returns a / b, rounded down. b must be positive.
func floorDiv(a, b int64) int64 {
	if a < 0 {
		a -= b - 1
	}
	return a / b
}
