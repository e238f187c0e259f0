// Package polltest lets a test wait for a condition that nothing signals.
//
// A test package declares one Poller that suits the cost of its conditions:
//
//	var poll = polltest.Poller{Interval: time.Millisecond, Timeout: time.Minute}
//
// A condition runs on the caller's goroutine, so it may call t.Fatal and assign to the caller's
// variables. In a testing/synctest bubble, a Poller uses the fake clock.
package polltest

import (
	"errors"
	"testing"
	"time"
)

// Poller repeats a check until it passes. It always makes at least one attempt.
type Poller struct {
	// Interval is the pause between attempts. It must be positive.
	Interval time.Duration
	// Timeout is the time after which a failed attempt is final. It does not interrupt an attempt.
	// Choose a long one, because tests run on busy machines.
	Timeout time.Duration
}

// Within returns a copy of p with another timeout.
func (p Poller) Within(timeout time.Duration) Poller {
	p.Timeout = timeout
	return p
}

var errFalse = errors.New("the condition is false")

// Until waits until ok returns true. After the timeout, it ends the test with a message that
// includes what.
func (p Poller) Until(t testing.TB, what string, ok func() bool) {
	t.Helper()
	p.UntilSuccess(t, what, func() error {
		if !ok() {
			return errFalse
		}
		return nil
	})
}

// UntilSuccess waits until f returns nil. After the timeout, it ends the test with a message that
// includes what and the last error.
func (p Poller) UntilSuccess(t testing.TB, what string, f func() error) {
	t.Helper()
	if err := p.Retry(f); err != nil {
		t.Fatalf("timed out after %v waiting for %q: %v", p.Timeout, what, err)
	}
}

// Retry calls f until it returns nil or the timeout passes, and returns its last result. It does not
// end the test, so any goroutine may call it.
func (p Poller) Retry(f func() error) error {
	deadline := time.Now().Add(p.Timeout)
	for {
		err := f()
		if err == nil || time.Now().After(deadline) {
			return err
		}
		time.Sleep(p.Interval)
	}
}
