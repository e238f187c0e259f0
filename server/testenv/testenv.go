// Package testenv provides the external resources that tests need: programs, processes, files and
// servers. Process supervises any program, and Lianad runs a node. The subpackages run other servers.
//
// A test states what it needs, and that decides which command runs it:
//
//	The test calls                     make test   .ci/run   .ci/run --all
//	none of these functions            runs        runs      runs
//	Integration, or Program for Redis  skips       runs      runs
//	SkipInGate, Root or Program        skips       skips     runs
//
// "make test" passes the flag -short, and ".ci/run" sets LIANA_GATE=1. They do not use build tags, so
// that go vet and editors always compile every test.
package testenv

import (
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
)

// gatePrograms are the external programs that a test may run in the gate.
var gatePrograms = []string{"redis-server", "redis-cli", "sh", "sleep"}

// Integration skips the test under "go test -short". Call it in a test that needs an external
// program or a cluster of processes, or that runs for more than a few seconds.
func Integration(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("integration test: run it without -short")
	}
}

// InGate reports whether the test runs in the gate, which is ".ci/run" without --all.
func InGate() bool { return os.Getenv("LIANA_GATE") != "" }

// SkipInGate marks the test as an integration test, and leaves it to ".ci/run --all". The reason says
// what the test needs.
func SkipInGate(t testing.TB, reason string) {
	t.Helper()
	Integration(t)
	if InGate() {
		t.Skipf("%s: run .ci/run --all", reason)
	}
}

// Program marks the test as an integration test and returns the path of the named program. It
// skips the test if the program is not installed. In the gate, it also skips the test if the gate does
// not require the program, so that the gate runs the same tests on every machine.
func Program(t testing.TB, name string) string {
	t.Helper()
	Integration(t)
	if !slices.Contains(gatePrograms, name) {
		SkipInGate(t, "the test needs "+name)
	}

	path, err := exec.LookPath(name)
	if err != nil {
		t.Skipf("%s is not installed: run .ci/deps", name)
	}
	return path
}

// Root marks the test as an integration test. It skips the test in the gate, and unless the process runs
// as root.
func Root(t testing.TB) {
	t.Helper()
	SkipInGate(t, "the test needs root")
	if os.Geteuid() != 0 {
		t.Skip("the test creates network namespaces: run it as root")
	}
}

// WriteFile writes text to a file in a new temporary directory and returns its path.
func WriteFile(t testing.TB, name, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// HugeReplyRedis starts a fake Redis server and returns its address. The server responds to the
// first command on each connection with a header that declares a 300 MB reply.
func HugeReplyRedis(t testing.TB) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() {
				defer conn.Close()
				_, _ = conn.Read(make([]byte, 1024))
				_, _ = io.WriteString(conn, "%1\r\n$300000000\r\n")
			}()
		}
	}()
	return l.Addr().String()
}
