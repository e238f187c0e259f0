package quota

import (
	"os/exec"
	"strings"
	"testing"
)

func TestClockIsContinuousAcrossChanges(t *testing.T) {
	c := change{before: 1, after: 1}
	for _, want := range []change{
		{real: 100, slow: 100, before: 1, after: 10},
		{real: 300, slow: 120, before: 10, after: stopped},
		{real: 900_000, slow: 120, before: stopped, after: 10},
	} {
		if c = c.next(want.real, want.after); c != want {
			t.Fatalf("got %+v, want %+v", c, want)
		}
	}
}

func TestOrdinaryProgramIsRejected(t *testing.T) {
	if err := CheckProgram("/proc/self/exe"); err == nil || !strings.Contains(err.Error(), "build-slow") {
		t.Errorf("got error %v, want one that names the make target", err)
	}
}

func TestOverlayMatchesThisGoRelease(t *testing.T) {
	if out, err := exec.Command("slowclock/overlay.sh", t.TempDir()).CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
