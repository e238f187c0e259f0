package backup_test

import (
	"bytes"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/server/node"
)

// newBackupContains creates a backup, and reports whether its rows contain text.
func newBackupContains(t *testing.T, n clitest.Endpoint, text string) (found bool) {
	t.Helper()
	location := t.TempDir()
	n.Run("backup create " + location)

	repo, err := backup.OpenDir(location, backup.ReadOnly)
	if err != nil {
		t.Fatal(err)
	}
	defer repo.Close()

	m, err := repo.Load(t.Context(), listBackups(t, location)[0].Name)
	if err != nil {
		t.Fatal(err)
	}
	for i := range m.Shards {
		err := repo.ReadEach(t.Context(), &m.Shards[i], func(_ *backup.Block, content []byte) error {
			found = found || bytes.Contains(content, []byte(text))
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return found
}

// The deletion of a note leaves its only fan without data, so the cluster erases the fan's ID.
func TestUndoRecoversErasedStringID(t *testing.T) {
	t.Parallel()
	const fan, day, year = "ann@example.com", 24 * time.Hour, 365 * 24 * time.Hour
	var skipped atomic.Int64
	start := time.Now()
	n := clitest.StartNodeWith(t, func(c *node.Config) {
		c.Schema = clitest.WriteTempFile(t, loginSchema)
		c.Shards = 1
		c.Host.Clock = func() (time.Time, time.Duration) {
			elapsed := time.Since(start) + time.Duration(skipped.Load())
			return start.Add(elapsed - year), elapsed
		}
	})

	location := t.TempDir()
	archive := func() { n.Run("backup run --once --retain 9000h --backup-interval 9000h " + location) }
	archive()
	n.Run("edge add user:" + fan + " like note:7")
	n.Run("vertex delete note:7 --yes --wait")

	clitest.Poll.Until(t, "a new backup lacks the ID", func() bool {
		skipped.Store(min(skipped.Load()+int64(day), int64(year)))
		archive()
		return !newBackupContains(t, n.Endpoint, fan)
	})

	archive()
	skipped.Store(int64(year)) // An undo requires the cluster's clock to be right.
	n.Want("undo vertex --yes "+location+" note:7", "recovered +1 edge")
	n.Want("edge list note:7 like --in --linearizable", fan)
	n.Want("check", "clean")
}
