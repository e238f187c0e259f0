package testenv

import (
	"os/exec"
	"testing"
)

func TestProcessLivesAsLongAsItsOwner(t *testing.T) {
	sleep := Program(t, "sleep")
	var p *Process
	t.Run("owner", func(t *testing.T) {
		p = StartProcess(t, exec.Command(sleep, "600"))
		t.Run("restart", func(t *testing.T) {
			p.Kill()
			p.Start(t, exec.Command(sleep, "600"))
		})
		if !p.Running() {
			t.Fatal("the process ended with the subtest that restarted it")
		}
		p.Pause(t)
	})
	if p.Running() {
		p.Kill()
		t.Error("the paused process outlived its test")
	}
}

func TestOutputOutlivesTheProcess(t *testing.T) {
	// The script prints more lines than a pipe holds, and the test does not read them.
	const script = `printf 'liana waiting '; echo grpc=a:1; seq 50000; echo failed >&2; exit 3`
	cmd := exec.Command(Program(t, "sh"), "-c", script)
	lines := StdoutLines(cmd)
	p := StartProcess(t, cmd)
	if code := p.ExitCode(); code != 3 || p.Log.String() != "failed\n" {
		t.Errorf("got exit code %d and log %q, want 3 and the standard error", code, &p.Log)
	}
	if status := NewStartup(lines, p.Exited()).WaitJoined(t); status.Ready || status.Fields["grpc"] != "a:1" {
		t.Errorf("got %+v, want a node that waits at a:1", status)
	}
}
