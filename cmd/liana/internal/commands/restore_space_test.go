package commands

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/testenv"
)

func TestRestoreIsRejectedIfAnotherNodeLacksSpace(t *testing.T) {
	testenv.Integration(t)
	nodes := startThreeNodes(t)
	first, small := nodes[0], nodes[2]
	dir, scratch := filepath.Join(t.TempDir(), "backups"), t.TempDir()
	liana("--addr", first.Addr, "backup", "create", dir).expect(t, 0)
	first.retry("edge add user:1 like note:1")
	restore := []string{"--addr", first.Addr, "restore", dir, "--yes", "--temp-dir", scratch}

	small.Kill()
	liana(restore...).expect(t, exitFailed, "nothing was changed", "free disk space is unknown")

	config := filepath.Join(t.TempDir(), "liana.yaml")
	if err := os.WriteFile(config, []byte("disk:\n  reserve_bytes: 4611686018427387904\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	small.Flags = append(small.Flags, "--config", config)
	small.Restart(t)
	poll.Until(t, "the restarted node reports its free space", func() bool {
		r := liana(restore...)
		r.expect(t, exitFailed, "nothing was changed")
		return strings.Contains(r.stderr, "of free disk space and needs")
	})
	if out := first.retry("edge has user:1 like note:1 --linearizable"); !strings.Contains(out, "yes") {
		t.Errorf("a rejected restore removed the edge: %s", out)
	}
	liana(append(restore, "--skip-space-check")...).expect(t, 0)
}
