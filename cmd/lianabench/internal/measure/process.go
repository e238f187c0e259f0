package measure

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
)

// Usage is what a process and those it started use, as /proc tells.
type Usage struct {
	// CPU is processor time, user and system together.
	CPU time.Duration
	// Resident memory in bytes. Pages that several processes share count once.
	Resident uint64
	// DiskRead and DiskWritten are bytes that went from and to storage.
	DiskRead, DiskWritten uint64
}

// clockTick is the unit of processor time in /proc: USER_HZ, 100 a second on
// every Linux that Go runs on.
const clockTick = 10 * time.Millisecond

// UsageOf sums over processes and their descendants. A process that is gone counts as
// nothing, so the usage of an ended process is the zero Usage.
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
			// The processes of one server map the same files and shared segments.
			file, shared = max(file, status.RssFile), max(shared, status.RssShmem)
		}
		if disk, err := proc.IO(); err == nil {
			u.DiskRead += disk.ReadBytes
			u.DiskWritten += disk.WriteBytes
		}
	}
	u.Resident += file + shared
	return u
}

// SelfCPU is the processor time of this process alone, without the servers that
// it started.
func SelfCPU() time.Duration {
	var r syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &r); err != nil {
		return 0
	}
	return time.Duration(r.Utime.Nano() + r.Stime.Nano())
}

// family returns the processes and their descendants.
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

// cpuTime is the greater of two accounts: that of the scheduler, to the
// nanosecond, which forgets threads that ended, and that of the process, in
// ticks, which forgets none and adds children that were waited for.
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

// Sampler watches the memory of processes from Watch to Stop.
type Sampler struct {
	quit, done chan struct{}
	peak       atomic.Uint64
}

// sampleInterval is far shorter than memory takes to grow by a share that matters, and so
// long that reading /proc of three nodes takes no processor time that counts: at five times
// a second that was 4 % of what two cores did.
const sampleInterval = time.Second

// StartSampler starts a sampler. It needs a Stop.
func StartSampler(pids ...int) *Sampler {
	s := &Sampler{quit: make(chan struct{}), done: make(chan struct{})}
	go func() {
		defer close(s.done)
		tick := time.NewTicker(sampleInterval)
		defer tick.Stop()
		for {
			s.peak.Store(max(s.peak.Load(), UsageOf(pids...).Resident))
			select {
			case <-tick.C:
			case <-s.quit:
				return
			}
		}
	}()
	return s
}

// Stop ends the sampler and returns the most resident memory seen, in bytes.
func (s *Sampler) Stop() uint64 {
	close(s.quit)
	<-s.done
	return s.peak.Load()
}

// Peak is the most resident memory seen so far, in bytes.
func (s *Sampler) Peak() uint64 { return s.peak.Load() }

// WaitIdle waits until the processes use less than a twentieth of a processor, so
// that work it does behind its load is not charged to the next target; at most
// for the given time.
func WaitIdle(pids []int, timeout time.Duration) {
	const interval = 100 * time.Millisecond
	last := UsageOf(pids...).CPU
	for end := time.Now().Add(timeout); time.Now().Before(end); {
		time.Sleep(interval)
		now := UsageOf(pids...).CPU
		if now-last <= interval/20 {
			return
		}
		last = now
	}
}
