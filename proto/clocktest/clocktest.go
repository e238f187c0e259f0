// Package clocktest runs a test on the fake clock of package testing/synctest. It is in this module so that the
// tests of every other module can import it.
package clocktest

import (
	"runtime"
	"testing"
	"testing/synctest"
)

// Run is like [synctest.Test], but is safe under the race detector. It panics if the test is parallel.
//
// The timers of a bubble share one context of the race detector, which can crash the process if two threads run
// timers at once (https://go.dev/issue/78156). Under the race detector, Run therefore limits the whole process to
// one thread until the test ends. The detector finds races with one thread too.
func Run(t *testing.T, test func(*testing.T)) {
	t.Helper()

	// A parallel test could restore the threads while another test needs the limit. Nothing reads this variable,
	// but Setenv rejects a parallel test.
	t.Setenv("CLOCKTEST_RUNNING", "1")
	if raceEnabled {
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	}

	synctest.Test(t, test)
}
