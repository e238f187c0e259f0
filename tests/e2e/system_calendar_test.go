package e2e

import (
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// modelZone is in no zone database. A run gives it offsets with which summer time begins near that run.
const modelZone = "Model/Summer"

// modelCalendar divides time into periods. Its times are in Unix microseconds.
type modelCalendar struct {
	step   int64
	origin int64 // the start of any period
	// summerTime, if not 0, is when the clocks of modelZone gain an hour. The periods are then its days, and the short
	// one starts at origin.
	summerTime int64
}

// newModelCalendar returns the calendar of a run that starts now. In a simulation, the first period ends within
// minutes, and the oldest one then expires. Real clocks can be off by an hour, so their runs stay in the middle of a
// longer period.
func newModelCalendar(seed int64) modelCalendar {
	now := time.Now().Truncate(time.Minute)
	if simulation == nil {
		return modelCalendar{step: (4 * time.Hour).Microseconds(), origin: now.Add(2 * time.Hour).UnixMicro()}
	}

	end := now.Add(time.Duration(1+uint64(seed)%4) * time.Minute)
	return modelCalendar{step: time.Hour.Microseconds(), origin: end.UnixMicro()}
}

// drawModelCalendar is like newModelCalendar, but gives some seeds the days of modelZone. Their first day ends at the
// same time. It is either the short day, or the one whose midnight the clocks skip.
func drawModelCalendar(seed int64) modelCalendar {
	c := newModelCalendar(seed)
	switch uint64(seed) % 5 {
	case 1:
		c.origin -= (23 * time.Hour).Microseconds()
		c.summerTime = c.origin + (2 * time.Hour).Microseconds()
	case 3:
		c.summerTime = c.origin
	default:
		return c
	}

	c.step = (24 * time.Hour).Microseconds()
	return c
}

func (c modelCalendar) hasZone() bool { return c.summerTime != 0 }

// zoneYAML returns the part of a schema that declares modelZone, or "".
func (c modelCalendar) zoneYAML() string {
	if !c.hasZone() {
		return ""
	}

	winter := c.step/2 - (c.origin+c.step/2)%c.step
	format := func(t, offset int64) string {
		zone := time.FixedZone("", int(offset/time.Second.Microseconds()))
		return time.UnixMicro(t).In(zone).Format("2006-01-02T15:04-07:00")
	}
	return fmt.Sprintf("time_zones: [{name: %s, offsets: %s %s}]\n",
		modelZone, format(0, winter), format(c.summerTime, winter+time.Hour.Microseconds()))
}

// option returns the YAML to append to the options of a metric.
func (c modelCalendar) option() string {
	west := time.Duration(c.origin%c.step) * time.Microsecond
	zone := fmt.Sprintf("utc_offset: '-%02d:%02d'", west/time.Hour, west%time.Hour/time.Minute)
	if c.hasZone() {
		zone = "time_zone: " + modelZone
	}
	return fmt.Sprintf(", periods: {step: %dh, keep: %.0fh, %s}",
		c.step/time.Hour.Microseconds(), modelKeep.Hours(), zone)
}

// startOf returns the start of the period that contains t.
func (c modelCalendar) startOf(t int64) int64 {
	origin := c.origin
	if c.hasZone() && t >= c.endOfShortDay() {
		origin = c.endOfShortDay()
	}
	return t - (t-origin%c.step)%c.step
}

// endOf returns the end of the period that contains t.
func (c modelCalendar) endOf(t int64) int64 {
	if c.hasZone() && c.startOf(t) == c.origin {
		return c.endOfShortDay()
	}
	return c.startOf(t) + c.step
}

func (c modelCalendar) endOfShortDay() int64 { return c.origin + c.step - time.Hour.Microseconds() }

// checkStart returns an error unless got is the start of a period that contains a time of s.
func (c modelCalendar) checkStart(what string, got int64, s timeSpan) error {
	if got != c.startOf(got) || got < c.startOf(s.earliest) || got > s.latest {
		return fmt.Errorf("%s: got %v, want the start of the period of a time from %v to %v",
			what, time.UnixMicro(got), time.UnixMicro(s.earliest), time.UnixMicro(s.latest))
	}
	return nil
}

// checkRankedStart checks the start of a ranking's window that includes the current period in its length.
func (c modelCalendar) checkRankedStart(got int64, length time.Duration, now timeSpan) error {
	earlierPeriods := length - time.Duration(c.step)*time.Microsecond
	return c.checkStart("the start of the window", got, now.minus(earlierPeriods))
}

// dividesPeriod reports whether w is a range that starts inside a period.
func (c modelCalendar) dividesPeriod(w *pb.Window) bool {
	return w.GetUntil() != 0 && w.GetSince() != c.startOf(w.GetSince())
}

// checkRange checks the range with which a call has answered a window at the time now.
func (c modelCalendar) checkRange(got *pb.PeriodRange, w *pb.Window, now timeSpan) error {
	first := timeSpan{now.minus(modelKeep + keepMargin).earliest, now.minus(modelKeep).latest}
	if c.dividesPeriod(w) || got.GetSince() < c.startOf(first.earliest) {
		return fmt.Errorf("the window {%v} starts inside a period or before what is kept, but was answered", w)
	}
	if w.GetSince() != 0 {
		first = now.atMost(c.endOf(w.GetSince() - 1))
	}

	last := now
	if w.GetUntil() != 0 {
		last = now.atMost(w.GetUntil() - 1)
	}
	return errors.Join(
		checkOneOf("the step", got.GetStep(), c.step),
		c.checkStart("the first period", got.GetSince(), first),
		c.checkStart("the last period", c.startOf(got.GetUntil()-1), last),
		checkOneOf("the end", got.GetUntil(), c.startOf(got.GetUntil())))
}

// mayRefuse reports whether err is the refusal of a window that divides a period, or whose first period may have
// expired at the time now.
func (c modelCalendar) mayRefuse(err error, w *pb.Window, now timeSpan) bool {
	_, details := reasonOf(err)
	isRefusal := status.Code(err) == codes.InvalidArgument && details["field"] != ""
	mayHaveExpired := w.GetSince() != 0 && c.endOf(w.GetSince()-1) < c.startOf(now.minus(modelKeep).latest)
	return isRefusal && (mayHaveExpired || c.dividesPeriod(w))
}
