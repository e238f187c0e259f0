package state_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
)

// applyRestore applies a restore command to a shard. It returns the reason if the shard rejects it.
func (tc *testCluster) applyRestore(id uint32, c codec.UploadCommand) (rejected string) {
	tc.t.Helper()
	return tc.apply(tc.machines[id], true, c.Encode())[0].(codec.DeliverResult).Rejected
}

func restoreID(id uint64) graph.UploadID { return graph.UploadID{Kind: graph.UploadRestore, ID: id} }

func loadID(id uint64) graph.UploadID { return graph.UploadID{Kind: graph.UploadLoad, ID: id} }

func lastPart(rows []byte) graph.UploadPart { return graph.UploadPart{Last: true, Rows: rows} }

// newRestoreCluster returns shards that were created for a restore.
func newRestoreCluster(t *testing.T, numShards int) *testCluster {
	return newTestClusterWithSchema(t, numShards, graph.RestorePlaceholder())
}

// restoredDefault returns the schema that a new cluster installs with a backup of the default schema.
func restoredDefault() []byte {
	return graph.RestorePlaceholder().Restored(graph.DefaultSchema(), 1).Encode()
}

// restoreSteps are the commands of a restore that succeeds.
var restoreSteps = []codec.UploadOp{
	codec.UploadOpBegin, codec.UploadOpStage, codec.UploadOpPrepare, codec.UploadOpCommit, codec.UploadOpRelease,
}

// runRestore applies cmd to shard 0 with each of the operations.
func (tc *testCluster) runRestore(cmd codec.UploadCommand, ops ...codec.UploadOp) {
	tc.t.Helper()
	for _, cmd.Op = range ops {
		if reason := tc.applyRestore(0, cmd); reason != "" {
			tc.t.Fatalf("restore operation %d was rejected: %s", cmd.Op, reason)
		}
	}
}

// A shard must get the backup's schema together with its rows. If the schema arrived later, derived
// counters would be backfilled on top of their restored values.
func TestRestoreInstallsBackupSchema(t *testing.T) {
	s := newRestoreCluster(t, 1)
	m, restored := s.machines[0], graph.RestorePlaceholder().Restored(graphtest.WithFavorites(t), 1)
	s.runRestore(codec.UploadCommand{UploadID: restoreID(5), Schema: restored.Encode(), Part: lastPart(nil)},
		restoreSteps...)
	if v := m.Views().Peek(); string(v.Schema.Encode()) != string(restored.Encode()) || len(v.Backfills) > 0 {
		t.Errorf("got the schema %s and %d backfills, want the restored schema and none",
			v.Schema.Encode(), len(v.Backfills))
	}

	mutate := func(schema *graph.Schema) any {
		add := codec.EncodeMutate([]graph.Mutation{{Op: graph.OpAdd, Type: 1, Src: 1, Dst: 2, Time: 3}}, []int{0})
		return s.apply(m, true, codec.Guard(schema.Version, add))[0]
	}
	if res := mutate(graph.RestorePlaceholder()); res != (codec.GuardRejected{}) {
		t.Errorf("a write that was resolved before the restore returned %v", res)
	}
	if res, ok := mutate(restored).([]codec.MutationEffect); !ok || res[0].Outcome != graph.Changed {
		t.Errorf("a write that was resolved after the restore returned %v", res)
	}
}

func TestRestoreIsRejectedByShardInUse(t *testing.T) {
	cmd := codec.UploadCommand{UploadID: restoreID(5), Schema: restoredDefault(), Part: lastPart(nil)}
	restored := newRestoreCluster(t, 1)
	restored.runRestore(cmd, restoreSteps...)

	for name, s := range map[string]*testCluster{"empty": newTestCluster(t, 1), "restored": restored} {
		s.mutate(s.like(graph.OpAdd, 1, 2), true)
		before := string(restorableRows(t, s.store, s.machines[0].Applied().Descriptor))

		cmd.Op, cmd.UploadID = codec.UploadOpBegin, restoreID(6)
		if reason := s.applyRestore(0, cmd); !strings.Contains(reason, "in use") {
			t.Errorf("%s cluster: got the rejection %q, want one about a cluster in use", name, reason)
		}
		for _, cmd.Op = range append(restoreSteps[1:], codec.UploadOpAbort) {
			s.applyRestore(0, cmd)
		}

		v := s.machines[0].Applied()
		if v.Restoring || string(restorableRows(t, s.store, v.Descriptor)) != before {
			t.Errorf("%s cluster: the commands of a rejected restore have changed the shard", name)
		}
	}
}

// Once the first shard has committed, every node proposes the backup's schema to the shards that it leads.
func TestShardStaysClosedUntilItIsReleasedFromRestore(t *testing.T) {
	s := newRestoreCluster(t, 1)
	m, restored := s.machines[0], graph.RestorePlaceholder().Restored(graph.DefaultSchema(), 1)
	wantClosed := func(when string) {
		t.Helper()
		s.restart(0)
		m = s.machines[0]
		s.apply(m, true, codec.EncodeInit(restored, 1))

		add := graphtest.MutateCommand(s.like(graph.OpAdd, 1, 2))
		added := s.apply(m, true, add)[0].([]codec.MutationEffect)[0].Outcome == graph.Changed
		split := s.apply(m, true, codec.Split{Child: 1, At: graphtest.HalfSlot}.Encode())[0].(codec.SplitResult)
		if added || split.Rejected == "" || !m.Applied().Restoring {
			t.Fatalf("the shard is open %s", when)
		}
	}

	wantClosed("at first")
	cmd := codec.UploadCommand{UploadID: restoreID(5), Schema: restored.Encode(), Part: lastPart(nil)}
	s.runRestore(cmd, codec.UploadOpBegin, codec.UploadOpAbort)
	wantClosed("after an abort")

	cmd.UploadID = restoreID(6)
	for _, op := range restoreSteps[:len(restoreSteps)-1] {
		s.runRestore(cmd, op)
		wantClosed(fmt.Sprint("after operation ", op))
	}

	s.runRestore(cmd, codec.UploadOpRelease)
	s.mutate(s.like(graph.OpAdd, 1, 2), true)
}

func TestRepeatedRestoreDiscardsEarlierRows(t *testing.T) {
	backupOf := func(likes ...uint64) (*testCluster, []byte) {
		s := newTestCluster(t, 1)
		for _, note := range likes {
			s.mutate(s.like(graph.OpAdd, 1, note), true)
		}
		return s, restorableRows(t, s.store, s.machines[0].Applied().Descriptor)
	}
	_, first := backupOf(2, 3, 4)
	source, second := backupOf(5)

	s := newRestoreCluster(t, 1)
	cmd := codec.UploadCommand{UploadID: restoreID(5), Schema: restoredDefault(), Part: lastPart(first)}
	s.runRestore(cmd, codec.UploadOpBegin, codec.UploadOpStage)
	cmd.UploadID, cmd.Part = restoreID(6), lastPart(second)
	s.runRestore(cmd, restoreSteps...)

	got, want := s.machines[0].Applied(), source.machines[0].Applied()
	if !bytes.Equal(restorableRows(t, s.store, got.Descriptor), second) || !slices.Equal(got.Totals, want.Totals) {
		t.Errorf("the shard has other rows than the second backup, or the totals %v instead of %v",
			got.Totals, want.Totals)
	}
}

// The store would fail on such a part, and that would stop every replica.
func TestRestoreRejectsRowsOutOfOrder(t *testing.T) {
	source := newTestCluster(t, 1)
	source.mutate(source.like(graph.OpAdd, 1, 2), true)
	rows := restorableRows(t, source.store, source.machines[0].Applied().Descriptor)

	s := newRestoreCluster(t, 1)
	twice := slices.Repeat(rows, 2)
	cmd := codec.UploadCommand{UploadID: restoreID(5), Schema: restoredDefault(), Part: lastPart(twice)}
	s.runRestore(cmd, codec.UploadOpBegin)

	cmd.Op = codec.UploadOpStage
	if reason := s.applyRestore(0, cmd); reason == "" || len(s.machines[0].Applied().Totals) > 0 {
		t.Errorf("got the rejection %q and the totals %v, want a rejection that changes nothing",
			reason, s.machines[0].Applied().Totals)
	}
}

// A prepared shard must follow the first shard's decision, whatever else happens.
func TestPreparedRestoreIsNeitherReplacedNorAborted(t *testing.T) {
	s := newRestoreCluster(t, 1)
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
	if v := m.Applied(); !v.Schema.AwaitsRestore || !v.Restore.InProgress() {
		t.Fatalf("got %+v, want a shard that has not committed and waits to be released", v.Restore)
	}
	step(codec.UploadOpRelease, 5)
	if step(codec.UploadOpBegin, 5) == "" || step(codec.UploadOpBegin, 6) != "" {
		t.Error("want the aborted restore to be rejected and the next one to be accepted")
	}
}
