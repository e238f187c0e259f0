package testenv

import (
	"errors"
	"os"
	"syscall"
	"testing"
)

// Pause stops a running child process with SIGSTOP and waits until all of its threads have stopped.
// Sending the signal is not enough, because a process on a busy machine can serve requests for
// several more milliseconds. SIGCONT resumes the process.
func Pause(t testing.TB, p *os.Process) {
	t.Helper()
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		t.Fatalf("cannot pause process %d: %v", p.Pid, err)
	}
	var status syscall.WaitStatus
	_, err := syscall.Wait4(p.Pid, &status, syscall.WUNTRACED, nil)
	for errors.Is(err, syscall.EINTR) {
		_, err = syscall.Wait4(p.Pid, &status, syscall.WUNTRACED, nil)
	}
	if err != nil || status.Exited() || status.Signaled() {
		t.Fatalf("process %d did not pause: wait status %#x, error %v", p.Pid, status, err)
	}
}
