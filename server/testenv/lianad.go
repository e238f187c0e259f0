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
	status *Status // the latest one that was read
}

// NewStartup returns a Startup that reads the lines of a node's standard output.
func NewStartup(lines <-chan string, exited <-chan struct{}) *Startup {
	return &Startup{lines: lines, exited: exited}
}

// WaitJoined waits until the node is ready, or is waiting for the other nodes of a new cluster. It ends the
// test if the node exits first.
func (s *Startup) WaitJoined(t testing.TB) *Status {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.status == nil {
		s.status = readStatus(t, s.lines, s.exited)
	}
	return s.status
}

// WaitReady waits until the node accepts writes. It ends the test if the node exits first.
func (s *Startup) WaitReady(t testing.TB) *Status {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.status == nil || !s.status.Ready {
		s.status = readStatus(t, s.lines, s.exited)
	}
	return s.status
}

// Status is a line that lianad prints while it starts.
type Status struct {
	// Ready is true for "liana ready", and false for "liana waiting".
	Ready bool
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
	if !ready && !waiting {
		t.Fatalf("lianad printed %q, want a status line", line)
	}

	status := &Status{Ready: ready, Fields: map[string]string{}}
	for field := range strings.FieldsSeq(rest) {
		name, value, _ := strings.Cut(field, "=")
		status.Fields[name] = value
	}
	return status
}
