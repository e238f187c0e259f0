package shard

import (
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/kv/shard/internal/transport"
)

// Clock returns the wall time and a monotonic reading that is unaffected by changes to the wall
// clock.
type Clock func() (wall time.Time, monotonic time.Duration)

// SystemClock returns a Clock backed by time.Now.
func SystemClock() Clock {
	start := time.Now()
	return func() (time.Time, time.Duration) {
		now := time.Now()
		return now, now.Sub(start)
	}
}

const (
	// maxMicroseconds is the largest timestamp that a Raft log entry may have.
	maxMicroseconds = transport.MaxMicroseconds
	// clockSampleInterval is how often a leader samples the voters' wall clocks, in µs.
	clockSampleInterval = int64(time.Minute / time.Microsecond)
	// maxClockStep is the largest wall clock change that is accepted immediately, in µs.
	maxClockStep = int64(time.Second / time.Microsecond)
	// clockJumpSamples is the number of consecutive samples that must agree before a wall clock
	// change larger than maxClockStep is accepted.
	clockJumpSamples = 3
)

// leaderClock assigns timestamps to the Raft log entries of one term. The clock starts at the median of the
// voters' wall clocks, sampled from at least a majority, and advances with the local monotonic clock. It is
// resynchronized with the voters once per minute. It never stops or runs backward: if it is ahead of the
// voters' clocks, it runs at half speed until they catch up. All times are in µs.
type leaderClock struct {
	read   Clock // only the monotonic reading is used
	opened int64 // monotonic reading at the start of the term
	offset int64 // accepted difference between wall and monotonic time

	last      int64 // most recently assigned log time
	lastMono  int64 // monotonic reading at the last timestamp
	sampledAt int64 // monotonic reading when the voters' clocks were last sampled

	jumpOffset  int64 // offset after a suspected clock jump, not yet accepted
	jumpSamples int   // consecutive samples that agreed with jumpOffset
}

// newLeaderClock returns the clock for a term that starts now. offset is wall time minus monotonic time.
func newLeaderClock(read Clock, offset int64) *leaderClock {
	c := &leaderClock{read: read, offset: offset}
	mono := c.now()
	c.last = min(max(0, mono+offset), maxMicroseconds)
	c.opened, c.lastMono, c.sampledAt = mono, mono, mono
	return c
}

func (c *leaderClock) now() (mono int64) {
	_, m := c.read()
	return m.Microseconds()
}

// localOffset returns wall time minus monotonic time. It treats a wall time before 1970 as 1970.
func localOffset(read Clock) int64 {
	w, m := read()
	return min(max(0, w.UnixMicro()), maxMicroseconds) - m.Microseconds()
}

// advanceTo ensures that the clock never again returns a time before now, which is a timestamp from
// an existing Raft log entry.
func (c *leaderClock) advanceTo(now int64) { c.last = max(c.last, now) }

// timestamp returns the two times to record in the next Raft entry: the wall time, and the time
// elapsed since the term started.
func (c *leaderClock) timestamp() (wall, inTerm int64) {
	mono := c.now()
	passed := max(0, mono-c.lastMono)
	c.last = min(max(mono+c.offset, c.last+passed/2), maxMicroseconds)
	c.lastMono = mono
	return c.last, max(0, mono-c.opened)
}

// sampleDue reports whether it is time to read the voters' wall clocks again. It returns true once
// per clockSampleInterval.
func (c *leaderClock) sampleDue() bool {
	mono := c.now()
	if mono-c.sampledAt < clockSampleInterval {
		return false
	}
	c.sampledAt = mono
	return true
}

// observe records a new measurement of the offset between the voters' wall time and the local
// monotonic clock. A large change takes effect only after several measurements agree.
func (c *leaderClock) observe(offset int64) {
	if distance(offset, c.offset) <= maxClockStep {
		c.offset, c.jumpSamples = offset, 0
		return
	}
	if distance(offset, c.jumpOffset) > maxClockStep {
		c.jumpSamples = 0
	}
	c.jumpOffset = offset
	c.jumpSamples++
	if c.jumpSamples >= clockJumpSamples {
		c.offset, c.jumpSamples = offset, 0
	}
}

func distance(a, b int64) int64 { return max(a-b, b-a) }

// clockSample is the result of sampleClocks.
type clockSample struct {
	leadership uint64 // proposer.leadership when sampling started
	offset     int64
	err        error
}

// clockStragglerWait is how long a leader that is reading the voters' clocks waits for the
// remaining voters after a majority has responded. Every new leader reads the clocks, so an
// unreachable voter delays each leader change by this much.
const clockStragglerWait = 20 * time.Millisecond

// sampleClocks reads the wall clocks of at least a majority of the voters and returns their median, as an
// offset from the local monotonic clock. The median protects against one wrong clock. With an even number
// of samples, it uses the lower middle value, because a clock that is ahead would expire data early.
func (s *Shard) sampleClocks() (int64, error) {
	others, need := s.raft().OtherVoters()
	offsets := []int64{localOffset(s.node.cfg.Clock)}
	responses := s.raft().Probe(others...)
	var failed error
	var deadline <-chan time.Time
	for range others {
		if need <= 0 && deadline == nil {
			t := time.NewTimer(clockStragglerWait)
			defer t.Stop()
			deadline = t.C
		}
		select {
		case resp := <-responses:
			if resp.Err != nil {
				failed = resp.Err
				continue
			}
			offsets = append(offsets, resp.ClockOffset)
			need--
			continue
		case <-deadline:
		}
		break
	}
	if need > 0 {
		return 0, fmt.Errorf("cannot read the clocks of a majority of the voters: %w", failed)
	}
	slices.Sort(offsets)
	return offsets[(len(offsets)-1)/2], nil
}
