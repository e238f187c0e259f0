package state_test

import (
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv/backup"
)

// applyRestore applies a restore command to a shard. It returns the reason if the shard rejects it.
func (s *testCluster) applyRestore(id uint32, c codec.RestoreCommand) (rejected string) {
	s.t.Helper()
	return s.apply(s.machines[id], true, c.Encode())[0].(codec.DeliverResult).Rejected
}

// A shard must have the backup's schema before a restore starts. If the schema arrived later,
// derived counters would be backfilled on top of their restored values.
func TestRestoreWaitsForBackupSchema(t *testing.T) {
	s := newTestCluster(t, 1)
	begin := codec.RestoreCommand{Op: codec.RestoreOpBegin, ID: 5, Schema: graphtest.WithFavorites(t).Encode()}
	if reason := s.applyRestore(0, begin); !strings.Contains(reason, "does not have the backup's schema yet") {
		t.Fatalf("rejection = %q, want one about the missing schema", reason)
	}
	s.apply(s.machines[0], true, codec.EncodeInit(77, graphtest.WithFavorites(t), 1))
	if reason := s.applyRestore(0, begin); reason != "" {
		t.Fatal(reason)
	}
}

// A late command for an old stream can arrive while a restore is moving rows into place. It must
// not block the stream of the new epoch.
func TestRestoreResetsStreams(t *testing.T) {
	s := newTestCluster(t, 2)
	m := s.machines[0]
	s.apply(m, true, []byte{codec.CmdRecover})
	var b backup.Builder
	list := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: graphtest.IDInSlots(1, 0, graphtest.HalfSlot-1, 1)}, Type: 1, Dir: graph.Out}
	for page := range uint32(2) { // Stage more data than one RestoreOpSwitch command can move.
		b.Add(codec.AppendPageKey(nil, list, edgelist.PageID{Num: page + 1}), make([]byte, state.MaxSwitchBytes))
	}
	for _, c := range []codec.RestoreCommand{
		{Op: codec.RestoreOpBegin, ID: 5, Schema: graph.DefaultSchema().Encode()}, {Op: codec.RestoreOpStage, ID: 5, Last: true, Rows: b.Content},
		{Op: codec.RestoreOpClose, ID: 5}, {Op: codec.RestoreOpSwitch, ID: 5},
	} {
		if reason := s.applyRestore(0, c); reason != "" {
			t.Fatal(reason)
		}
	}
	if m.RestorePhase() != graph.RestoreSwitching {
		t.Fatalf("test setup: restore phase = %v, want RestoreSwitching", m.RestorePhase())
	}
	s.apply(m, true, codec.Skip{From: 1, To: 9}.Encode())
	for m.RestorePhase() == graph.RestoreSwitching {
		s.applyRestore(0, codec.RestoreCommand{Op: codec.RestoreOpSwitch, ID: 5})
	}
	s.applyRestore(0, codec.RestoreCommand{Op: codec.RestoreOpOpen, ID: 5})
	d := codec.Delivery{From: 1, Epoch: m.Epoch(), UpTo: 3}
	if res := s.apply(m, true, d.Encode())[0].([]codec.DeliverResult)[0]; res.Rejected != "" {
		t.Errorf("delivery after the restore was rejected: %s", res.Rejected)
	}
}

// A client may die during a restore. After the idle timeout, a split is allowed and aborts the
// restore.
func TestAbandonedRestoreDoesNotBlockSplits(t *testing.T) {
	s := newTestCluster(t, 1)
	m := s.machines[0]
	start := time.Unix(1e9, 0)
	do := func(after time.Duration, cmd []byte) any {
		t.Helper()
		res, err := graphtest.ApplyCommands(m, start.Add(after).UnixMicro(), cmd)
		graphtest.Must(t, err)
		graphtest.Commit(t, m)
		return res[0]
	}
	do(0, (&codec.RestoreCommand{Op: codec.RestoreOpBegin, ID: 5, Schema: graph.DefaultSchema().Encode()}).Encode())
	do(9*time.Minute, (&codec.RestoreCommand{Op: codec.RestoreOpStatus, ID: 5}).Encode())
	if decoded, err := state.RestoreLastActive(m.RestoreRow()); err != nil || decoded != start.Add(9*time.Minute).UnixMicro() {
		t.Fatalf("RestoreLastActive = %+v, %v; want the time of the status command", decoded, err)
	}
	if res := do(18*time.Minute, codec.Split{Child: 1, At: graphtest.HalfSlot}.Encode()).(codec.SplitResult); res.Rejected == "" {
		t.Fatal("split was accepted during an active restore")
	}
	if res := do(20*time.Minute, codec.Split{Child: 1, At: graphtest.HalfSlot}.Encode()).(codec.SplitResult); res.Rejected != "" {
		t.Fatal(res.Rejected)
	}
	if res := do(20*time.Minute, (&codec.RestoreCommand{Op: codec.RestoreOpStage, ID: 5, Last: true}).Encode()).(codec.DeliverResult); res.Rejected == "" {
		t.Error("stage command was accepted after the split, want the restore aborted")
	}
}
