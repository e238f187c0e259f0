package backup_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/server/node"
)

const checkingData = "checking the data of backup"

func restoreIntoNewNode(t *testing.T, args ...string) (clitest.Endpoint, clitest.Result) {
	t.Helper()
	target := clitest.StartEmptyNode(t, func(*node.Config) {})
	return target, clitest.Run(append([]string{"restore", "-o", "json", "--addr", target.Addr}, args...)...)
}

// wantRestore restores a new node, and compares the output and the data with the number of likes.
func wantRestore(t *testing.T, likes int, wantCheck bool, args ...string) {
	t.Helper()
	target, r := restoreIntoNewNode(t, args...)
	r.Expect(t, 0)
	if strings.Contains(r.Stderr, checkingData) != wantCheck {
		t.Errorf("restore %q: want a check of the data: %v; got:\n%s", args, wantCheck, r.Stderr)
	}

	for _, total := range []string{
		fmt.Sprintf(`"lists": %d,`, likes+1), fmt.Sprintf(`"edges": %d,`, 2*likes), `"counters": 1,`,
	} {
		if !strings.Contains(r.Stdout, total) {
			t.Errorf("restore %q: the output lacks %s:\n%s", args, total, r.Stdout)
		}
	}
	target.Want("edge count note:7 like --in --linearizable", fmt.Sprintf(`^%d\n`, likes))
}

// startWithVerifiedBackup returns a node with two likes and a counter, and its backup from the service.
func startWithVerifiedBackup(t *testing.T) (n *clitest.Node, location, name string) {
	t.Helper()
	n, location = clitest.StartNodeWith(t, func(*node.Config) {}), t.TempDir()
	n.Run("edge add user:1 like note:7")
	n.Run("edge add user:2 like note:7")
	n.Run("counter set --key visits 5")
	archiveOnce(t, n.Addr, location)
	return n, location, listBackups(t, location)[0].Name
}

func TestRestoreChecksOnlyDataThatTheServiceHasNotChecked(t *testing.T) {
	t.Parallel()
	n, location, name := startWithVerifiedBackup(t)
	archiveOnce(t, n.Addr, location)
	wantRestore(t, 2, false, location) // The archive has no change after the backup.
	clitest.Run("backup", "verify", location).Expect(t, 0, checkingData)

	n.Run("edge add user:3 like note:7")
	archiveOnce(t, n.Addr, location)
	wantRestore(t, 3, true, location)
	wantRestore(t, 2, false, location, name)

	repo, err := backup.OpenDir(location, backup.Create)
	if err != nil {
		t.Fatal(err)
	}
	defer repo.Close()
	if err := repo.MarkUnverified(t.Context(), name); err != nil {
		t.Fatal(err)
	}
	wantRestore(t, 2, true, location, name)

	manual := t.TempDir()
	n.Run("backup create " + manual)
	wantRestore(t, 3, true, manual)
}

// Each block is intact in itself, but one is not the block that the service has verified.
func TestRestoreRefusesVerifiedBackupWithOtherBlocks(t *testing.T) {
	t.Parallel()
	_, location, name := startWithVerifiedBackup(t)
	blocks, _ := filepath.Glob(filepath.Join(location, "blocks", "*", "*"))
	if len(blocks) < 2 {
		t.Fatalf("got the blocks %q, want at least two", blocks)
	}

	other, err := os.ReadFile(blocks[0])
	if err == nil {
		err = os.WriteFile(blocks[1], other, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}

	_, r := restoreIntoNewNode(t, location, name)
	r.Expect(t, clitest.ExitFailed, "cannot be restored", filepath.Base(blocks[1]))
}
