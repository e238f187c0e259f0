package shard

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
)

// receiving is a replica that stands at entry 2 of term 1, and senders of its state at
// entry 300.
type receiving struct {
	t *testing.T
	*fsm
	m *counterMachine
}

func newReceiving(t *testing.T) receiving {
	s, m := testFSM(t, kv.NewMem(nil))
	s.onInstall = func(installedRow) error { return nil }
	s.ApplyBatch([]*raft.Log{configLog(1, 1, "x"), commandLog(2, 1, "a")})
	return receiving{t, s, m}
}

// send sends a state of one row, and returns the connection and how receive ends.
func (r receiving) send(number, term uint64) (net.Conn, chan error) {
	r.t.Helper()
	a, b := newPipe(r.t)
	done := make(chan error, 1)
	go func() {
		done <- r.receive(b, func() uint64 { return 1 })
		b.Close()
	}()
	key := append(r.m.prefix(), 'z')
	all := encodeTransfer(r.t, transferHead{ticket{number, testPosition()}, term, testSpan()}, kv.Row{Key: key, Value: binary.BigEndian.AppendUint64(nil, 7)})
	go func() { _, _ = a.Write(all) }() // the other end may not read it all
	return a, done
}

func (r receiving) restore(number uint64) error {
	return r.Restore(io.NopCloser(bytes.NewReader(ticket{number, testPosition()}.encode())))
}

// checkUnchanged fails the test if the state was modified.
func (r receiving) unchanged() {
	r.t.Helper()
	if again, m := testFSM(r.t, r.store); r.fault.get() != nil || r.applied.index != 2 || again.applied.index != 2 || m.values["z"] != 0 {
		r.t.Errorf("got fault %v, applied index %d, values %v; want the original state", r.fault.get(), again.applied.index, m.values)
	}
}

func (r receiving) ready(conn net.Conn) {
	r.t.Helper()
	for _, c := range []responseCode{codeSendRows, codeReceived} {
		if _, err := readResponse(conn, c); err != nil {
			r.t.Fatal(err)
		}
	}
}

func TestRestoreRequiresMatchingHandle(t *testing.T) {
	r := newReceiving(t)
	if err := r.restore(7); !errors.Is(err, errNotArrived) {
		t.Errorf("Restore before the transfer = %v, want ErrNotReceived", err)
	}
	conn, done := r.send(7, 1)
	r.ready(conn)
	if err := r.restore(8); !errors.Is(err, errNotArrived) {
		t.Errorf("Restore with another handle = %v, want ErrNotReceived", err)
	}
	r.unchanged()
	if err := r.restore(7); err != nil || r.applied.index != 300 || r.m.get("z") != 7 || r.m.get("a") != 0 {
		t.Errorf("Restore = %v, applied index %d, values %v; want the snapshot at 300", err, r.applied.index, r.m.values)
	}
	conn.Close()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestSnapshotIsDiscardedWhenSenderDisconnects(t *testing.T) {
	r := newReceiving(t)
	conn, done := r.send(7, 1)
	r.ready(conn)
	conn.Close()
	if err := <-done; err != nil {
		t.Error(err)
	}
	if err := r.restore(7); !errors.Is(err, errNotArrived) {
		t.Errorf("Restore = %v, want ErrNotReceived", err)
	}
	r.unchanged()
}

// A deposed leader may still be sending when its successor starts. The higher term wins, and within
// a term the later attempt wins.
func TestNewerSnapshotSupersedesOlder(t *testing.T) {
	r := newReceiving(t)
	first, firstEnded := r.send(1, 3)
	r.ready(first)
	again, againEnded := r.send(2, 3)
	r.ready(again)
	if err := <-firstEnded; err != nil {
		t.Error(err)
	}
	older, olderEnded := r.send(3, 2)
	if _, err := readResponse(older, codeSendRows); !errors.Is(err, errTransfer) {
		t.Errorf("an older leader hears %v", err)
	}
	if err := <-olderEnded; err == nil {
		t.Error("an older leader is heard")
	}
	stale, staleEnded := r.send(4, 0)
	if _, err := readResponse(stale, codeSendRows); !errors.Is(err, errTransfer) {
		t.Errorf("a leader of a term that is over hears %v", err)
	}
	<-staleEnded
	if err := r.restore(1); !errors.Is(err, errNotArrived) {
		t.Errorf("the first attempt: %v", err)
	}
	if err := r.restore(2); err != nil || r.m.get("z") != 7 {
		t.Errorf("the second: %v, %v", err, r.m.values)
	}
	again.Close()
	if err := <-againEnded; err != nil {
		t.Error(err)
	}
}

// movedMachine reports different spans than the machine that it wraps.
type movedMachine struct{ *counterMachine }

func (movedMachine) Parts() kv.SpanSet { return kv.SpanSet{Data: kv.PrefixSpan([]byte{9})} }

func TestSnapshotIsRejectedAfterSpansChange(t *testing.T) {
	r := newReceiving(t)
	conn, done := r.send(7, 1)
	r.ready(conn)
	r.machine = movedMachine{r.m}
	if err := r.restore(7); !errors.Is(err, errNotArrived) {
		t.Errorf("Restore = %v, want ErrNotReceived", err)
	}
	r.unchanged()
	conn.Close()
	<-done
}

// Installing a snapshot removes rows even from the store snapshot that is being sent.
func TestTransferFailsIfSenderStateIsReplaced(t *testing.T) {
	from, _ := newFilledFSM(t, 40)
	to, _ := newFilledFSM(t, 9)
	err := sendSnapshot(t, from, to, func(b []byte) []byte { from.installsStarted.Add(1); return b })
	if !errors.Is(err, errReplaced) || to.applied.index != 9 {
		t.Errorf("got %v, applied index %d; want ErrReplaced, 9", err, to.applied.index)
	}
}

func TestUpToDateReceiverSkipsRows(t *testing.T) {
	from, _ := newFilledFSM(t, 40)
	to, _ := newFilledFSM(t, 40)
	to.onInstall = func(installedRow) error { t.Error("installed"); return nil }
	if err := sendSnapshot(t, from, to, func([]byte) []byte { t.Error("rows were sent to an up-to-date replica"); return nil }); err != nil {
		t.Error(err)
	}
}
