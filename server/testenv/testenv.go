// Package testenv marks the tests that "make test" leaves to "make test-integration".
package testenv

import (
	"os/exec"
	"testing"
)

// Integration skips the test under "go test -short". Call it in a test that needs an external
// program or a cluster of processes, or that runs for more than a few seconds.
func Integration(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("integration test: run make test-integration")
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
