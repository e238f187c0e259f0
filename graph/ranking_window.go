package graph

import (
	"slices"
	"strings"
	"time"
)

// A calendarUnit is a span of whole days that has a name.
type calendarUnit int

const (
	calendarDay calendarUnit = iota
	calendarWeek
	calendarMonth
)

// A namedWindow is the window of a ranking that covers the current or the previous day, week or month.
type namedWindow struct {
	name       string
	unit       calendarUnit
	isPrevious bool
	reach      time.Duration // the most days from its start to the end of the current day
	weekStart  time.Weekday
}

var namedWindows = []namedWindow{
	{name: "today", unit: calendarDay, reach: day},
	{name: "yesterday", unit: calendarDay, isPrevious: true, reach: 2 * day},
	{name: "this_week", unit: calendarWeek, reach: 7 * day},
	{name: "last_week", unit: calendarWeek, isPrevious: true, reach: 14 * day},
	{name: "this_month", unit: calendarMonth, reach: 31 * day},
	{name: "last_month", unit: calendarMonth, isPrevious: true, reach: 62 * day},
}

// findNamedWindow returns nil if no window has the name. Its weeks start on Monday.
func findNamedWindow(name string) *namedWindow {
	i := slices.IndexFunc(namedWindows, func(w namedWindow) bool { return w.name == name })
	if i < 0 {
		return nil
	}

	w := namedWindows[i]
	w.weekStart = time.Monday
	return &w
}

// namesOfWindows lists the named windows for an error message.
func namesOfWindows() string {
	var names []string
	for _, w := range namedWindows {
		names = append(names, w.name)
	}
	return strings.Join(names, ", ")
}

// parseWeekday reads the English name of a day, in lower case.
func parseWeekday(name string) (time.Weekday, bool) {
	for d := time.Sunday; d <= time.Saturday; d++ {
		if strings.ToLower(d.String()) == name {
			return d, true
		}
	}
	return 0, false
}

// at returns the times that w covers at the time now, in a calendar of days.
func (w *namedWindow) at(days Calendar, now int64) Window {
	current := w.containing(days, now)
	if w.isPrevious {
		return w.containing(days, current.Since-1)
	}
	return current
}

// containing returns the day, the week or the month that contains t, in a calendar of days.
func (w *namedWindow) containing(days Calendar, t int64) Window {
	first := time.UnixMicro(days.Ordinal(t) * day.Microseconds()).UTC() // It stands for the date.
	next := first.AddDate(0, 0, 1)
	switch w.unit {
	case calendarWeek:
		first = first.AddDate(0, 0, -int(first.Weekday()-w.weekStart+7)%7)
		next = first.AddDate(0, 0, 7)
	case calendarMonth:
		first = first.AddDate(0, 0, 1-first.Day())
		next = first.AddDate(0, 1, 0)
	}
	return Window{Since: days.TimeOf(first), Until: days.TimeOf(next)}
}
