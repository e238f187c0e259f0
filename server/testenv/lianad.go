package testenv

import (
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"
)

// statusTimeout bounds the wait for a status line. It is long, because tests run on busy machines.
const statusTimeout = 2 * time.Minute

// Lianad is a lianad process. A test that needs no signals or crashes should use package lianatest,
// which runs a node inside the test process.
type Lianad struct {
	*Process
	*Startup // of the latest start

	binary, dir string
}

// NewLianad returns a node that has not started. It runs the given program with the data directory dir.
func NewLianad(t testing.TB, binary, dir string) *Lianad {
	return &Lianad{Process: NewProcess(t), binary: binary, dir: dir}
}

// StartArgs returns the arguments that start lianad on loopback ports that the kernel chooses. The
// flags take precedence, so a node that must restart at the same address can get one from package freeport.
func StartArgs(dir string, flags ...string) []string {
	const anyPort = "127.0.0.1:0"
	return append([]string{
		"start", "--data-dir", dir,
		"--grpc-addr", anyPort, "--http-addr", anyPort, "--resp-addr", anyPort, "--peer-addr", anyPort,
	}, flags...)
}

// Start starts the node with StartArgs. It does not wait, because the node may need others to start.
func (l *Lianad) Start(t testing.TB, flags ...string) {
	t.Helper()
	cmd := exec.Command(l.binary, StartArgs(l.dir, flags...)...)
	lines := StdoutLines(cmd)
	l.Process.Start(t, cmd)
	l.Startup = NewStartup(lines, l.Exited())
}

// Startup follows the status lines of one run of a node. The node may be a simulated one in a
// testing/synctest bubble, where only one goroutine at a time may wait for it.
type Startup struct {
	lines  <-chan string
	exited <-chan struct{}

	mu     sync.Mutex
	status *Status // the latest one that was read; nil before the first
}

// NewStartup returns a Startup that reads the lines of a node's standard output.
func NewStartup(lines <-chan string, exited <-chan struct{}) *Startup {
	return &Startup{lines: lines, exited: exited}
}

// WaitListening waits for the first status line, which may say that the node is empty. It ends the test if the node
// exits first.
func (s *Startup) WaitListening(t testing.TB) *Status {
	t.Helper()
	return s.waitFor(t, func(*Status) bool { return true })
}

// WaitJoined waits until the node is ready, or is waiting for the other nodes of a new cluster. It ends the
// test if the node exits first.
func (s *Startup) WaitJoined(t testing.TB) *Status {
	t.Helper()
	return s.waitFor(t, func(status *Status) bool { return !status.Empty })
}

// WaitReady waits until the node accepts writes. It ends the test if the node exits first.
func (s *Startup) WaitReady(t testing.TB) *Status {
	t.Helper()
	return s.waitFor(t, func(status *Status) bool { return status.Ready })
}

func (s *Startup) waitFor(t testing.TB, done func(*Status) bool) *Status {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()

	for s.status == nil || !done(s.status) {
		s.status = readStatus(t, s.lines, s.exited)
	}
	return s.status
}

// Status is a line that lianad prints while it starts.
type Status struct {
	// Ready is true for "liana ready", and Empty for "liana empty". Both are false for "liana waiting".
	Ready, Empty bool
	// Fields has the rest of the line, including the addresses "grpc", "http", "resp" and "peer".
	Fields map[string]string
}

// readStatus waits for the next line of a node's standard output and parses it.
func readStatus(t testing.TB, lines <-chan string, exited <-chan struct{}) *Status {
	t.Helper()
	var line string
	select {
	case line = <-lines:
	case <-exited:
		if len(lines) == 0 {
			t.Fatal("lianad exited before it was ready")
		}
		line = <-lines
	case <-time.After(statusTimeout):
		t.Fatalf("lianad printed no status line within %v", statusTimeout)
	}

	rest, ready := strings.CutPrefix(line, "liana ready ")
	rest, waiting := strings.CutPrefix(rest, "liana waiting ")
	rest, empty := strings.CutPrefix(rest, "liana empty ")
	if !ready && !waiting && !empty {
		t.Fatalf("lianad printed %q, want a status line", line)
	}

	status := &Status{Ready: ready, Empty: empty, Fields: map[string]string{}}
	for field := range strings.FieldsSeq(rest) {
		name, value, _ := strings.Cut(field, "=")
		status.Fields[name] = value
	}
	return status
}
