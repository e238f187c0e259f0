package measure

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"time"

	"github.com/prometheus/procfs"

	"github.com/lianadb/liana/kv/wait"
)

// commandSampleInterval is the time between two looks at the memory of a command.
const commandSampleInterval = 2 * time.Millisecond

// RunCommand runs cmd, and returns its CPU time and its peak resident memory. An error includes its standard error.
func RunCommand(cmd *exec.Cmd) (Usage, error) {
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	if err := cmd.Start(); err != nil {
		return Usage{}, err
	}

	// The peak that the kernel reports after the exit is at least that of this process, which has spawned the command.
	var usage Usage
	var sampling sync.WaitGroup
	exited := make(chan struct{})
	sample := func() { usage.Resident = max(usage.Resident, PeakResident(cmd.Process.Pid)) }
	sample()
	sampling.Go(func() { wait.Every(exited, commandSampleInterval, sample) })

	err := cmd.Wait()
	close(exited)
	sampling.Wait()
	if err != nil {
		return usage, fmt.Errorf("%s failed: %w: %s", filepath.Base(cmd.Path), err, bytes.TrimSpace(stderr.Bytes()))
	}

	usage.CPU = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	return usage, nil
}

// PeakResident returns the most bytes that a process has had in memory since its start or ResetPeakResident. It returns
// 0 if the process has exited.
func PeakResident(pid int) uint64 {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return 0
	}
	status, _ := proc.NewStatus()
	return status.VmHWM
}

// ResetPeakResident lowers the peak of a process to its present memory.
func ResetPeakResident(pid int) error {
	const resetPeak = "5" // See proc_pid_clear_refs(5).
	return os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte(resetPeak), 0)
}
