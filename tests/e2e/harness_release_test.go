package e2e

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/lianadb/liana/server/testenv/releasetest"
)

// release holds the programs of one version of Liana.
type release struct{ lianad, liana string }

// buildReleases returns the programs of the released commit, and those of this tree.
func buildReleases(t *testing.T) (older, newer release) {
	t.Helper()
	needRealProcess(t)

	dir := releasetest.Get(t).Programs(t)
	older = release{filepath.Join(dir, "lianad"), filepath.Join(dir, "liana")}
	return older, release{buildProgram(t, "lianad"), buildProgram(t, "liana")}
}

// launch starts the release's lianad.
func (r release) launch(t *testing.T, args ...string) *process {
	t.Helper()
	return launchCommand(t, nil, exec.Command(r.lianad, args...))
}

// start starts a standalone node, and waits until it is ready.
func (r release) start(t *testing.T, dir string, flags ...string) *daemon {
	t.Helper()
	return r.launch(t, startArgs(t, dir, flags)...).daemon()
}

// startEmpty starts a standalone node that waits for a restore.
func (r release) startEmpty(t *testing.T) *daemon {
	t.Helper()
	return r.launch(t, startArgs(t, t.TempDir(), []string{"--await-init"})...).listening()
}

// run runs the release's CLI against d. An error includes the output.
func (r release) run(d *daemon, args ...string) error {
	out, err := exec.Command(r.liana, append([]string{"--addr", d.info["grpc"]}, args...)...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("liana %v: %w: %s", args, err, out)
	}
	return nil
}

func (r release) mustRun(d *daemon, args ...string) {
	d.t.Helper()
	if err := r.run(d, args...); err != nil {
		d.t.Fatal(err)
	}
}
