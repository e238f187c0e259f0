// Package quota makes processes on one machine behave like separate machines with one core each.
//
// Each process gets 1/K of a core from a cgroup, and a clock that runs K times slower. Heartbeats, timeouts and
// cache lifetimes thus keep their proportion to its work. The disk and the network are not slowed, so they seem K
// times as fast.
//
// The clock is a file that the processes map into memory. Only Go programs that were built with the overlay in the
// directory slowclock follow it. The process that owns a [Group] follows it too, so it can own only one. The clock
// is continuous, and it stands still while the group is frozen. Calls in progress therefore survive a freeze.
package quota

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"

	"github.com/prometheus/procfs"
)

// sliceMicros is the CPU time that a process gets in each period. It is the least that Linux allows.
const sliceMicros = 1000

// A Group is a set of processes that share a clock. Only LimitMemory is safe for concurrent use.
type Group struct {
	clock *clockFile
	pids  []int // processes with a CPU quota

	mu      sync.Mutex
	cgroups []string
}

// NewGroup returns an empty group, whose clock is a file in dir. The caller must call Close.
func NewGroup(dir string) (*Group, error) {
	if _, err := os.Stat("/sys/fs/cgroup/cpu/cpu.cfs_quota_us"); err != nil || os.Geteuid() != 0 {
		return nil, errors.New("CPU quotas need root, and cgroup v1 in /sys/fs/cgroup; cgroup v2 is not supported")
	}

	clock, err := newClock(filepath.Join(dir, "clock"))
	if err != nil {
		return nil, fmt.Errorf("create the clock: %w", err)
	}
	return &Group{clock: clock}, nil
}

// LimitCPU gives a process 1/factor of a core.
func (g *Group) LimitCPU(pid, factor int) error {
	g.pids = append(g.pids, pid)
	return g.confine(pid, "cpu",
		setting{"cpu.cfs_period_us", factor * sliceMicros}, setting{"cpu.cfs_quota_us", sliceMicros})
}

// LimitMemory limits the memory that a process acquires from now on, including its pages in the file cache.
func (g *Group) LimitMemory(pid, bytes int) error {
	return g.confine(pid, "memory", setting{"memory.limit_in_bytes", bytes}, setting{"memory.swappiness", 0})
}

type setting struct {
	file  string
	value int
}

// confine moves a process to a new cgroup. That is a child of its present one, whose limits thus still apply.
func (g *Group) confine(pid int, controller string, settings ...setting) error {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return err
	}
	parents, err := proc.Cgroups()
	if err != nil {
		return err
	}
	i := slices.IndexFunc(parents, func(c procfs.Cgroup) bool { return slices.Contains(c.Controllers, controller) })
	if i < 0 {
		return fmt.Errorf("cgroup v1 has no %s controller", controller)
	}

	dir := filepath.Join("/sys/fs/cgroup", controller, parents[i].Path, "lianabench-"+strconv.Itoa(pid))
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	g.mu.Lock()
	g.cgroups = append(g.cgroups, dir)
	g.mu.Unlock()

	for _, s := range append(settings, setting{"cgroup.procs", pid}) {
		if err := os.WriteFile(filepath.Join(dir, s.file), []byte(strconv.Itoa(s.value)), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// Run makes the clock slower than the real one by a factor, and continues the processes if they are frozen.
func (g *Group) Run(factor int) error {
	g.clock.set(factor)
	return g.signal(syscall.SIGCONT)
}

// Freeze stops the clock, and the processes that have a CPU quota.
func (g *Group) Freeze() error {
	g.clock.set(stopped)
	return g.signal(syscall.SIGSTOP)
}

func (g *Group) signal(sig syscall.Signal) error {
	var errs []error
	for _, pid := range g.pids {
		if err := syscall.Kill(pid, sig); err != nil {
			errs = append(errs, fmt.Errorf("signal server process %d: %w", pid, err))
		}
	}
	return errors.Join(errs...)
}

// LiftCPULimits ends the CPU quotas. The group must not be frozen.
func (g *Group) LiftCPULimits() (err error) {
	for _, dir := range g.cgroups {
		path := filepath.Join(dir, "cpu.cfs_quota_us")
		if _, missing := os.Stat(path); missing == nil {
			err = errors.Join(err, os.WriteFile(path, []byte("-1"), 0o644))
		}
	}
	g.pids = nil
	return err
}

// Close removes the cgroups. Their processes must have exited.
func (g *Group) Close() (err error) {
	for _, dir := range g.cgroups {
		err = errors.Join(err, os.Remove(dir))
	}
	return err
}
