// Package diskmon detects a slow or stalled disk by timing a node's store calls.
//
// Raft does not detect such a disk, because the disk returns no errors and heartbeats need no disk access.
// A leader with a stalled disk would therefore stay leader and block its group indefinitely.
package diskmon

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/kv"
)

// These constants define the thresholds for a stall, relative to the timeout for
// store calls.
const (
	// A write counts as stalled after timeout/stallDivisor.
	stallDivisor = 2
	// Applying Raft entries counts as stalled after applyFactor*timeout. Applying is mostly CPU work, so
	// that is not evidence of a disk problem.
	applyFactor = 3
)

// Monitor tracks the health of one disk.
type Monitor struct {
	Gauge Gauge

	timeout time.Duration
	start   time.Time

	mu          sync.Mutex
	lastReading time.Duration // time of the last call to Now, relative to start
	paused      time.Duration // total length of process pauses
}

// New returns a Monitor. All thresholds are derived from timeout.
func New(timeout time.Duration) *Monitor {
	m := &Monitor{timeout: timeout, start: time.Now()}
	m.Gauge.interval = m.CheckInterval()
	return m
}

// CheckInterval returns how often the caller must call Check and Gauge.Sample.
func (m *Monitor) CheckInterval() time.Duration { return m.timeout / 10 }

// Now returns a positive clock reading in nanoseconds. The clock excludes time during which the
// process was paused, which it detects as a long gap between two calls to Now. Otherwise,
// suspending the host would look like a stalled disk.
func (m *Monitor) Now() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Since(m.start)
	if gap := now - m.lastReading; gap > m.timeout/stallDivisor {
		m.paused += gap
	}
	m.lastReading = now
	return max(1, int64(now-m.paused))
}

// Check describes a store call that has stalled, or returns "" if there is none.
func (m *Monitor) Check(replicas ...*Timers) (problem string) {
	now := m.Now()
	longest := time.Duration(0)
	for _, r := range replicas {
		for _, t := range []*Timer{&r.Log, &r.Stable, &r.Commit} {
			if start := t.start.Load(); start > 0 && time.Duration(now-start) >= max(longest, t.limit) {
				longest = time.Duration(now - start)
				problem = fmt.Sprintf("%s has not returned for %v", t.name, longest.Round(time.Millisecond))
			}
		}
	}
	return problem
}

// Timers times the store calls of one replica.
type Timers struct {
	Log, Stable, Commit, Apply Timer
}

// DiskDelay returns Gauge.Reported for the replica's disk.
func (r *Timers) DiskDelay() time.Duration { return r.Log.monitor.Gauge.Reported() }

// RaftStalled reports whether the replica's Raft goroutine is blocked in a stalled write.
func (r *Timers) RaftStalled() bool { return r.RaftBlockedFor(r.Log.limit) }

// RaftBlockedFor reports whether the replica's Raft goroutine has been in one write for at least d.
func (r *Timers) RaftBlockedFor(d time.Duration) bool {
	return r.Log.hasRunFor(d) || r.Stable.hasRunFor(d)
}

// ApplyProblem describes a log entry that the replica has been applying for too long, or returns "". Time in
// which the replica waits for a write to the store is left to Monitor.Check.
func (r *Timers) ApplyProblem() string {
	start := r.Apply.start.Load()
	if start == 0 || r.Commit.Running() {
		return ""
	}
	elapsed := time.Duration(r.Apply.monitor.Now() - start)
	if elapsed < r.Apply.limit {
		return ""
	}
	return fmt.Sprintf("%s has taken %v so far", r.Apply.name, elapsed.Round(time.Millisecond))
}

// NewTimers returns the timers for a replica of shard.
func (m *Monitor) NewTimers(shard uint32) *Timers {
	limit := m.timeout / stallDivisor
	suffix := " of shard " + kv.ShardName(shard).String()
	return &Timers{
		Log:    Timer{monitor: m, limit: limit, name: "storing log entries" + suffix, gauged: true},
		Stable: Timer{monitor: m, limit: limit, name: "storing a term or vote" + suffix},
		Commit: Timer{
			monitor: m, limit: limit, name: "writing the state after applying entries" + suffix, gauged: true,
		},
		Apply: Timer{monitor: m, limit: applyFactor * m.timeout, name: "applying a log entry"},
	}
}

// Timer measures how long a store call has been running. Calls must not overlap.
type Timer struct {
	monitor *Monitor
	name    string
	limit   time.Duration
	gauged  bool         // whether Monitor.Gauge records the calls
	start   atomic.Int64 // start of the current call, from Monitor.Now, or 0 between calls
}

// Start marks the start of a call.
func (t *Timer) Start() { t.start.Store(t.monitor.Now()) }

// Stop marks the end of the storage call that is being timed.
func (t *Timer) Stop() {
	if start := t.start.Swap(0); start != 0 && t.gauged {
		t.monitor.Gauge.Record(time.Duration(t.monitor.Now() - start))
	}
}

// Running reports whether a call is in progress.
func (t *Timer) Running() bool { return t.start.Load() != 0 }

func (t *Timer) hasRunFor(d time.Duration) bool {
	start := t.start.Load()
	return start != 0 && time.Duration(t.monitor.Now()-start) >= d
}

// Do runs call and measures its duration.
func (t *Timer) Do(call func() error) error {
	t.Start()
	defer t.Stop()
	return call()
}
