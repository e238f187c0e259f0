// Package testenv provides the external resources that tests need: programs, processes, files and
// servers. Process supervises any program, and Lianad runs a node. The subpackages run other servers.
//
// "make test" runs "go test -short", which skips every test that calls Integration or Program.
// ".ci/run" runs them. The -short flag is used instead of a build tag, so that
// go vet and editors always compile every test.
package testenv

import (
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Integration skips the test under "go test -short". Call it in a test that needs an external
// program or a cluster of processes, or that runs for more than a few seconds.
func Integration(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("integration test: run it without -short")
	}
}

// Program marks the test as an integration test and returns the path of the named program. It
// skips the test if the program is not installed.
func Program(t testing.TB, name string) string {
	t.Helper()
	Integration(t)
	path, err := exec.LookPath(name)
	if err != nil {
		t.Skipf("%s is not installed: run .ci/deps", name)
	}
	return path
}

// Root marks the test as an integration test, and skips it unless the process runs as root.
func Root(t testing.TB) {
	t.Helper()
	Integration(t)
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
