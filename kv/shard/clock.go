package shard

import (
	"context"
	"time"

	"github.com/lianadb/liana/kv/clock"
)

// Clock provides the time for Raft log entries.
type Clock = clock.Source

// maxMicroseconds is the largest timestamp that a Raft log entry may have, around the year 11,000. The
// limit ensures that adding timestamps cannot overflow.
const maxMicroseconds = 1 << 58

// leaderClock assigns timestamps to the Raft log entries of one term. It follows the node's Clock, but
// never stops or runs backward. If it is ahead, it runs at half speed until the Clock catches up. All times
// are in µs.
type leaderClock struct {
	read     Clock
	opened   int64 // monotonic reading at the start of the term
	last     int64 // most recently assigned log time
	lastMono int64 // monotonic reading at the last timestamp
}

// newLeaderClock returns the clock for a term that starts now.
func newLeaderClock(read Clock) *leaderClock {
	_, mono := read()
	return &leaderClock{read: read, opened: mono.Microseconds(), lastMono: mono.Microseconds()}
}

// advanceTo ensures that the clock does not return a time before now, which is a timestamp from
// an existing Raft log entry.
func (c *leaderClock) advanceTo(now int64) { c.last = max(c.last, now) }

// rewind lets the next timestamp be earlier than the previous ones.
func (c *leaderClock) rewind() { c.last = 0 }

// timestamp returns the two times to record in the next Raft entry: the log time, and the time
// elapsed since the term started.
func (c *leaderClock) timestamp() (wall, inTerm int64) {
	now, monotonic := c.read()
	mono := monotonic.Microseconds()
	passed := max(0, mono-c.lastMono)
	c.last = min(max(now.UnixMicro(), c.last+passed/2), maxMicroseconds)
	c.lastMono = mono
	return c.last, max(0, mono-c.opened)
}

// confirmClock reports whether this replica may timestamp entries with the node's Clock.
func (s *Shard) confirmClock() bool {
	confirm := s.node.cfg.ConfirmClock
	if confirm == nil {
		return true
	}
	var voters []string
	for _, m := range s.Members() {
		if m.Voter {
			voters = append(voters, m.Node)
		}
	}
	return confirm(s.id, voters)
}

// LogAhead returns how far the log time is ahead of the node's Clock, if this replica is the leader and
// that exceeds clock.MaxCorrection. Otherwise it returns 0. A smaller lead soon disappears by itself.
func (s *Shard) LogAhead() time.Duration {
	if s.proposer.servingTerm.Load() == 0 {
		return 0
	}
	logTime := time.UnixMicro(s.fsm.logTime.Load())
	now, _ := s.node.cfg.Clock()
	if lead := logTime.Sub(now); lead > clock.MaxCorrection {
		return lead
	}
	return 0
}

// RewindClock sets the log time back to the node's Clock. It does not affect kv.LogEntry.Elapsed, so
// the results of recent requests stay saved for as long as before. The replica must be the leader.
func (s *Shard) RewindClock(ctx context.Context) error {
	s.proposer.rewind.Store(true)
	defer s.proposer.rewind.Store(false)
	return s.tick(ctx)
}
