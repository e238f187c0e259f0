package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/testenv"
)

const deployDir = "../../deploy"

func deployFile(t *testing.T, name string) []byte {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(deployDir, name))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestServiceUnitIsWellFormed(t *testing.T) {
	tool := testenv.Program(t, "systemd-analyze")
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	programs := strings.NewReplacer("/usr/local/bin/lianad", self, "/usr/local/bin/liana", self)
	const embedded = "../cmd/liana/internal/commands/admin/deploy/files/"
	for _, name := range []string{embedded + "lianad.service", embedded + "liana-backup.service"} {
		unit := filepath.Join(t.TempDir(), filepath.Base(name))
		text := programs.Replace(string(deployFile(t, name)))
		if err := os.WriteFile(unit, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		if out, err := exec.Command(tool, "verify", unit).CombinedOutput(); err != nil || len(out) > 0 {
			t.Errorf("%s: %v: %s", name, err, out)
		}
	}
}
