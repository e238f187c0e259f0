package backup_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"testing"

	backupcmd "github.com/lianadb/liana/cmd/liana/internal/backup"
	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/server/node"
)

// loseInverseEdges deletes the lists of a note from a backup, as if its shard had lost them.
func loseInverseEdges(a *backupcmd.UnpackedBackup, note uint64) error {
	v := graph.Vertex{Type: 2, ID: note}
	prefix := binary.BigEndian.AppendUint16(nil, uint16(graph.SlotOf(v)))
	prefix = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint16(prefix, uint16(v.Type)), v.ID)

	b := a.Scratch.Store.NewBatch()
	defer b.Close()
	return errors.Join(b.DeleteRange(kv.PrefixSpan(prefix)), b.Commit(kv.NoSync))
}

// markRecovered makes shard 0 of a backup need a repair.
func markRecovered(a *backupcmd.UnpackedBackup) error {
	b := a.Scratch.Store.NewBatch()
	defer b.Close()

	row := check.Recoveries{Count: 1, Stage: 1, Incident: 1}.Encode()
	return errors.Join(b.Set([]byte("\xff\xf0\x00\x00\x00\x00r"), row), b.Commit(kv.NoSync))
}

func TestBackupThatNeedsARepairIsAcceptedAndRepaired(t *testing.T) {
	t.Parallel()
	const likes = 10
	n, location := clitest.StartNodeWith(t, func(*node.Config) {}), t.TempDir()
	n.Want("edge add user:99 published note:1", "")
	for user := range likes {
		n.Want(fmt.Sprintf("edge add user:%d like note:1", user), "")
	}
	n.Want("backup create "+location, "")

	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	repo, err := backup.OpenDir(location, backup.ReadOnly)
	must(err)
	defer repo.Close()
	m, err := repo.Load(t.Context(), listBackups(t, location)[0].Name)
	must(err)

	env := &cli.Env{Console: cli.Console{Stderr: t.Output(), HideProgress: true}}
	a, err := backupcmd.UnpackPoint(t.Context(), env, repo, backupcmd.RestorePoint{Manifest: m}, t.TempDir())
	must(err)
	defer a.Close()

	must(loseInverseEdges(a, 1))
	if a.Verify(t.Context()) == nil {
		t.Fatal("a backup with missing edges was accepted, although no recovery explains them")
	}

	must(markRecovered(a))
	must(a.Verify(t.Context()))
	if totals := a.FaultlessTotals(); totals != nil {
		t.Errorf("got the totals %+v, with which a restore would omit the check and the repair", totals)
	}

	must(a.RepairFaults(t.Context(), env))
	if r := a.Report; r.Faults > 0 || r.Edges != 2*(likes+1) {
		t.Errorf("got %d edges and the faults %q, want %d edges", r.Edges, r.Findings, 2*(likes+1))
	}
}
