package measure

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/lianadb/liana/kv/wait"
)

// Usage is the resource usage of a process tree.
type Usage struct {
	// CPU is the sum of user and system time.
	CPU time.Duration
	// Resident is the resident memory in bytes. Shared pages count once.
	Resident uint64
	// DiskRead and DiskWritten count bytes of storage I/O.
	DiskRead, DiskWritten uint64
}

// clockTick is the unit of CPU time in /proc (1/USER_HZ).
const clockTick = 10 * time.Millisecond

// UsageOf returns the total usage of the processes and their descendants. It skips processes that
// no longer exist.
func UsageOf(pids ...int) Usage {
	var u Usage
	var file, shared uint64
	for _, pid := range ProcessTree(pids) {
		proc, err := procfs.NewProc(pid)
		if err != nil {
			continue
		}

		u.CPU += cpuTime(proc)
		if status, err := proc.NewStatus(); err == nil {
			u.Resident += status.RssAnon
			// The processes of a server map the same files and shared memory, so count those pages once.
			file = max(file, status.RssFile)
			shared = max(shared, status.RssShmem)
		}
		if disk, err := proc.IO(); err == nil {
			u.DiskRead += disk.ReadBytes
			u.DiskWritten += disk.WriteBytes
		}
	}

	u.Resident += file + shared
	return u
}

// OpenFiles returns the number of file descriptors of a process, which include its sockets. It also returns the
// number of distinct Pebble tables among them, without those that have been deleted.
func OpenFiles(pid int) (files, tables int, _ error) {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return 0, 0, err
	}

	paths, err := proc.FileDescriptorTargets()
	files = len(paths)
	paths = slices.DeleteFunc(paths, func(path string) bool { return !strings.HasSuffix(path, ".sst") })
	slices.Sort(paths)
	return files, len(slices.Compact(paths)), err
}

// SelfCPU returns the CPU time of this process, excluding its children.
func SelfCPU() time.Duration {
	var r syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &r); err != nil {
		return 0
	}
	return time.Duration(r.Utime.Nano() + r.Stime.Nano())
}

// MachineCPU returns the CPU time that all processes have used, including the time that a hypervisor has taken
// from the machine. It also returns the number of cores.
func MachineCPU() (used time.Duration, cores int, _ error) {
	fs, err := procfs.NewDefaultFS()
	if err != nil {
		return 0, 0, err
	}
	stat, err := fs.Stat()
	t := stat.CPUTotal
	return time.Duration((t.User + t.Nice + t.System + t.Steal) * float64(time.Second)), len(stat.CPU), err
}

// ProcessTree returns pids followed by their descendants. It reads each process's children directly
// from /proc, because package procfs would have to scan every process on the machine.
func ProcessTree(pids []int) []int {
	all := slices.Clone(pids)
	for i := 0; i < len(all); i++ {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", all[i]))
		for _, path := range threads {
			text, _ := os.ReadFile(path)
			for _, word := range strings.Fields(string(text)) {
				if child, err := strconv.Atoi(word); err == nil {
					all = append(all, child)
				}
			}
		}
	}
	return all
}

// cpuTime measures the CPU time of proc in two ways and returns the larger value. Scheduler
// statistics have nanosecond resolution but omit exited threads. Process ticks are coarse but
// include exited threads and reaped children.
func cpuTime(proc procfs.Proc) time.Duration {
	var scheduled, ticks time.Duration
	threads, _ := procfs.AllThreads(proc.PID) // The process may have exited.
	for _, thread := range threads {
		if s, err := thread.Schedstat(); err == nil {
			scheduled += time.Duration(s.RunningNanoseconds)
		}
	}
	if s, err := proc.Stat(); err == nil {
		ticks = time.Duration(int(s.UTime+s.STime)+s.CUTime+s.CSTime) * clockTick
	}
	return max(scheduled, ticks)
}

// Sampler tracks the peak resident memory of a process tree.
type Sampler struct {
	quit    chan struct{}
	running sync.WaitGroup
	peak    atomic.Uint64
}

// sampleInterval is the time between memory samples. It is long because sampling three nodes five
// times per second costs about 4% of two cores.
const sampleInterval = time.Second

// StartSampler starts sampling pids and their descendants. The caller must call Stop.
func StartSampler(pids ...int) *Sampler {
	s := &Sampler{quit: make(chan struct{})}
	sample := func() { s.peak.Store(max(s.peak.Load(), UsageOf(pids...).Resident)) }
	s.running.Go(func() {
		sample()
		wait.Every(s.quit, sampleInterval, sample)
	})
	return s
}

// Stop stops sampling and returns the peak resident memory in bytes.
func (s *Sampler) Stop() uint64 {
	close(s.quit)
	s.running.Wait()
	return s.peak.Load()
}

// Peak returns the peak resident memory so far, in bytes.
func (s *Sampler) Peak() uint64 { return s.peak.Load() }

// WaitIdle waits until the processes use at most 5% of a core each, or until the timeout. This keeps
// background work such as compaction from slowing the next measurement. It reports whether
// the processes became idle.
func WaitIdle(pids []int, timeout time.Duration) bool {
	const interval = 200 * time.Millisecond
	last := UsageOf(pids...).CPU
	for end := time.Now().Add(timeout); time.Now().Before(end); {
		time.Sleep(interval)
		now := UsageOf(pids...).CPU
		if now-last <= interval/20*time.Duration(len(pids)) {
			return true
		}
		last = now
	}
	return false
}
