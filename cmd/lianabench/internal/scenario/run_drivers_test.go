package scenario

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/lianadb/liana/cmd/lianabench/internal/report"
)

// actAsProgram names the environment variable that makes the test binary behave as lianabench.
const actAsProgram = "LIANABENCH_TEST_PROGRAM"

func runAsProgram() (exitCode int) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()

	if err := NewRootCommand().ExecuteContext(ctx); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// runWithBaseline compares the targets in a process of its own. The baseline's lianabench is this program, and
// leaves its arguments in the file "args" of the baseline's directory.
func runWithBaseline(t *testing.T, baseline, targets string) (stdout []byte, stderr string, _ error) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	script := fmt.Sprintf("#!/bin/sh\necho \"$@\" >'%s/args'\nexec '%s' \"$@\"\n", baseline, self)
	if err := os.WriteFile(filepath.Join(baseline, "lianabench"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}

	work := t.TempDir()
	cmd := exec.Command(self, "run", "--mix", "write", "--targets", targets, "--baseline", baseline,
		"--lianad", lianadBinary(t), "--callers", "4", "--rounds", "2", "--duration", "1m", "--max-calls", "100",
		"--likes", "2400", "--notes", "500", "--warmup", "0s", "--hidden-users", "3", "--work-dir", work, "-o", "json")
	cmd.Env = append(cmd.Environ(), actAsProgram+"=1")
	var log strings.Builder
	cmd.Stderr = &log
	stdout, err = cmd.Output()

	if leftovers, _ := os.ReadDir(work); len(leftovers) > 0 {
		t.Errorf("the work directory contains %v, want it empty", leftovers)
	}
	return stdout, log.String(), err
}

func TestBaselineRunsItsOwnClientInPairedRounds(t *testing.T) {
	baseline := t.TempDir()
	for _, name := range []string{"lianad", "liana"} {
		program := filepath.Join(filepath.Dir(lianadBinary(t)), name)
		if err := os.Symlink(program, filepath.Join(baseline, name)); err != nil {
			t.Fatal(err)
		}
	}

	out, log, err := runWithBaseline(t, baseline, "liana,liana+baseline")
	if err != nil {
		t.Fatalf("%v: %s", err, log)
	}
	args, _ := os.ReadFile(filepath.Join(baseline, "args"))
	if !strings.Contains(string(args), "--drive liana+baseline") {
		t.Errorf("the baseline's lianabench got the arguments %q, want it to drive liana+baseline", args)
	}

	rest := log
	for _, round := range []string{"liana · round 1", "baseline · round 1", "liana · round 2", "baseline · round 2"} {
		var found bool
		if _, rest, found = strings.Cut(rest, round+"/2: "); !found {
			t.Fatalf("%q is missing or out of order:\n%s", round, log)
		}
	}

	var r report.Report
	if err := json.Unmarshal(out, &r); err != nil || len(r.Systems) != 2 || len(r.Loads[0].Ratios) != 1 {
		t.Fatalf("got the error %v and this report, want two systems and one ratio:\n%s", err, out)
	}
	if c := r.Loads[0].Cells[1]; c.Calls != 200 {
		t.Errorf("%s served %d calls, want 100 in each round", c.Label, c.Calls)
	}

	ratio := r.Loads[0].Ratios[0]
	smallest := min(ratio.Rate.Min, ratio.ServerCPU.Min, ratio.ClientCPU.Min, ratio.P999.Min)
	if ratio.Name != "liana / liana+baseline" || smallest <= 0 {
		t.Errorf("got %+v, want four positive ratios of liana to liana+baseline", ratio)
	}
}

func TestFailedDriverEndsTheRun(t *testing.T) {
	_, log, err := runWithBaseline(t, t.TempDir(), "liana,liana+baseline")

	_, cause, _ := strings.Cut(log, "the driver of liana+baseline has failed")
	if err == nil || !strings.Contains(cause, "lianad not found") {
		t.Errorf("got the error %v and this log, want a failure for the missing server:\n%s", err, log)
	}
}
