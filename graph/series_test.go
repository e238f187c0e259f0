package graph_test

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
)

func seriesPeriods(opts graph.SeriesOptions, w graph.Window, now time.Time) ([]graph.Window, error) {
	calendar, err := new(graph.Schema).SeriesCalendar(opts)
	if err != nil {
		return nil, err
	}
	return calendar.Periods(w, now.UnixMicro())
}

// startsPeriod is the model. It reports whether the clocks of package time begin a period at t.
func startsPeriod(t time.Time, opts graph.SeriesOptions) bool {
	isNewDay := t.Day() != t.Add(-time.Minute).Day()
	switch opts.Step {
	case graph.ByHour:
		return t.Minute() == 0
	case graph.ByWeek:
		return isNewDay && strings.EqualFold(t.Weekday().String(), cmp.Or(opts.WeekStart, "monday"))
	case graph.ByMonth:
		return isNewDay && t.Day() == 1
	}
	return isNewDay
}

// Each case walks past a change of the clocks, and compares the series up to that moment with the model.
func TestSeriesFollowsTheClocksOfItsZone(t *testing.T) {
	for _, test := range []struct {
		zone   string
		offset time.Duration
		start  string
	}{
		{zone: "Europe/Berlin", start: "2026-02-25"},
		{zone: "Europe/Berlin", start: "2026-09-25"},
		{zone: "America/Santiago", start: "2026-08-25"}, // It skips midnight.
		{zone: "America/Havana", start: "2026-09-25"},   // Midnight happens twice.
		{zone: "Pacific/Apia", start: "2011-11-27"},     // It skips December 30.
		{zone: "Asia/Kathmandu", start: "2028-01-25"},
		{offset: -210 * time.Minute, start: "2026-11-25"},
	} {
		location := time.FixedZone("", int(test.offset.Seconds()))
		if test.zone != "" {
			_, location = loadZone(t, test.zone)
		}
		start, err := time.ParseInLocation(time.DateOnly, test.start, location)
		if err != nil {
			t.Fatal(err)
		}

		for _, opts := range []graph.SeriesOptions{
			{Step: graph.ByHour}, {Step: graph.ByDay}, {Step: graph.ByMonth},
			{Step: graph.ByWeek}, {Step: graph.ByWeek, WeekStart: "sunday"},
		} {
			opts.TimeZone, opts.UTCOffset = test.zone, test.offset
			checkSeriesFrom(t, opts, start.Add(15*time.Minute))
		}
	}
}

func checkSeriesFrom(t *testing.T, opts graph.SeriesOptions, start time.Time) {
	t.Helper()
	days := 100
	if opts.Step == graph.ByHour {
		days = 40
	}

	var want []graph.Window
	var previous int64
	for at := start; at.Before(start.AddDate(0, 0, days)); at = at.Add(15 * time.Minute) {
		if !startsPeriod(at, opts) {
			continue
		}
		if previous != 0 {
			want = append(want, graph.Window{Since: previous, Until: at.UnixMicro()})
		}
		previous = at.UnixMicro()
	}

	lastMoment := time.UnixMicro(previous - 1)
	for w, now := range map[graph.Window]time.Time{
		{Since: start.UnixMicro(), Until: math.MaxInt64}: lastMoment,
		{Since: want[0].Since, Until: math.MaxInt64}:     time.UnixMicro(want[len(want)-1].Since),
		{Since: want[0].Since, Until: previous}:          lastMoment.AddDate(1, 0, 0),
		{Since: want[0].Since, Until: previous + 1e14}:   lastMoment,
	} {
		if got, err := seriesPeriods(opts, w, now); err != nil || !slices.Equal(got, want) {
			t.Errorf("%+v, window %v: got %d periods and the error %v, want the model's %d",
				opts, w, len(got), err, len(want))
		}
	}
}

func TestSeriesWindowIsExactOrRefused(t *testing.T) {
	_, berlin := loadZone(t, "Europe/Berlin")
	march := func(day, hour int) int64 { return time.Date(2026, time.March, day, hour, 0, 0, 0, berlin).UnixMicro() }
	now := time.UnixMicro(march(31, 12))
	days := graph.SeriesOptions{Step: graph.ByDay, TimeZone: "Europe/Berlin"}
	const open = math.MaxInt64

	for w, want := range map[graph.Window]int{
		{Since: march(24, 12), Until: open}:         7,
		{Since: march(31, 9), Until: open}:          1,
		{Since: march(30, 0), Until: march(31, 13)}: 2,
		{Since: march(31-999, 0), Until: open}:      graph.MaxSeriesPeriods,
	} {
		got, err := seriesPeriods(days, w, now)
		if err != nil || len(got) != want || got[want-1].Until != march(32, 0) {
			t.Errorf("window %v: got %d periods and the error %v, want %d that end with today", w, len(got), err, want)
		}
	}

	refused := func(opts graph.SeriesOptions, w graph.Window, field, want string) {
		t.Helper()
		_, err := seriesPeriods(opts, w, now)
		e, ok := errors.AsType[*graph.InvalidError](err)
		if !ok || e.Field != field || !strings.Contains(e.Error(), want) {
			t.Errorf("%+v, window %v: got %v, want an error for %s with %q", opts, w, err, field, want)
		}
	}

	const nearest = "2026-03-29T00:00:00+01:00 or 2026-03-30T00:00:00+02:00"
	refused(days, graph.Window{Since: march(29, 1), Until: march(31, 0)}, "window.since", nearest)
	refused(days, graph.Window{Since: march(28, 0), Until: march(29, 23)}, "window.until", nearest)
	refused(days, graph.Window{Since: march(28, 0), Until: march(31, 11)}, "window.until", "inside a period")
	refused(days, graph.Window{Since: march(28, 0), Until: march(28, 0)}, "window.until", "no period")
	refused(days, graph.Window{Since: march(32, 0), Until: open}, "window.since", "after the current period")
	refused(days, graph.Window{Since: march(31-1000, 0), Until: open}, "window", "at most 1000 periods")
	refused(days, graph.AllTime(), "window.since", "needs a start")

	today := graph.Window{Since: march(31, 0), Until: open}
	refused(graph.SeriesOptions{TimeZone: "Berlin"}, today, "time_zone", "Europe/Berlin")
	refused(graph.SeriesOptions{TimeZone: "UTC", UTCOffset: time.Hour}, today, "utc_offset_seconds", "not both")
	refused(graph.SeriesOptions{UTCOffset: 8 * time.Second}, today, "utc_offset_seconds", "whole minutes")
	refused(graph.SeriesOptions{UTCOffset: -19 * time.Hour}, today, "utc_offset_seconds", "-64800")
	refused(graph.SeriesOptions{Step: graph.ByMonth, WeekStart: "sunday"}, today, "week_start", "WEEK")
	refused(graph.SeriesOptions{Step: graph.ByWeek, WeekStart: "Sun"}, today, "week_start", "monday to sunday")
}
