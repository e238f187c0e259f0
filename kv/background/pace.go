// Package background holds the rule for the speed of jobs, expiry, backfills and moves: background work slows down only
// for waiting callers.
//
// [Callers] notices whether there are any. Without them, work takes large steps and never rests. With them, it takes
// small steps, because a write queues behind a step. It also rests for half of the time, and keeps to a rate that
// leaves the callers most of the machine. A worker asks its [Policy] for the [Pace] before each step, so the first of
// a series of callers waits for the steps that are under way, and the others do not.
package background

import (
	"cmp"
	"time"
)

const (
	// shareBesideCallers is the part of the time that work may take while callers are waiting.
	shareBesideCallers = 0.5
	// maxStepsPerSecond is how frequent the steps of work with a rate limit become before they grow.
	maxStepsPerSecond = 200
)

// A Policy applies the rule to one kind of work. Its rates are in units per second, such as edges or bytes. The zero
// value never slows work down.
type Policy struct {
	Callers *Callers
	// Floor is the rate to which work slows down for callers. If it is 0, work only rests.
	Floor int64
	// Limit is a rate that an operator has chosen, or 0. It applies with and without callers, and replaces Floor.
	Limit int64
}

// Pace returns the pace of the next step.
func (p Policy) Pace() Pace {
	if p.Callers.AreWaiting() {
		return p.SlowPace()
	}
	return Pace{Rate: p.Limit, Share: 1}
}

// SlowPace returns the pace beside callers. It also suits work whose results are piling up in a queue.
func (p Policy) SlowPace() Pace {
	return Pace{Rate: cmp.Or(p.Limit, p.Floor), Share: shareBesideCallers}
}

// A Pace is the speed that work may have at one moment.
type Pace struct {
	Rate  int64   // the most units per second, or 0 for no limit
	Share float64 // the part of the time that the work may take, which is above 0 and at most 1
}

// Step returns the size of the next step, which is from small to large units.
func (p Pace) Step(small, large int) int {
	switch {
	case p.Share < 1:
		return small
	case p.Rate == 0:
		return large
	}
	return max(small, int(min(p.Rate/maxStepsPerSecond, int64(large))))
}

// Rest returns how long to pause after a step that has processed the given units in the given time.
func (p Pace) Rest(units int, worked time.Duration) time.Duration {
	period := time.Duration(float64(worked) / p.Share)
	if p.Rate > 0 {
		period = max(period, time.Duration(units)*time.Second/time.Duration(p.Rate))
	}
	return period - worked
}
