package shard

import (
	"time"

	"github.com/lianadb/liana/kv/pace"
)

// The comment on schedule explains the rules that use these constants.
const (
	// An entry is full once it has fullCommands commands or fullBytes bytes.
	fullCommands = 64
	fullBytes    = 8 << 10
	// demandWeight is the weight of the latest entry in the average demand.
	demandWeight = 0.25
	// demandShare is the part of the demand in bytes that an entry waits for. The sizes of commands vary, so
	// all callers together often submit less than their average.
	demandShare = 0.8
)

// entryID numbers the entries that a schedule has started, from 1. It is unrelated to the Raft index.
type entryID uint64

// noEntry is the entryID that identifies no entry.
const noEntry entryID = 0

// A schedule decides when the leader starts its next log entry. It only keeps records and computes start
// times: it never blocks, and it is not safe for concurrent use.
//
// Each entry has a fixed cost in syncs, packets and CPU time, about as much as dozens of likes. Waiting lets
// more commands share that cost, but it adds to their latency. The right wait depends on the hardware and
// the load, so the schedule derives it from the latency of recent commits, which a pace.Gauge divides in two:
//
//   - The base is the lowest recent latency. It is mostly time spent on the network and the disk.
//   - The excess is the average latency above the base. It is mostly time spent waiting for a CPU.
//
// An entry is in flight from its start until it has a result. The rules are:
//
//  1. No entry starts until the previous one is in the leader's own log or has a result. The commands that
//     arrive meanwhile share the next entry.
//  2. Entries start one interval apart. The interval is three times the excess, up to 100 ms, and at least an
//     eighth of the base. If CPU is short, the interval is longer than a commit, so entries are fewer and
//     fuller. If the network is slow, it is a fraction of a commit, so entries overlap.
//  3. The entries in flight are limited to the number of intervals that fit in the base, which is from 1 to 8.
//     An interval counts as at least 2 ms here, because a closer overlap costs as much time as it saves.
//  4. A full entry, which has 64 commands or 8 KiB, does not wait for the interval, because its fixed cost is
//     already a small part of its total. It may exceed the limit of rule 3 by one, so that it can be synced
//     while the oldest entry is applied.
//  5. If nothing is in flight, an entry starts at once when more commands are unlikely to arrive. Callers
//     usually wait for a result before they submit again. The schedule therefore tracks the demand: the
//     average of what was queued or in flight when recent entries completed. Once the queue holds that many
//     commands, or 80% of that many bytes, most callers are already waiting. A lone caller is never delayed.
//  6. A shard without followers never waits for the interval, because the fixed cost of its entries is low.
//
// Package pace defines the constants of rules 2 and 3. The limits on Raft appends and on deliveries between
// shards grow with the base in the same way. The base is a minimum over one or two seconds, so a leader needs
// a few seconds to adapt after the network's delay has risen.
type schedule struct {
	last      entryID   // the entry that started most recently
	lastStart time.Time // the start time of that entry
	unstored  bool      // whether that entry is in flight and not in the local log yet
	inflight  int       // the number of entries in flight

	gauge pace.Gauge

	demandCommands float64
	demandBytes    float64
}

// nextStart returns when to start an entry for the queued commands, which have the given total size. The zero
// time means at once. ok is false if there are no commands, or if an entry in flight must make progress first.
func (s *schedule) nextStart(commands, bytes int) (at time.Time, ok bool) {
	if s.unstored || commands == 0 {
		return time.Time{}, false
	}

	limit := s.inflightLimit()
	if commands >= fullCommands || bytes >= fullBytes {
		return time.Time{}, s.inflight <= limit
	}

	if s.inflight == 0 && (s.interval() == 0 || s.meetsDemand(commands, bytes)) {
		return time.Time{}, true
	}
	return s.lastStart.Add(s.interval()), s.inflight < limit
}

// meetsDemand reports whether the queued commands are about as many as the current callers can submit.
func (s *schedule) meetsDemand(commands, bytes int) bool {
	return commands >= int(s.demandCommands) || bytes >= int(demandShare*s.demandBytes)
}

// interval returns the time between the starts of two entries that wait for more commands.
func (s *schedule) interval() time.Duration { return s.gauge.Interval() }

// inflightLimit returns how many entries that are not full may be in flight.
func (s *schedule) inflightLimit() int { return s.gauge.InFlightLimit() }

// start records the start of an entry. It returns the entry's ID, and the number of entries in flight
// including the new one.
func (s *schedule) start(now time.Time) (id entryID, inflight int) {
	s.last++
	s.lastStart = now
	s.unstored = true
	s.inflight++
	return s.last, s.inflight
}

// markStored records that the latest entry is in the local log.
func (s *schedule) markStored() { s.unstored = false }

// finish records that an entry is no longer in flight.
func (s *schedule) finish(id entryID) {
	s.inflight--

	// An entry that failed or had no commands may never have reached the log. It must not block the next one.
	if id == s.last {
		s.unstored = false
	}
}

// observeCommit records the latency of an entry that was proposed at start and is now applied.
func (s *schedule) observeCommit(start time.Time, hasFollowers bool) {
	if !hasFollowers {
		s.gauge = pace.Gauge{} // The zero Gauge allows one entry at a time, without an interval.
		return
	}
	s.gauge.Observe(start, time.Now())
}

// observeDemand updates the moving averages of the commands and bytes that are outstanding when an entry completes.
func (s *schedule) observeDemand(commands, bytes int) {
	s.demandCommands += demandWeight * (float64(commands) - s.demandCommands)
	s.demandBytes += demandWeight * (float64(bytes) - s.demandBytes)
}
