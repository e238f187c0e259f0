package pebblekv

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"testing"

	"go.uber.org/goleak"

	"github.com/lianadb/liana/kv"
)

const (
	// lockEnv names a directory that a subprocess tries to open.
	lockEnv = "PEBBLEKV_TEST_LOCK"
	// subprocessEnv is set in the process that inSubprocess starts.
	subprocessEnv = "PEBBLEKV_TEST_SUBPROCESS"
)

func TestMain(m *testing.M) {
	if dir := os.Getenv(lockEnv); dir != "" {
		_, err := Open(dir, Options{})
		fmt.Println("locked:", errors.Is(err, kv.ErrLocked))
		return
	}
	if os.Getenv(subprocessEnv) != "" {
		os.Exit(m.Run())
	}
	goleak.VerifyTestMain(m)
}

// inSubprocess reruns the calling test in a subprocess, and returns true only in that subprocess.
// Tests of fatal errors need this because they leak Pebble's goroutines.
func inSubprocess(t *testing.T) bool {
	if os.Getenv(subprocessEnv) != "" {
		return true
	}
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=60s")
	cmd.Env = append(os.Environ(), subprocessEnv+"=1")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	return false
}
