package backup_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/node"
)

// archiveOnce archives the changes that the cluster has acknowledged, without an early backup.
func archiveOnce(t testing.TB, addr, location string) {
	t.Helper()
	clitest.MustRun(t, "--addr", addr, "backup", "run", location, "--once", "--max-changes", "1000000000000")
}

func TestRestoreDefaultsToLatestMoment(t *testing.T) {
	t.Parallel()
	n, location := clitest.StartNodeWith(t, func(*node.Config) {}), t.TempDir()
	n.Want("backup create "+location, "")
	for user := range 3 {
		n.Want(fmt.Sprintf("edge add user:%d like note:7", user), "")
		archiveOnce(t, n.Info().GRPCAddr, location)
	}
	info := listBackups(t, location)[0]
	const count = "edge count note:7 like --in --linearizable"

	target := clitest.StartEmptyNode(t, func(*node.Config) {})
	target.Want("restore "+location, `time\s+`+info.RecoverableTo.Format(time.RFC3339Nano))
	target.Want(count, `^3\n`)
	clitest.RestoreNewNode(t, location+" "+info.Name).Want(count, `^0\n`)

	segments, _ := filepath.Glob(filepath.Join(location, "changes", "*", "*"))
	if err := os.Remove(segments[len(segments)-2]); err != nil {
		t.Fatal(err)
	}
	target = clitest.StartEmptyNode(t, func(*node.Config) {})
	target.Want("restore "+location+" "+info.Name+" --to-time latest",
		"error:.*nothing was changed: the archive has a gap")
	target.Restore(location + " --to-time " + listBackups(t, location)[0].RecoverableTo.Format(time.RFC3339Nano))
	target.Want(count, `^1\n`)
}

// The older cluster's backup is then the newest, but it lacks all writes since the restore.
func TestRestoreRequiresNameIfNewestClusterHasNoBackup(t *testing.T) {
	t.Parallel()
	n, location := clitest.StartNodeWith(t, func(*node.Config) {}), t.TempDir()
	n.Want("backup create "+location, "")

	restored := clitest.RestoreNewNode(t, location)
	restored.Want("edge add user:1 like note:7", "")
	archiveOnce(t, restored.Addr, location)
	for _, b := range listBackups(t, location)[1:] {
		if err := os.RemoveAll(filepath.Join(location, b.Name)); err != nil {
			t.Fatal(err)
		}
	}

	target := clitest.StartEmptyNode(t, func(*node.Config) {})
	target.Want("restore "+location, "error:(?s).*has data of 2 clusters, so nothing was changed.*cannot be restored")
	target.Restore(location + " " + listBackups(t, location)[0].Name + " --to-time latest")
}
