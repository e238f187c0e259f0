package shard

import (
	"errors"
	"maps"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/shard/internal/diskmon"
	"github.com/lianadb/liana/kv/writebehind"
)

// backgroundMachine is a counterMachine that allows all batches to be committed in the background.
type backgroundMachine struct {
	*counterMachine
	writes *writebehind.Store
}

func (m backgroundMachine) Store() *writebehind.Store  { return m.writes }
func (m backgroundMachine) CanWriteInBackground() bool { return true }

// A heldCommit is an fsm whose commit of entry 1 waits until release is closed.
type heldCommit struct {
	fsm     *fsm
	machine *counterMachine
	store   *faultyStore
	release chan struct{}
}

// holdCommit applies entry 1, which increments "a". Its commit ends with result. Later entries are deferred.
func holdCommit(t *testing.T, result error) heldCommit {
	t.Helper()
	release := make(chan struct{})
	store := &faultyStore{Store: kvtest.NewMem(nil), prefix: []byte{1}, setWait: release, setErr: result}
	writes := writebehind.New(store, nil)
	m := newCounterMachine(t, writes, 1)

	s, err := newFSM(1, store, backgroundMachine{m, writes}, newFault(), diskmon.New(time.Minute).NewTimers(1))
	if err != nil {
		t.Fatal(err)
	}
	s.onInstall = func(installedRow) error { return nil }

	s.ApplyBatch([]*raft.Log{commandLog(1, 1, "a")})
	m.deferWrite = func() bool { return true }
	return heldCommit{fsm: s, machine: m, store: store, release: release}
}

// releaseSoon ends the commit after the caller has had time to overtake it.
func (h heldCommit) releaseSoon() {
	time.AfterFunc(50*time.Millisecond, func() { close(h.release) })
}

func TestApplyContinuesDuringCommit(t *testing.T) {
	h := holdCommit(t, nil)
	h.fsm.ApplyBatch([]*raft.Log{commandLog(2, 1, "a")})

	if got := h.machine.get("a"); got != 2 {
		t.Errorf("a = %d, want 2", got)
	}
	if got := h.fsm.Written().Index; got != 0 {
		t.Errorf("written index during the commit = %d, want 0", got)
	}
	if !h.fsm.timers.Commit.Running() {
		t.Error("the disk monitor does not see the commit")
	}

	close(h.release)
	if err := h.fsm.writes.Wait(); err != nil {
		t.Fatal(err)
	}
	if got, stored := h.fsm.Written().Index, writtenIndex(t, h.store); got != 1 || stored != 1 {
		t.Errorf("written index = %d, and the store has %d; want 1", got, stored)
	}
}

func TestFlushWaitsForCommit(t *testing.T) {
	h := holdCommit(t, nil)
	h.releaseSoon()

	if err := h.fsm.flush(func() {}); err != nil {
		t.Fatal(err)
	}
	if got := writtenIndex(t, h.store); got != 1 {
		t.Errorf("written index = %d, want 1", got)
	}
}

// A restart reads the Raft configuration from the store, so the entry must be there when it is acknowledged.
func TestConfigurationIsNotWrittenInBackground(t *testing.T) {
	h := holdCommit(t, nil)
	h.releaseSoon()
	h.store.set(func(f *faultyStore) { f.setDelay = 20 * time.Millisecond })

	h.fsm.ApplyBatch([]*raft.Log{commandLog(2, 1, "a"), configLog(3, 1, "x")})
	if got := writtenIndex(t, h.store); got != 3 {
		t.Errorf("written index = %d, want 3", got)
	}
}

func TestCommitDoesNotOverwriteSnapshot(t *testing.T) {
	from, want := testFSM(t, kvtest.NewMem(nil))
	from.ApplyBatch([]*raft.Log{commandLog(1, 1, "a"), commandLog(2, 1, "a"), commandLog(40, 1, "b")})
	h := holdCommit(t, nil)
	h.releaseSoon()

	if err := sendSnapshot(t, from, h.fsm, nil); err != nil {
		t.Fatal(err)
	}
	if err := h.fsm.writes.Wait(); err != nil {
		t.Fatal(err)
	}

	restarted, got := testFSM(t, h.store)
	if restarted.applied.Index != 40 || !maps.Equal(got.values, want.values) {
		t.Errorf("after a restart: index %d, values %v; want 40, %v", restarted.applied.Index, got.values, want.values)
	}
}

func TestFailedCommitStopsReplica(t *testing.T) {
	errDisk := errors.New("the disk is full")
	h := holdCommit(t, errDisk)
	h.fsm.ApplyBatch([]*raft.Log{commandLog(2, 1, "a")})
	close(h.release)

	if err := h.fsm.flush(func() {}); !errors.Is(err, errDisk) || !errors.Is(err, kv.ErrReplicaFailed) {
		t.Errorf("flush = %v, want a failed replica with %v", err, errDisk)
	}
	if err := h.fsm.Fault(); err != nil {
		t.Errorf("fatal fault = %v, want none, because the replica can still vote", err)
	}

	response := h.fsm.ApplyBatch([]*raft.Log{commandLog(3, 1, "a")})[0].(applyResult)
	if !errors.Is(response.err, errDisk) {
		t.Errorf("error of the next entry = %v, want %v", response.err, errDisk)
	}
	if got := writtenIndex(t, h.store); got != 0 {
		t.Errorf("written index = %d, want 0, so that a restart replays all entries", got)
	}
}
