package state

import "github.com/lianadb/liana/kv/clock"

// edgeClock assigns the times of writes that have none. It is a hybrid logical clock (Kulkarni et al.,
// "Logical Physical Clocks"): it follows the log time, but each time is later than the previous one. It is
// replicated state that a split copies, so that order survives failovers and splits. Times are in Unix
// microseconds.
type edgeClock struct {
	last int64
	// rewoundFrom is the latest log time from which an operator has set the clock back, or 0.
	rewoundFrom int64
}

// next returns a new time. now is the log time.
func (c *edgeClock) next(now int64) int64 {
	c.last = max(now, c.last+1)
	return c.last
}

// observe ensures that new times are later than t, which another shard has assigned. It ignores a shard
// whose log is far ahead, because that shard would otherwise undo a rewind.
func (c *edgeClock) observe(t, now int64) {
	if t <= now+clock.MaxCorrection.Microseconds() {
		c.last = max(c.last, t)
	}
}

// rewindClock handles an entry that sets the log time back from the given time.
func (m *Machine) rewindClock(from int64) {
	m.log.clock = edgeClock{rewoundFrom: max(from, m.log.clock.rewoundFrom)}
	m.batch.deferrable = false
	// Retention and point-in-time recovery need commit times that never decrease.
	if m.meta.own != nil {
		m.log.leaveGap(m.meta.own, m.meta.clock.Now)
	}
}
