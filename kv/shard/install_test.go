package shard

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/shard/internal/snapshot"
)

// sendSnapshot transfers and installs a snapshot the way Raft does. If change is non-nil, it
// modifies the first block of rows.
func sendSnapshot(t *testing.T, from *fsm, to *fsm, change func([]byte) []byte) error {
	t.Helper()
	out, err := from.OpenSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	near, b := newPipe(t)
	a := newBufferedConn(near)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer a.Close()
	wg.Go(func() {
		_ = to.ReceiveSnapshot(b, func() uint64 { return out.Applied.Term }) // The sender reports the error.
		b.Close()
	})
	handle, err := out.Send(&tamperingConn{Conn: a, change: change}, out.Applied.Term, snapshot.Throttle{})
	if err != nil {
		return err
	}
	return restore(to, handle)
}

func restore(s *fsm, h snapshot.Handle) error {
	return s.Restore(io.NopCloser(bytes.NewReader(h.Encode())))
}

// bufferedConn buffers writes like a socket. A receiver that rejects a snapshot stops reading,
// which would block a plain pipe.
type bufferedConn struct {
	net.Conn
	pending chan []byte
	closed  chan struct{}
	once    sync.Once
}

func newBufferedConn(c net.Conn) *bufferedConn {
	e := &bufferedConn{Conn: c, pending: make(chan []byte, 64), closed: make(chan struct{})}
	go func() {
		for {
			select {
			case b := <-e.pending:
				_, _ = c.Write(b) // The reader may have closed the pipe.
			case <-e.closed:
				return
			}
		}
	}()
	return e
}

func (c *bufferedConn) Write(b []byte) (int, error) {
	select {
	case <-c.closed:
		return 0, net.ErrClosed
	case c.pending <- bytes.Clone(b):
		return len(b), nil
	}
}

func (c *bufferedConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// tamperingConn modifies the first block of rows.
type tamperingConn struct {
	net.Conn
	writes int
	change func([]byte) []byte
}

func (c *tamperingConn) Write(b []byte) (int, error) {
	if c.writes++; c.writes != 2 || c.change == nil {
		return c.Conn.Write(b)
	}
	changed := c.change(bytes.Clone(b))
	n, err := c.Conn.Write(changed)
	if len(changed) < len(b) && err == nil {
		err = c.Close()
	}
	return n, err
}

func newFilledFSM(t *testing.T, entries uint64) (*fsm, *counterMachine) {
	s, m := testFSM(t, kvtest.NewMem(nil))
	s.ApplyBatch([]*raft.Log{configLog(1, 1, "x", "y")})
	for i := uint64(2); i <= entries; i++ {
		s.ApplyBatch([]*raft.Log{commandLog(i, 1, names(7)[i%7])})
	}
	return s, m
}

func TestInstalledSnapshotMatchesSender(t *testing.T) {
	from, want := newFilledFSM(t, 40)
	to, got := newFilledFSM(t, 9)
	installs := []installedRow{}
	to.onInstall = func(r installedRow) error { installs = append(installs, r); return nil }
	if err := sendSnapshot(t, from, to, nil); err != nil {
		t.Fatal(err)
	}
	if to.applied.Index != 40 || !maps.Equal(got.values, want.values) || !maps.Equal(got.published, want.values) {
		t.Fatalf("applied %d, %v; want %v", to.applied.Index, got.values, want.values)
	}
	if !bytes.Equal(to.applied.Encode(), from.applied.Encode()) {
		t.Errorf("position %+v, want %+v", to.applied, from.applied)
	}
	if len(installs) != 1 || installs[0] != (installedRow{40, 1}) {
		t.Errorf("installs %v", installs)
	}
	if row, err := readInstalled(to.store, 1); err != nil || row != (installedRow{40, 1}) {
		t.Errorf("installed row %v, %v", row, err)
	}
	// The replica continues from the snapshot, also after a restart.
	to.ApplyBatch([]*raft.Log{commandLog(41, 1, "c0")})
	again, m := testFSM(t, to.store)
	if again.applied.Index != 41 || m.values["c0"] != want.values["c0"]+1 {
		t.Errorf("after a restart: applied %d, %v", again.applied.Index, m.values)
	}
}

// observingMachine implements kv.ReplaceObserver with a callback.
type observingMachine struct {
	*counterMachine
	beforeReplace func()
}

func (m observingMachine) BeforeReplace() { m.beforeReplace() }

// The machine must be notified before a snapshot replaces rows that its readers may still be using.
func TestBeforeReplacePrecedesInstall(t *testing.T) {
	from, _ := newFilledFSM(t, 40)
	to, m := newFilledFSM(t, 9)
	var at uint64
	to.machine = observingMachine{m, func() {
		p, err := readAppliedRow(to.store.Get, to.shard)
		if err != nil {
			t.Error(err)
		}
		at = p.Index
	}}
	to.onInstall = func(installedRow) error { return nil }
	if err := sendSnapshot(t, from, to, nil); err != nil || at != 9 {
		t.Errorf("got %v and stored index %d in BeforeReplace, want 9", err, at)
	}
}

// A delayed snapshot must not roll the state back.
func TestOldSnapshotIsRejected(t *testing.T) {
	from, _ := newFilledFSM(t, 20)
	to, m := newFilledFSM(t, 30)
	before := maps.Clone(m.values)
	to.onInstall = func(installedRow) error { t.Error("unexpected snapshot installation"); return nil }
	if err := sendSnapshot(t, from, to, nil); err == nil {
		t.Error("an old snapshot was accepted")
	}
	same, _ := newFilledFSM(t, 30)
	if err := sendSnapshot(t, same, to, nil); err != nil {
		t.Errorf("snapshot at the applied index: %v", err)
	}
	if to.applied.Index != 30 || !maps.Equal(m.values, before) || to.fault.get() != nil {
		t.Errorf("applied %d, %v, %v", to.applied.Index, m.values, to.fault.get())
	}
}

func TestCorruptSnapshotChangesNothing(t *testing.T) {
	from, _ := newFilledFSM(t, 40)
	for name, change := range map[string]func([]byte) []byte{
		"truncated": func(b []byte) []byte { return b[:len(b)-9] },
		"altered":   func(b []byte) []byte { b[len(b)-12] ^= 1; return b },
		"empty":     func(b []byte) []byte { return b[:1] },
	} {
		to, m := newFilledFSM(t, 9)
		before := maps.Clone(m.values)
		if err := sendSnapshot(t, from, to, change); err == nil {
			t.Errorf("%s: the snapshot was accepted", name)
		}
		if to.applied.Index != 9 || !maps.Equal(m.values, before) || to.fault.get() != nil {
			t.Errorf("%s: applied %d, fault %v", name, to.applied.Index, to.fault.get())
		}
		if reread, _ := testFSM(t, to.store); reread.applied.Index != 9 {
			t.Errorf("%s: stored index = %d, want 9", name, reread.applied.Index)
		}
	}
}

// validatingMachine rejects the key of counter c5.
type validatingMachine struct{ *counterMachine }

func (validatingMachine) ValidateKey(key []byte) error {
	if bytes.HasSuffix(key, []byte("c5")) {
		return kv.Corruptionf("counter %q", key)
	}
	return nil
}

// One row from a newer version causes the whole snapshot to be rejected and stops the replica.
func TestSnapshotWithUnknownRowsFailsReplica(t *testing.T) {
	from, want := newFilledFSM(t, 40)
	to, m := newFilledFSM(t, 3)
	to.machine = validatingMachine{m}
	before := maps.Clone(m.values)
	err := sendSnapshot(t, from, to, nil)
	if !errors.Is(err, snapshot.ErrRejected) || !strings.Contains(err.Error(), "cannot read") {
		t.Errorf("sender error = %v, want a rejection for unreadable rows", err)
	}
	if to.applied.Index != 3 || !maps.Equal(m.values, before) {
		t.Errorf("applied %d, %v", to.applied.Index, m.values)
	}
	if err := to.fault.get(); !errors.Is(err, snapshot.ErrUnknownRow) || !errors.Is(err, kv.ErrCorruption) {
		t.Errorf("fault %v", err)
	}
	again, m := testFSM(t, to.store) // An upgraded binary accepts the snapshot.
	if again.applied.Index != 3 || !maps.Equal(m.values, before) {
		t.Fatalf("after a restart: applied %d, %v", again.applied.Index, m.values)
	}
	again.onInstall = func(installedRow) error { return nil }
	if err := sendSnapshot(t, from, again, nil); err != nil || !maps.Equal(m.values, want.values) {
		t.Errorf("%v, %v", err, m.values)
	}
}
