package backup_test

import (
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/server/node"
)

// The archive of another epoch may reach the present, but it lacks the changes of the live cluster.
func TestUndoIgnoresOtherEpochs(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	n, location := clitest.StartNodeWith(t, func(*node.Config) {}), t.TempDir()
	n.Want("backup create "+location, "")

	repo, err := backup.OpenDir(location, backup.Create)
	if err != nil {
		t.Fatal(err)
	}
	names, err := repo.Names(ctx)
	if err != nil {
		t.Fatal(err)
	}
	m, err := repo.Load(ctx, names[0])
	if err != nil {
		t.Fatal(err)
	}
	if err := repo.Close(); err != nil {
		t.Fatal(err)
	}

	other := t.TempDir()
	if repo, err = backup.OpenDir(other, backup.Create); err != nil {
		t.Fatal(err)
	}
	e := epoch.Epoch{Number: 1, ID: 1}
	if err := repo.Commit(ctx, &backup.Manifest{Name: m.Name, ClusterID: m.ClusterID, Epoch: e}); err != nil {
		t.Fatal(err)
	}
	info := backup.SegmentInfo{ClusterID: m.ClusterID, Epoch: e, Time: time.Now().Add(time.Hour).UnixMicro()}
	if err := repo.PutSegment(ctx, &backup.Segment{SegmentInfo: info}); err != nil {
		t.Fatal(err)
	}
	if err := repo.Close(); err != nil {
		t.Fatal(err)
	}

	n.Want("undo vertex "+other+" note:7 --yes", "error:.*no backup of epoch 0")
}
