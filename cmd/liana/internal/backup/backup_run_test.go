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

func TestStatusFollowsBackupService(t *testing.T) {
	t.Parallel()
	n, location := clitest.StartNodeWith(t, func(*node.Config) {}), t.TempDir()
	const off = `health +healthy\nbackups +not configured`
	n.Want("edge add user:1 like note:1", "")
	n.Want("backup create "+t.TempDir(), "") // A backup in another location does not count.
	n.Await("status", off)

	run := "backup run --once " + location
	n.Want(run+" --temp-dir "+filepath.Join(location, "missing"), "error:(?s).*the backup failed")
	clitest.Poll.Until(t, "the cluster is degraded", func() bool {
		return clitest.Run("--addr", n.Info().GRPCAddr, "status").Code == clitest.ExitDegraded
	})
	if got := listBackups(t, location); len(got) != 0 {
		t.Errorf("the unverified backups %+v are listed", got)
	}

	n.Want(run, "recoverable")
	n.Await("cluster status", `health +healthy\nbackups +recoverable from 20.* to 20`)
	n.Want("backup retire", "retired")
	n.Await("status", off)
	if got := n.Metric("liana_backup_archive_timestamp_seconds"); got != "0" {
		t.Errorf("the archive's time is %s after the retirement, want 0", got)
	}
}

func TestBackupServiceReplacesDamagedBlocks(t *testing.T) {
	t.Parallel()
	n, location := clitest.StartNodeWith(t, func(*node.Config) {}), t.TempDir()
	n.Want("edge add user:1 like note:1", "")
	n.Want("backup run --once "+location, "recoverable")
	corruptDataBlock(t, location)
	n.Want("backup run --once "+location, "recoverable")
	n.Want("backup verify "+location, "clean")
	for _, damage := range []func(string) error{os.Remove, func(file string) error { return os.Truncate(file, 30) }} {
		blocks, _ := filepath.Glob(filepath.Join(location, "blocks", "*", "*"))
		for _, file := range blocks {
			if err := damage(file); err != nil {
				t.Fatal(err)
			}
		}
		n.Want("backup verify "+location, "error:.*cannot be restored")
		n.Want("backup run --once "+location, "recoverable")
		n.Want("backup verify "+location, "clean")
	}
}

// corruptDataBlock overwrites the data of a backup's first shard. It keeps the index and the sizes of the files.
func corruptDataBlock(t *testing.T, location string) {
	repo, err := backup.OpenDir(location, backup.ReadOnly)
	if err != nil {
		t.Fatal(err)
	}
	defer repo.Close()
	m, err := repo.Load(t.Context(), listBackups(t, location)[0].Name)
	if err != nil {
		t.Fatal(err)
	}
	err = repo.ReadEach(t.Context(), &m.Shards[0], func(b *backup.Block, _ []byte) error {
		files, _ := filepath.Glob(filepath.Join(location, "blocks", "*", fmt.Sprint(b.Digest)+"*"))
		info, err := os.Stat(files[0])
		if err != nil {
			return err
		}
		return os.WriteFile(files[0], make([]byte, info.Size()), 0o600)
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestLocationWithServiceAffectsManualCommands(t *testing.T) {
	t.Parallel()
	n, location := clitest.StartNodeWith(t, func(*node.Config) {}), t.TempDir()
	n.Run("backup create " + location)
	clitest.RestoreNewNode(t, location).Await("status", `health +healthy\nbackups +not configured`)

	archiveOnce(t, n.Addr, location)

	restored := clitest.RestoreNewNode(t, location)
	clitest.Poll.Until(t, "the restored cluster expects backups", func() bool {
		r := clitest.Run("--addr", restored.Addr, "status")
		return r.Code == clitest.ExitDegraded && strings.Contains(r.Stdout, "nothing since the restore")
	})
	archiveOnce(t, restored.Addr, location)
	restored.Await("status", `health +healthy\nbackups +recoverable`)
}
