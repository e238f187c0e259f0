package shard

import "time"

// An alarm calls a function at a time that can be changed. Setting it to the same time again does not touch the
// runtime's timer, so it is cheap to set for every command. An alarm is not safe for concurrent use.
type alarm struct {
	ring  func()      // runs in its own goroutine
	timer *time.Timer // nil until the alarm is first set
	at    time.Time   // zero if the alarm is not set
}

// set schedules the call for at, which is delay from now. It replaces an earlier setting.
func (a *alarm) set(at time.Time, delay time.Duration) {
	switch {
	case a.timer == nil:
		a.timer = time.AfterFunc(delay, a.ring)
	case !at.Equal(a.at):
		a.timer.Reset(delay)
	}
	a.at = at
}

// stop cancels the call, unless it has already begun.
func (a *alarm) stop() {
	if !a.at.IsZero() {
		a.timer.Stop()
		a.at = time.Time{}
	}
}
