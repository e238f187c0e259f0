package shard

import (
	"errors"
	"net"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/shard/internal/snapshot"
)

// receiveFixture holds a snapshot receiver (index 2, term 1, counter a = 1) and a sender (index 300, y = z = 1).
type receiveFixture struct {
	t        *testing.T
	from, to *fsm
	machine  *counterMachine
}

func newReceiveFixture(t *testing.T) receiveFixture {
	from, _ := testFSM(t, kvtest.NewMem(nil))
	from.ApplyBatch([]*raft.Log{configLog(1, 1, "x"), commandLog(2, 1, "y"), commandLog(300, 2, "z")})
	to, m := testFSM(t, kvtest.NewMem(nil))
	to.onInstall = func(installedRow) error { return nil }
	to.ApplyBatch([]*raft.Log{configLog(1, 1, "x"), commandLog(2, 1, "a")})
	return receiveFixture{t, from, to, m}
}

type testTransfer struct {
	handle   snapshot.Handle
	conn     net.Conn
	received chan error // result of ReceiveSnapshot
}

// send transfers the snapshot as the leader of term and checks the sender's error.
func (f receiveFixture) send(term uint64, want error) testTransfer {
	f.t.Helper()
	client, server := newPipe(f.t)
	received := make(chan error, 1)
	go func() { received <- f.to.ReceiveSnapshot(server, func() uint64 { return 1 }) }()
	out, err := f.from.OpenSnapshot()
	if err != nil {
		f.t.Fatal(err)
	}
	defer out.Close()
	handle, err := out.Send(client, term, snapshot.Throttle{})
	if !errors.Is(err, want) {
		f.t.Fatalf("Send in term %d = %v, want %v", term, err, want)
	}
	return testTransfer{handle, client, received}
}

func (f receiveFixture) disconnect(transfer testTransfer) {
	f.t.Helper()
	transfer.conn.Close()
	if err := <-transfer.received; err != nil {
		f.t.Error(err)
	}
}

func (f receiveFixture) checkRestoreFails(h snapshot.Handle) {
	f.t.Helper()
	if err := restore(f.to, h); !errors.Is(err, snapshot.ErrNotReceived) {
		f.t.Errorf("Restore = %v, want ErrNotReceived", err)
	}
	stored, m := testFSM(f.t, f.to.store)
	if f.to.Fault() != nil || f.to.applied.Index != 2 || stored.applied.Index != 2 || m.get("z") != 0 {
		f.t.Errorf("got fault %v, stored index %d, values %v; want the original state",
			f.to.Fault(), stored.applied.Index, m.values)
	}
}

func (f receiveFixture) checkRestoreSucceeds(h snapshot.Handle) {
	f.t.Helper()
	err := restore(f.to, h)
	if err != nil || f.to.applied.Index != 300 || f.machine.get("z") != 1 || f.machine.get("a") != 0 {
		f.t.Errorf("Restore = %v, applied index %d, values %v; want the sender's state",
			err, f.to.applied.Index, f.machine.values)
	}
}

func TestRestoreRequiresMatchingHandle(t *testing.T) {
	f := newReceiveFixture(t)
	unknown := snapshot.Handle{ID: 8, Applied: f.from.applied}
	f.checkRestoreFails(unknown)
	transfer := f.send(1, nil)
	f.checkRestoreFails(unknown)
	f.checkRestoreSucceeds(transfer.handle)
	f.disconnect(transfer)
}

func TestSnapshotIsDiscardedWhenSenderDisconnects(t *testing.T) {
	f := newReceiveFixture(t)
	transfer := f.send(1, nil)
	f.disconnect(transfer)
	f.checkRestoreFails(transfer.handle)
}

// A deposed leader may still be sending when its successor starts. The higher term wins, and
// within a term the later attempt wins.
func TestNewerSnapshotSupersedesOlder(t *testing.T) {
	f := newReceiveFixture(t)
	first, second := f.send(3, nil), f.send(3, nil)
	if err := <-first.received; err != nil {
		t.Error(err)
	}
	for _, term := range []uint64{2, 0} {
		if err := <-f.send(term, snapshot.ErrRejected).received; err == nil {
			t.Errorf("a snapshot from term %d was accepted", term)
		}
	}
	f.checkRestoreFails(first.handle)
	f.checkRestoreSucceeds(second.handle)
	f.disconnect(second)
}

// movedMachine reports different spans than the machine that it wraps.
type movedMachine struct{ *counterMachine }

func (movedMachine) Parts() kv.SpanSet { return kv.SpanSet{Data: kv.PrefixSpan([]byte{9})} }

func TestSnapshotIsRejectedAfterSpansChange(t *testing.T) {
	f := newReceiveFixture(t)
	transfer := f.send(1, nil)
	f.to.machine = movedMachine{f.machine}
	f.checkRestoreFails(transfer.handle)
	f.disconnect(transfer)
}

// Installing a snapshot removes rows even from the store snapshot that is being sent.
func TestTransferFailsIfSenderStateIsReplaced(t *testing.T) {
	from, _ := newFilledFSM(t, 40)
	to, _ := newFilledFSM(t, 9)
	err := sendSnapshot(t, from, to, func(b []byte) []byte { from.installsStarted.Add(1); return b })
	if !errors.Is(err, snapshot.ErrReplaced) || to.applied.Index != 9 {
		t.Errorf("got %v, applied index %d; want ErrReplaced, 9", err, to.applied.Index)
	}
}

func TestUpToDateReceiverSkipsRows(t *testing.T) {
	from, _ := newFilledFSM(t, 40)
	to, _ := newFilledFSM(t, 40)
	to.onInstall = func(installedRow) error { t.Error("unexpected snapshot installation"); return nil }
	if err := sendSnapshot(t, from, to, func([]byte) []byte {
		t.Error("rows were sent to an up-to-date replica")
		return nil
	}); err != nil {
		t.Error(err)
	}
}
