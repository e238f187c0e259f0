package quota

import (
	"bytes"
	"fmt"
	"os"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// stopped is a factor at which no noticeable time passes.
	stopped = 1_000_000_000
	// changeDelay puts each change of speed in the future. Otherwise, a process that has just read the clock at
	// the old speed could see it go back.
	changeDelay = 30 * time.Millisecond
)

// clockFile is the memory that the processes share. It must match slowClockFile in slowclock/runtime.go.txt.
type clockFile struct {
	current     atomic.Int64 // index in changes
	sleepFactor atomic.Int64 // the last factor other than stopped, so that sleeps end after a stop
	changes     [64]change   // a ring, so that a reader needs no lock
}

// A change is a moment, in nanoseconds of both clocks, and the slow clock's factors before and after it.
type change struct{ real, slow, before, after int64 }

// next returns the change to a new factor at a later real time.
func (c change) next(real, factor int64) change {
	return change{real: real, slow: c.slow + (real-c.real)/c.after, before: c.after, after: factor}
}

// newClock creates a clock that runs at the real speed. This process and its later children follow it.
func newClock(path string) (*clockFile, error) {
	f, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()

	const size = 4096
	if err := f.Truncate(size); err != nil {
		return nil, err
	}
	memory, err := unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, err
	}

	c := (*clockFile)(unsafe.Pointer(&memory[0]))
	c.changes[0] = change{before: 1, after: 1}
	c.sleepFactor.Store(1)
	return c, os.Setenv("SLOW_CLOCK", path)
}

// set makes the clock slower than the real one by a factor, and waits until that has taken effect.
func (c *clockFile) set(factor int) {
	at := realTime() + int64(changeDelay)
	current := c.current.Load()
	next := (current + 1) % int64(len(c.changes))
	c.changes[next] = c.changes[current].next(at, int64(factor))
	c.current.Store(next)
	if factor != stopped {
		c.sleepFactor.Store(int64(factor))
	}

	// The timers of package time follow the slow clock, which may now stop.
	for realTime() < at {
		_ = unix.ClockNanosleep(unix.CLOCK_MONOTONIC, unix.TIMER_ABSTIME, new(unix.NsecToTimespec(at)), nil)
	}
}

func realTime() int64 {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // This clock always exists.
	return now.Nano()
}

// CheckProgram returns an error unless the program was built with the overlay in the directory slowclock.
func CheckProgram(path string) error {
	program, err := os.ReadFile(path)
	if err != nil {
		return err
	}

	// The name is assembled at run time, because this program would otherwise always contain it.
	if !bytes.Contains(program, fmt.Appendf(nil, "runtime.%s", "slowSetenv")) {
		return fmt.Errorf("%s cannot slow its clock; use the programs of make -C cmd/lianabench build-slow", path)
	}
	return nil
}
