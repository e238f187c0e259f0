package testenv

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// logTailBytes is how much of a log a failed test prints.
const logTailBytes = 8 << 10

// Process is a child process that is killed when its test ends. It can be started again after it has
// exited. Start must not run concurrently with other methods.
type Process struct {
	// Cmd is the command of the latest start. Do not call its Wait method.
	Cmd *exec.Cmd
	// Log collects the output of all starts, except for streams that a command redirects.
	Log Buffer
	// TailBytes is how much of the end of Log is printed if the test fails.
	TailBytes int

	exited chan struct{}
}

// NewProcess returns a process that has not started. It belongs to t, even if a subtest restarts it.
// Create its temporary directories first, so that it is killed before they are removed.
func NewProcess(t testing.TB) *Process {
	p := &Process{TailBytes: logTailBytes, exited: make(chan struct{})}
	close(p.exited)
	t.Cleanup(func() {
		p.Kill()
		log := tail(p.Log.String(), p.TailBytes)
		if t.Failed() && log != "" {
			t.Logf("the output of %v ends with:\n%s", p.Cmd, log)
		}
	})
	return p
}

// StartProcess calls NewProcess and Start.
func StartProcess(t testing.TB, cmd *exec.Cmd) *Process {
	t.Helper()
	p := NewProcess(t)
	p.Start(t, cmd)
	return p
}

// Start starts cmd. The previous command must have exited.
func (p *Process) Start(t testing.TB, cmd *exec.Cmd) {
	t.Helper()
	if p.Running() {
		t.Fatalf("%v is still running: kill it before starting it again", p.Cmd)
	}

	if cmd.Stdout == nil {
		cmd.Stdout = &p.Log
	}
	if cmd.Stderr == nil {
		cmd.Stderr = &p.Log
	}
	cmd.WaitDelay = 10 * time.Second // The children of a killed process may keep its output open.
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	p.Cmd = cmd
	p.exited = make(chan struct{})
	go func() {
		defer close(p.exited)
		_ = cmd.Wait() // ExitCode reports the result.
	}()
}

// Exited returns a channel that is closed when the latest command has exited and its output is complete.
func (p *Process) Exited() <-chan struct{} { return p.exited }

// Running reports whether the process has started and not exited. It may be paused.
func (p *Process) Running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// ExitCode waits until the process has exited. It returns -1 if a signal ended the process.
func (p *Process) ExitCode() int {
	<-p.exited
	return p.Cmd.ProcessState.ExitCode()
}

// Kill sends SIGKILL and waits until the process has exited, which frees its ports and file locks. The
// process may be paused or may have exited already.
func (p *Process) Kill() {
	if p.Running() {
		_ = p.Cmd.Process.Kill()
		<-p.exited
	}
}

// Pause suspends the process. Its sockets stay open, and the kernel still accepts connections.
func (p *Process) Pause(t testing.TB) {
	t.Helper()
	Pause(t, p.Cmd.Process)
}

// Resume continues a paused process.
func (p *Process) Resume(t testing.TB) {
	t.Helper()
	if err := p.Cmd.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatalf("cannot resume %v: %v", p.Cmd, err)
	}
}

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

// Watchdog is a shell script that executes its arguments. When its standard input closes, which
// happens however the test process ends, it kills that program and removes the directory $0.
const Watchdog = `exec 3<&0; (read -r _ <&3; kill -9 $$; sleep 1; rm -rf "$0") & exec "$@"`

// LogTail returns the end of a log file, or the reason that it cannot be read.
func LogTail(path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	return tail(string(text), logTailBytes)
}

func tail(text string, limit int) string { return text[max(0, len(text)-limit):] }

// Buffer collects text. It is safe for concurrent use.
type Buffer struct {
	mu   sync.Mutex
	text strings.Builder
}

// Write implements io.Writer.
func (b *Buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

// String returns all text written so far.
func (b *Buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// StdoutLines redirects the standard output of cmd to a channel, which is never closed. It drops lines
// while 16 are unread, so a test that reads only the first ones does not block the program.
func StdoutLines(cmd *exec.Cmd) <-chan string {
	w := &lineWriter{lines: make(chan string, 16)}
	cmd.Stdout = w
	return w.lines
}

type lineWriter struct {
	lines   chan string
	pending string // the text after the last newline
}

func (w *lineWriter) Write(p []byte) (int, error) {
	w.pending += string(p)
	for {
		line, rest, complete := strings.Cut(w.pending, "\n")
		if !complete {
			return len(p), nil
		}
		w.pending = rest
		select {
		case w.lines <- line:
		default:
		}
	}
}
