package shard

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/kv/wait"
)

// pauseDetector detects that the process was suspended or starved of CPU, or that Raft was blocked in a write and
// so could not check its lease. After a pause, a leader may have been replaced without knowing it yet.
type pauseDetector struct {
	start     time.Time
	limit     time.Duration // a longer gap between ticks is a pause
	lastTick  atomic.Int64  // in nanoseconds since start
	resumedAt atomic.Int64  // end of the last pause in nanoseconds since start, or 0
}

func newPauseDetector(limit time.Duration) *pauseDetector {
	return &pauseDetector{start: time.Now(), limit: limit}
}

func (p *pauseDetector) now() int64 { return int64(time.Since(p.start)) }

// run watches for pauses until stop is closed. blocked reports whether Raft has been in one write for the given time.
func (p *pauseDetector) run(stop <-chan struct{}, blocked func(time.Duration) bool) {
	wait.Every(stop, p.limit/5, func() {
		if blocked(p.limit) {
			p.resumedAt.Store(p.now())
		}

		p.lastPause()
		p.lastTick.Store(p.now()) // Update lastTick after lastPause, which uses it to detect a gap.
	})
}

// lastPause returns the time at which the process last resumed after being suspended or starved of
// CPU. It checks for a new pause first, because the caller may have resumed before the background
// goroutine that normally detects pauses.
func (p *pauseDetector) lastPause() int64 {
	if now := p.now(); now-p.lastTick.Load() > int64(p.limit) {
		p.resumedAt.Store(now)
	}
	return p.resumedAt.Load()
}

// isRaftBlocked reports whether the Raft goroutine of any replica has been in one write for at least d.
func (n *Node) isRaftBlocked(d time.Duration) bool {
	return slices.ContainsFunc(n.runningShards(), func(s *Shard) bool { return s.fsm.timers.RaftBlockedFor(d) })
}

// WasPaused reports whether the process was suspended, starved of CPU or blocked in a write of Raft since the last
// successful ReadIndex. If so, s.Leader may name a former leader and understate this replica's staleness.
// WasPaused is cheap enough to call for every read.
func (s *Shard) WasPaused() bool { return s.verifiedAt.Load() < s.node.pauses.lastPause() }
