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
func (s *testCluster) applyRestore(id uint32, c codec.UploadCommand) (rejected string) {
	s.t.Helper()
	return s.apply(s.machines[id], true, c.Encode())[0].(codec.DeliverResult).Rejected
}

func restoreID(id uint64) graph.UploadID { return graph.UploadID{Kind: graph.UploadRestore, ID: id} }

func loadID(id uint64) graph.UploadID { return graph.UploadID{Kind: graph.UploadLoad, ID: id} }

func lastPart(rows []byte) graph.UploadPart { return graph.UploadPart{Last: true, Rows: rows} }

// restoredDefault returns the schema that a new cluster installs with a backup of the default schema.
func restoredDefault() []byte { return graph.DefaultSchema().Restored(graph.DefaultSchema()).Encode() }

// A shard must get the backup's schema together with its rows. If the schema arrived later, derived
// counters would be backfilled on top of their restored values.
func TestRestoreInstallsBackupSchema(t *testing.T) {
	s := newTestCluster(t, 1)
	m, restored := s.machines[0], graph.DefaultSchema().Restored(graphtest.WithFavorites(t))
	for _, op := range []codec.UploadOp{
		codec.UploadOpBegin, codec.UploadOpStage, codec.UploadOpPrepare, codec.UploadOpCommit, codec.UploadOpRelease,
	} {
		if reason := s.applyRestore(0, codec.UploadCommand{
			Op: op, UploadID: restoreID(5), Schema: restored.Encode(), Part: lastPart(nil),
		}); reason != "" {
			t.Fatal(reason)
		}
	}
	// A change that raced with the commit loses, whatever its version.
	raced := graph.DefaultSchema()
	raced.Version = restored.Version + 1
	s.apply(m, true, codec.EncodeInit(raced, 1))
	if v := m.Views().Peek(); string(v.Schema.Encode()) != string(restored.Encode()) || len(v.Backfills) > 0 {
		t.Errorf("got the schema %s and %d backfills, want the restored schema and none",
			v.Schema.Encode(), len(v.Backfills))
	}
	mutate := func(schema *graph.Schema) any {
		add := codec.EncodeMutate([]graph.Mutation{{Op: graph.OpAdd, Type: 1, Src: 1, Dst: 2, Time: 3}}, []int{0})
		return s.apply(m, true, codec.Guard(schema.Revision(), add))[0]
	}
	if res := mutate(raced); res != (codec.GuardRejected{}) {
		t.Errorf("a write that was resolved before the restore returned %v", res)
	}
	if res, ok := mutate(restored).([]codec.MutationEffect); !ok || res[0].Outcome != graph.Changed {
		t.Errorf("a write that was resolved after the restore returned %v", res)
	}
}

func TestSchemaChangeAbortsPendingRestore(t *testing.T) {
	s := newTestCluster(t, 1)
	if reason := s.applyRestore(0, codec.UploadCommand{
		Op: codec.UploadOpBegin, UploadID: restoreID(5), Schema: restoredDefault(),
	}); reason != "" {
		t.Fatal(reason)
	}
	s.apply(s.machines[0], true, codec.EncodeInit(graphtest.WithFavorites(t), 1))
	if phase := s.machines[0].RestorePhase(); phase != graph.UploadAborted {
		t.Errorf("restore phase = %v, want aborted", phase)
	}
	reason := s.applyRestore(0, codec.UploadCommand{
		Op: codec.UploadOpBegin, UploadID: restoreID(6), Schema: restoredDefault(),
	})
	if !strings.Contains(reason, "schema has changed") {
		t.Errorf("rejection = %q, want one about the changed schema", reason)
	}
}

// A late command for an old stream can arrive while a restore is moving rows into place. It must
// not block the stream of the new epoch.
func TestRestoreResetsStreams(t *testing.T) {
	s := newTestCluster(t, 2)
	m := s.machines[0]
	s.apply(m, true, codec.EncodeRecover(0))
	var b backup.Builder
	list := graph.ListKey{
		Vertex: graph.Vertex{Type: 1, ID: graphtest.IDInSlots(1, 0, graphtest.HalfSlot-1, 1)}, Type: 1, Dir: graph.Out,
	}
	for page := range uint32(2) { // Stage more data than one UploadOpCommit command can move.
		b.Add(codec.AppendPageKey(nil, list, edgelist.PageID{Num: page + 1}), make([]byte, state.MaxSwitchBytes))
	}
	for _, c := range []codec.UploadCommand{
		{Op: codec.UploadOpBegin, UploadID: restoreID(5), Schema: restoredDefault()},
		{Op: codec.UploadOpStage, UploadID: restoreID(5), Part: lastPart(b.Content)},
		{Op: codec.UploadOpPrepare, UploadID: restoreID(5)}, {Op: codec.UploadOpCommit, UploadID: restoreID(5)},
	} {
		if reason := s.applyRestore(0, c); reason != "" {
			t.Fatal(reason)
		}
	}
	if m.RestorePhase() != graph.UploadCommitting {
		t.Fatalf("test setup: restore phase = %v, want UploadCommitting", m.RestorePhase())
	}
	s.apply(m, true, codec.Skip{From: 1, To: 9}.Encode())
	for m.RestorePhase() == graph.UploadCommitting {
		s.applyRestore(0, codec.UploadCommand{Op: codec.UploadOpCommit, UploadID: restoreID(5)})
	}
	s.applyRestore(0, codec.UploadCommand{Op: codec.UploadOpRelease, UploadID: restoreID(5)})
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
	do(0, (&codec.UploadCommand{Op: codec.UploadOpBegin, UploadID: restoreID(5), Schema: restoredDefault()}).Encode())
	do(9*time.Minute, (&codec.UploadCommand{Op: codec.UploadOpStatus, UploadID: restoreID(5)}).Encode())
	decoded, err := codec.DecodeUploadState(m.RestoreRow())
	if err != nil || decoded.Restore.LastActive != start.Add(9*time.Minute).UnixMicro() {
		t.Fatalf("restore row = %+v, %v; want the time of the status command", decoded, err)
	}
	if res := do(18*time.Minute,
		codec.Split{Child: 1, At: graphtest.HalfSlot}.Encode()).(codec.SplitResult); res.Rejected == "" {
		t.Fatal("split was accepted during an active restore")
	}
	if res := do(20*time.Minute,
		codec.Split{Child: 1, At: graphtest.HalfSlot}.Encode()).(codec.SplitResult); res.Rejected != "" {
		t.Fatal(res.Rejected)
	}
	if res := do(20*time.Minute, (&codec.UploadCommand{
		Op: codec.UploadOpStage, UploadID: restoreID(5), Part: lastPart(nil),
	}).Encode()).(codec.DeliverResult); res.Rejected == "" {
		t.Error("stage command was accepted after the split, want the restore aborted")
	}
}

// A prepared shard must follow the first shard's decision, whatever else happens.
func TestPreparedRestoreIsNeitherReplacedNorAborted(t *testing.T) {
	s := newTestCluster(t, 1)
	m := s.machines[0]
	step := func(op codec.UploadOp, id uint64) string {
		return s.applyRestore(0, codec.UploadCommand{
			Op: op, UploadID: restoreID(id), Schema: restoredDefault(), Part: lastPart(nil),
		})
	}
	for _, op := range []codec.UploadOp{codec.UploadOpBegin, codec.UploadOpStage, codec.UploadOpPrepare} {
		step(op, 5)
	}
	s.apply(m, true, codec.EncodeInit(graphtest.WithFavorites(t), 1))
	s.apply(m, true, codec.Split{Child: 1, At: graphtest.HalfSlot}.Encode())
	step(codec.UploadOpAbort, 4)
	step(codec.UploadOpAbort, 6)
	step(codec.UploadOpRelease, 5)
	if step(codec.UploadOpBegin, 6) == "" || m.RestorePhase() != graph.UploadPrepared || !m.Applied().Restoring {
		t.Fatalf("got %+v, want restore 5 to be prepared", m.Applied().Restore)
	}
	step(codec.UploadOpAbort, 5)
	step(codec.UploadOpCommit, 5)
	if v := m.Applied(); v.Restoring || !v.Restore.InProgress() || m.Epoch() != 0 {
		t.Fatalf("got %+v, want a shard that serves its old data and waits to be released", v.Restore)
	}
	step(codec.UploadOpRelease, 5)
	if step(codec.UploadOpBegin, 5) == "" || step(codec.UploadOpBegin, 6) != "" {
		t.Error("want the aborted restore to be rejected and the next one to be accepted")
	}
}
