package diskspace

import (
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/lianadb/liana/graph"
)

// Level says what the free space permits.
type Level int32

// The levels.
const (
	OK        Level = iota // everything
	Low                    // deletes only: they are how people make room
	Exhausted              // nothing
)

// Monitor watches the free space under a directory. Its Admit goes into
// graph.Config: writes are refused before the log, where nothing has changed yet,
// since an engine that meets a full disk can only end the process.
type Monitor struct {
	reserve uint64
	free    func() (uint64, error) // bytes left on the file system
	log     *slog.Logger

	level    atomic.Int32
	lastFree atomic.Uint64
	lowSince atomic.Pointer[time.Time] // when the level last left OK

	stop    chan struct{}
	watcher sync.WaitGroup
}

// pollInterval is the time between two looks. What can be written between them
// must fit into half the reserve.
const pollInterval = time.Second

// A disk returns to a better level only with reserve/hysteresisDivisor bytes to spare.
const hysteresisDivisor = 16

// NewMonitor watches the file system of path until Close. A reserve of 0 admits
// everything.
func NewMonitor(path string, reserve uint64, log *slog.Logger) *Monitor {
	return NewMonitorFunc(func() (uint64, error) { return freeBytes(path) }, reserve, log)
}

// NewMonitorFunc is NewMonitor with a function that returns the free bytes.
func NewMonitorFunc(free func() (uint64, error), reserve uint64, log *slog.Logger) *Monitor {
	return newMonitor(free, reserve, pollInterval, log)
}

func newMonitor(free func() (uint64, error), reserve uint64, interval time.Duration, log *slog.Logger) *Monitor {
	m := &Monitor{reserve: reserve, free: free, log: log, stop: make(chan struct{})}
	m.poll()
	m.watcher.Go(func() {
		tick := time.NewTicker(interval)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				m.poll()
			case <-m.stop:
				return
			}
		}
	})
	return m
}

func freeBytes(path string) (uint64, error) {
	var st syscall.Statfs_t
	if err := syscall.Statfs(path, &st); err != nil {
		return 0, fmt.Errorf("free space: %w", err)
	}
	return uint64(st.Bavail) * uint64(st.Bsize), nil
}

// poll measures and sets the level. A file system that does not answer leaves
// it as it is.
func (m *Monitor) poll() {
	free, err := m.free()
	if err != nil {
		m.log.Warn("disk: cannot read the free space", "error", err)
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
		m.log.Error("disk: space is below the reserve, writes are refused", "free_bytes", free, "reserve_bytes", m.reserve,
			"deletes_refused", after == Exhausted)
	} else {
		m.log.Info("disk: space is back", "free_bytes", free, "reserve_bytes", m.reserve, "writes_refused", after != OK)
	}
}

// nextLevel asks for a sixteenth more than the reserve to leave a level, so that
// it does not flap.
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

// Admit is nil where a write (or a delete) may go on, else graph.ErrDiskFull.
func (m *Monitor) Admit(isDelete bool) error {
	level := Level(m.level.Load())
	if level == OK || (level == Low && isDelete) {
		return nil
	}
	return fmt.Errorf("%w: %d bytes are free, the reserve is %d", graph.ErrDiskFull, m.lastFree.Load(), m.reserve)
}

// BecameLowWithin reports whether the free space fell below the reserve less than d ago and is
// still above half of it.
func (m *Monitor) BecameLowWithin(d time.Duration) bool {
	return Level(m.level.Load()) == Low && time.Since(*m.lowSince.Load()) < d
}

// Shortfall returns how many more bytes must be free before writes are admitted again, or 0 if
// they are admitted. It measures again, so it reflects space that was just freed.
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

// State is the free space as last seen, and what it permits.
func (m *Monitor) State() (free uint64, level Level) {
	return m.lastFree.Load(), Level(m.level.Load())
}

// Close ends the watch. It is called once.
func (m *Monitor) Close() {
	close(m.stop)
	m.watcher.Wait()
}
