// Package diskspace keeps a reserve of free disk space. A storage engine that runs out of space can
// only terminate the process, so writes are rejected earlier, before they reach the Raft log.
package diskspace

import (
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
)

// Level describes how the free disk space compares with the reserve, the amount that should stay free.
type Level int32

// The levels, from best to worst.
const (
	OK        Level = iota // All writes are accepted.
	Low                    // Only deletes are accepted, because they free space.
	Exhausted              // All writes are rejected.
)

// Monitor polls the free space of a file system and decides whether to accept writes.
type Monitor struct {
	reserve uint64
	free    func() (uint64, error) // returns the available bytes
	log     *slog.Logger

	level    atomic.Int32
	lastFree atomic.Uint64
	lowSince atomic.Pointer[time.Time] // when the level last left OK

	stop    chan struct{}
	watcher sync.WaitGroup
}

// pollInterval is how often free space is measured. It must be short enough that the data written
// between two polls cannot exceed half of the reserved disk space.
const pollInterval = time.Second

// The Level improves only when free space exceeds the threshold by reserve/hysteresisDivisor bytes.
const hysteresisDivisor = 16

// NewMonitor monitors the file system of path until Close. reserve is in bytes. If it is 0, all
// writes are accepted.
func NewMonitor(path string, reserve uint64, log *slog.Logger) *Monitor {
	return NewMonitorFunc(func() (uint64, error) { return freeBytes(path) }, reserve, log)
}

// NewMonitorFunc is like NewMonitor, but gets the available bytes from free.
func NewMonitorFunc(free func() (uint64, error), reserve uint64, log *slog.Logger) *Monitor {
	return newMonitor(free, reserve, pollInterval, log)
}

func newMonitor(free func() (uint64, error), reserve uint64, interval time.Duration, log *slog.Logger) *Monitor {
	m := &Monitor{reserve: reserve, free: free, log: log, stop: make(chan struct{})}
	m.poll()
	m.watcher.Go(func() { wait.Every(m.stop, interval, m.poll) })
	return m
}

func freeBytes(path string) (uint64, error) {
	var st syscall.Statfs_t
	if err := syscall.Statfs(path, &st); err != nil {
		return 0, fmt.Errorf("read free disk space: %w", err)
	}
	return uint64(st.Bavail) * uint64(st.Bsize), nil
}

// poll updates the level. It keeps the previous level if the free space cannot be read.
func (m *Monitor) poll() {
	free, err := m.free()
	if err != nil {
		m.log.Warn("cannot read free disk space", "error", err)
		return
	}
	m.lastFree.Store(free)

	before := Level(m.level.Load())
	after := nextLevel(free, m.reserve, before)
	if after == before {
		return
	}

	if before == OK {
		now := time.Now()
		m.lowSince.Store(&now)
	}
	m.level.Store(int32(after))

	if after > before {
		m.log.Error("free disk space is below the reserve; rejecting writes to shards that this node leads",
			"free_bytes", free, "reserve_bytes", m.reserve, "deletes_rejected", after == Exhausted)
	} else {
		m.log.Info("free disk space has increased", "free_bytes", free, "reserve_bytes", m.reserve, "writes_rejected",
			after != OK)
	}
}

// nextLevel returns the Level for the given free space. It applies hysteresis so that the level does not flap.
func nextLevel(free, reserve uint64, before Level) Level {
	isBelow := func(level Level, bytes uint64) bool {
		if before >= level {
			bytes += reserve / hysteresisDivisor
		}
		return free < bytes
	}
	switch {
	case reserve == 0:
		return OK
	case isBelow(Exhausted, reserve/2):
		return Exhausted
	case isBelow(Low, reserve):
		return Low
	}
	return OK
}

// Admit returns an error that wraps graph.ErrDiskFull if a write must be rejected.
func (m *Monitor) Admit(isDelete bool) error {
	level := Level(m.level.Load())
	if level == OK {
		return nil
	}
	if level == Low && isDelete {
		return nil
	}
	return fmt.Errorf("%w: %d bytes are free, the reserve is %d", graph.ErrDiskFull, m.lastFree.Load(), m.reserve)
}

// BecameLowWithin reports whether the level is Low and became Low within the last d. At that level,
// free space is below the reserve but above half of it.
func (m *Monitor) BecameLowWithin(d time.Duration) bool {
	return Level(m.level.Load()) == Low && time.Since(*m.lowSince.Load()) < d
}

// Shortfall returns how many bytes must be freed before writes are accepted again, or 0 if writes
// are being accepted. It measures the free space instead of using the last poll, so it reflects
// space that was just freed.
func (m *Monitor) Shortfall() uint64 {
	free, level := m.State()
	if level == OK {
		return 0
	}
	if now, err := m.free(); err == nil {
		free = now
	}
	need := m.reserve + m.reserve/hysteresisDivisor
	return need - min(free, need)
}

// Reserve returns the free space in bytes below which writes are rejected.
func (m *Monitor) Reserve() uint64 { return m.reserve }

// State returns the free bytes and the level at the last poll.
func (m *Monitor) State() (free uint64, level Level) {
	return m.lastFree.Load(), Level(m.level.Load())
}

// Close stops polling. It must be called only once.
func (m *Monitor) Close() {
	close(m.stop)
	m.watcher.Wait()
}
