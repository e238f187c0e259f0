package commands

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/server/node"
)

func TestStatusFollowsBackupService(t *testing.T) {
	t.Parallel()
	n, location := startSchemaNode(t, func(*node.Config) {}), t.TempDir()
	const off = `health +healthy\nbackups +not configured`
	n.want("edge add user:1 like note:1", "")
	n.want("backup create "+t.TempDir(), "") // A backup in another location does not count.
	n.await("status", off)

	run := "backup run --once " + location
	n.want(run+" --temp-dir "+filepath.Join(location, "missing"), "error:(?s).*the backup failed")
	poll.Until(t, "the cluster is degraded", func() bool {
		return liana("--addr", n.Info().GRPCAddr, "status").code == exitDegraded
	})
	if got := listBackups(t, location); len(got) != 0 {
		t.Errorf("the unverified backups %+v are listed", got)
	}

	n.want(run, "recoverable")
	n.await("cluster status", `health +healthy\nbackups +recoverable from 20.* to 20`)
	n.want("backup retire", "retired")
	n.await("status", off)
	if got := n.metric("liana_backup_archive_timestamp_seconds"); got != "0" {
		t.Errorf("the archive's time is %s after the retirement, want 0", got)
	}
}

func TestBackupServiceReplacesDamagedBlocks(t *testing.T) {
	t.Parallel()
	n, location := startSchemaNode(t, func(*node.Config) {}), t.TempDir()
	n.want("edge add user:1 like note:1", "")
	n.want("backup run --once "+location, "recoverable")
	corruptDataBlock(t, location)
	n.want("backup run --once "+location, "recoverable")
	n.want("backup verify "+location, "clean")
	for _, damage := range []func(string) error{os.Remove, func(file string) error { return os.Truncate(file, 30) }} {
		blocks, _ := filepath.Glob(filepath.Join(location, "blocks", "*", "*"))
		for _, file := range blocks {
			if err := damage(file); err != nil {
				t.Fatal(err)
			}
		}
		n.want("backup verify "+location, "error:.*cannot be restored")
		n.want("backup run --once "+location, "recoverable")
		n.want("backup verify "+location, "clean")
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
	n, location := startSchemaNode(t, func(*node.Config) {}), t.TempDir()
	wantNotice := func(want bool) {
		t.Helper()
		r := liana("--addr", n.addr, "backup", "create", location)
		if r.code != 0 || strings.Contains(r.stderr, "this backup expires") != want {
			t.Errorf("got %+v, want a notice of expiry: %t", r, want)
		}
	}

	wantNotice(false)
	restoreNewNode(t, location).await("status", `health +healthy\nbackups +not configured`)

	archiveOnce(t, n.addr, location)
	wantNotice(true)

	restored := restoreNewNode(t, location)
	poll.Until(t, "the restored cluster expects backups", func() bool {
		r := liana("--addr", restored.addr, "status")
		return r.code == exitDegraded && strings.Contains(r.stdout, "nothing since the restore")
	})
	archiveOnce(t, restored.addr, location)
	restored.await("status", `health +healthy\nbackups +recoverable`)
}
