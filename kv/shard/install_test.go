package shard

import (
	"bytes"
	"errors"
	"maps"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
)

// sendSnapshot transfers and installs a snapshot the way Raft does. If change is non-nil, it
// modifies the first block of rows.
func sendSnapshot(t *testing.T, from *fsm, to *fsm, change func([]byte) []byte) error {
	t.Helper()
	sender, receiver := snapshotsOf(from), snapshotsOf(to)
	meta, r, err := sender.Open(snapshotID)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	near, b := newPipe(t)
	a := newBufferedConn(near)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer a.Close()
	wg.Go(func() {
		_ = to.receive(b, func() uint64 { return meta.Term }) // The sender reports the error.
		b.Close()
	})
	ticket, err := r.(*outgoing).send(&tamperingConn{Conn: a, change: change}, meta.Term)
	if err != nil {
		return err
	}
	sink, err := receiver.Create(meta.Version, meta.Index, meta.Term, meta.Configuration, meta.ConfigurationIndex, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := sink.Write(ticket.encode()); err != nil {
		t.Fatal(err)
	}
	if err := sink.Close(); err != nil {
		t.Fatal(err)
	}
	got, in, err := receiver.Open(sink.ID())
	if err != nil || got.Index != meta.Index || got.Size != int64(len(ticket.encode())) {
		t.Fatalf("%+v, %v", got, err)
	}
	return to.Restore(in)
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

func (e *bufferedConn) Write(b []byte) (int, error) {
	select {
	case <-e.closed:
		return 0, net.ErrClosed
	case e.pending <- bytes.Clone(b):
		return len(b), nil
	}
}

func (e *bufferedConn) Close() error {
	e.once.Do(func() { close(e.closed) })
	return e.Conn.Close()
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

func snapshotsOf(s *fsm) *snapshots {
	return &snapshots{fsm: s, pins: new(pins), behind: func() bool { return false }}
}

func newFilledFSM(t *testing.T, entries uint64) (*fsm, *counterMachine) {
	s, m := testFSM(t, kv.NewMem(nil))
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
	if to.applied.index != 40 || !maps.Equal(got.values, want.values) || !maps.Equal(got.published, want.values) {
		t.Fatalf("applied %d, %v; want %v", to.applied.index, got.values, want.values)
	}
	if !bytes.Equal(to.applied.encode(), from.applied.encode()) {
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
	if again.applied.index != 41 || m.values["c0"] != want.values["c0"]+1 {
		t.Errorf("after a restart: applied %d, %v", again.applied.index, m.values)
	}
}

// observingMachine implements statemachine.ReplaceObserver with a callback.
type observingMachine struct {
	*counterMachine
	beforeReplace func()
}

func (v observingMachine) BeforeReplace() { v.beforeReplace() }

// Readers of an old view must be notified before its rows are removed.
func TestBeforeReplacePrecedesInstall(t *testing.T) {
	from, _ := newFilledFSM(t, 40)
	to, m := newFilledFSM(t, 9)
	var at uint64
	to.machine = observingMachine{m, func() {
		p, err := readPosition(to.store.Get, to.shard)
		if err != nil {
			t.Error(err)
		}
		at = p.index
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
	to.onInstall = func(installedRow) error { t.Error("installed"); return nil }
	if err := sendSnapshot(t, from, to, nil); err == nil {
		t.Error("taken")
	}
	same, _ := newFilledFSM(t, 30)
	if err := sendSnapshot(t, same, to, nil); err != nil {
		t.Errorf("snapshot at the applied index: %v", err)
	}
	if to.applied.index != 30 || !maps.Equal(m.values, before) || to.fault.get() != nil {
		t.Errorf("applied %d, %v, %v", to.applied.index, m.values, to.fault.get())
	}
}

func TestCorruptSnapshotChangesNothing(t *testing.T) {
	from, _ := newFilledFSM(t, 40)
	for name, change := range map[string]func([]byte) []byte{
		"cut":     func(b []byte) []byte { return b[:len(b)-9] },
		"altered": func(b []byte) []byte { b[len(b)-12] ^= 1; return b },
		"empty":   func(b []byte) []byte { return b[:1] },
	} {
		to, m := newFilledFSM(t, 9)
		before := maps.Clone(m.values)
		if err := sendSnapshot(t, from, to, change); err == nil {
			t.Errorf("%s: the snapshot was accepted", name)
		}
		if to.applied.index != 9 || !maps.Equal(m.values, before) || to.fault.get() != nil {
			t.Errorf("%s: applied %d, fault %v", name, to.applied.index, to.fault.get())
		}
		if reread, _ := testFSM(t, to.store); reread.applied.index != 9 {
			t.Errorf("%s: stored index = %d, want 9", name, reread.applied.index)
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
	if !errors.Is(err, errTransfer) || !strings.Contains(err.Error(), "cannot read") {
		t.Errorf("sender error = %v, want a rejection for unreadable rows", err)
	}
	if to.applied.index != 3 || !maps.Equal(m.values, before) {
		t.Errorf("applied %d, %v", to.applied.index, m.values)
	}
	if err := to.fault.get(); !errors.Is(err, errUnknownRow) || !errors.Is(err, kv.ErrCorruption) {
		t.Errorf("fault %v", err)
	}
	again, m := testFSM(t, to.store) // An upgraded binary accepts the snapshot.
	if again.applied.index != 3 || !maps.Equal(m.values, before) {
		t.Fatalf("after a restart: applied %d, %v", again.applied.index, m.values)
	}
	again.onInstall = func(installedRow) error { return nil }
	if err := sendSnapshot(t, from, again, nil); err != nil || !maps.Equal(m.values, want.values) {
		t.Errorf("%v, %v", err, m.values)
	}
}

func TestDiscardStale(t *testing.T) {
	for _, c := range []struct {
		name        string
		first, last uint64
		term        uint64
		discarded   bool
	}{
		{"nothing", 0, 0, 1, false},
		{"follows the snapshot", 41, 45, 2, false},
		{"contains the snapshot entry", 30, 45, 2, false},
		{"conflicts with the snapshot", 30, 45, 1, true},
		{"ends before the snapshot", 30, 35, 2, true},
	} {
		l, _ := openTestLog(t, kv.NewMem(nil))
		for i := c.first; i > 0 && i <= c.last; i++ {
			if err := l.StoreLog(&raft.Log{Index: i, Term: c.term, Type: raft.LogCommand}); err != nil {
				t.Fatal(err)
			}
		}
		got, _, err := l.discardStale(installedRow{40, 2})
		if err != nil || got != c.discarded {
			t.Errorf("%s: discarded %v, %v", c.name, got, err)
		}
		if _, last := l.bounds(); (last == 0) != (c.discarded || c.last == 0) {
			t.Errorf("%s: the log ends at %d", c.name, last)
		}
	}
}
