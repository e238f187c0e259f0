package measure

import (
	"bytes"
	"os/exec"
	"runtime"
	"strings"
	"testing"
)

func TestRunCommandOmitsTheMemoryOfItsCaller(t *testing.T) {
	const ballastBytes = 64 << 20
	ballast := bytes.Repeat([]byte{1}, ballastBytes)

	usage, err := RunCommand(exec.Command("sleep", "0.5"))
	runtime.KeepAlive(ballast)

	if err != nil || usage.Resident == 0 || usage.Resident >= ballastBytes {
		t.Errorf("got %+v and the error %v, want the memory of sleep alone", usage, err)
	}
}

func TestRunCommandReportsStandardError(t *testing.T) {
	_, err := RunCommand(exec.Command("sh", "-c", "echo no leader >&2; exit 1"))
	if err == nil || !strings.Contains(err.Error(), "sh failed: exit status 1: no leader") {
		t.Errorf("got %v, want the command's message", err)
	}
}
