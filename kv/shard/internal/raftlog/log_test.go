package raftlog

import (
	"errors"
	"reflect"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/kvtest/goldentest"
)

func openTestLog(t *testing.T, store kv.Store) (*Log, *atomic.Int64) {
	t.Helper()
	var total atomic.Int64
	l, err := Open(NewCommitter(store), 1, 42, &total, func() {})
	if err != nil {
		t.Fatal(err)
	}
	return l, &total
}

// fill stores an inclusive range of entries of the given size, one per batch.
func fill(t *testing.T, l *Log, from, to uint64, size int) {
	t.Helper()
	for i := from; i <= to; i++ {
		if err := l.StoreLog(&raft.Log{Index: i, Term: i, Data: make([]byte, size)}); err != nil {
			t.Fatal(err)
		}
	}
}

func wantBounds(t *testing.T, l *Log, first, last uint64) {
	t.Helper()
	if f, la := l.Bounds(); f != first || la != last {
		t.Fatalf("log holds %d to %d, want %d to %d", f, la, first, last)
	}
}

func TestLogKeepsEntriesAndBoundsAcrossReopen(t *testing.T) {
	store := kvtest.NewMem(nil)
	l, _ := openTestLog(t, store)
	wantBounds(t, l, 0, 0)
	other, err := Open(NewCommitter(store), 2, 42, new(atomic.Int64), func() {})
	if err != nil {
		t.Fatal(err)
	}
	fill(t, other, 1, 3, 1)
	fill(t, l, 5, 9, 1)
	in := raft.Log{Index: 10, Term: 7, Type: raft.LogBarrier, Data: []byte("d"), Extensions: []byte("e")}
	if err := l.StoreLogs([]*raft.Log{&in}); err != nil {
		t.Fatal(err)
	}
	l, _ = openTestLog(t, store)
	wantBounds(t, l, 5, 10)
	var out raft.Log
	if err := l.GetLog(10, &out); err != nil || !reflect.DeepEqual(in, out) {
		t.Fatalf("%+v, %v", out, err)
	}
	if err := l.DeleteRange(8, 10); err != nil { // Delete a conflicting suffix.
		t.Fatal(err)
	}
	wantBounds(t, l, 5, 7)
	fill(t, l, 8, 8, 1)
	if err := l.DeleteRange(5, 6); err != nil {
		t.Fatal(err)
	}
	wantBounds(t, l, 7, 8)
	l, _ = openTestLog(t, store)
	wantBounds(t, l, 7, 8)
	if err := l.DeleteRange(7, 8); err != nil {
		t.Fatal(err)
	}
	wantBounds(t, l, 0, 0)
	wantBounds(t, other, 1, 3)
}

// Raft acknowledges an entry as soon as StoreLog returns.
func TestStoredEntriesSurvivePowerLoss(t *testing.T) {
	store := kvtest.NewMem(nil)
	l, _ := openTestLog(t, store)
	fill(t, l, 1, 3, 10)

	l, _ = openTestLog(t, store.AfterPowerLoss())
	wantBounds(t, l, 1, 3)
}

// GetLog must return raft.ErrLogNotFound unwrapped, because Raft compares errors with ==.
func TestGetLogDistinguishesMissingFromCorrupt(t *testing.T) {
	store := kvtest.NewMem(nil)
	l, _ := openTestLog(t, store)
	fill(t, l, 5, 9, 1)
	var out raft.Log
	for _, i := range []uint64{0, 4, 10} {
		if err := l.GetLog(i, &out); err != raft.ErrLogNotFound {
			t.Errorf("entry %d: %v", i, err)
		}
	}
	b := store.NewBatch()
	if err := errors.Join(b.Delete(l.Key(7)), b.Commit(kv.Sync), b.Close()); err != nil {
		t.Fatal(err)
	}
	l.cache = entryCache{} // Force a read from the store.
	if err := l.GetLog(7, &out); !errors.Is(err, kv.ErrCorruption) {
		t.Errorf("a hole in the log: %v, want corruption", err)
	}
}

// afterCommit is a store that calls after once a batch is committed, before Commit returns.
type afterCommit struct {
	kv.Store
	after func()
}

func (c afterCommit) NewBatch() kv.Batch { return afterCommitBatch{c.Store.NewBatch(), c.after} }

type afterCommitBatch struct {
	kv.Batch
	after func()
}

func (b afterCommitBatch) Commit(d kv.Durability) error {
	err := b.Batch.Commit(d)
	b.after()
	return err
}

func TestConcurrentTruncationIsNotCorruption(t *testing.T) {
	l, _ := openTestLog(t, kvtest.NewMem(nil))
	fill(t, l, 1, 9, 1)
	read := 0
	l.store = afterCommit{l.store, func() {
		var out raft.Log
		if err := l.GetLog(3, &out); err != raft.ErrLogNotFound {
			t.Errorf("entry 3: %v", err)
		}
		read++
	}}
	if n, err := l.TruncateBefore(6); n != 5 || err != nil || read != 1 {
		t.Errorf("deleted %d, %v; read %d times", n, err, read)
	}
}

func TestDecodeRejectsEntriesThatPanicRaft(t *testing.T) {
	for name, log := range map[string]raft.Log{
		"deprecated type":       {Type: raft.LogAddPeerDeprecated, Term: 1},
		"unknown type":          {Type: 77, Term: 1},
		"no term":               {Type: raft.LogCommand},
		"corrupt configuration": {Type: raft.LogConfiguration, Term: 1, Data: []byte{0xc1, 2, 3}},
	} {
		var out raft.Log
		if err := decodeEntry(appendEntry(nil, &log), 1, &out); !errors.Is(err, kv.ErrCorruption) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestTruncate(t *testing.T) {
	for _, c := range []struct {
		name               string
		durable, keep      uint64
		keepBytes          int64
		wantFirst, entries uint64
	}{
		{"stops at the durable index", 40, 1, 1 << 30, 41, 100},
		{"keeps the last entry", 100, 0, 0, 100, 100},
		{"entry limit", 100, 30, 1 << 30, 71, 100},
		{"short log", 100, 1000, 1 << 30, 1, 100},
		{"byte limit", 100, 1000, 3 << 20, 71, 100},
		{"nothing durable", 0, 1, 0, 1, 100},
	} {
		t.Run(c.name, func(t *testing.T) {
			l, total := openTestLog(t, kvtest.NewMem(nil))
			fill(t, l, 1, c.entries, 100<<10)
			deleted, err := l.TruncateBefore(min(c.durable+1, l.TailStart(c.entries, c.keep, c.keepBytes)))
			if err != nil {
				t.Fatal(err)
			}
			first, last := l.Bounds()
			slack := int64(0)
			if c.keepBytes == 3<<20 {
				slack = 3 // Sizes are tracked in units of sizeStep, which is three entries here.
			}
			if d := int64(first) - int64(c.wantFirst); d < -slack || d > slack || last != c.entries {
				t.Errorf("log begins at %d, want %d", first, c.wantFirst)
			}
			if deleted != first-1 {
				t.Errorf("%d deleted, log begins at %d", deleted, first)
			}
			if left := l.Size(); left != total.Load() || left > int64(last-first+5)*(101<<10) {
				t.Errorf("size of %d entries: %d, total %d", last-first+1, left, total.Load())
			}
			var out raft.Log
			if err := l.GetLog(first, &out); err != nil {
				t.Error(err)
			}
		})
	}
}

// A log that has grown a little too large since a restart must lose only its oldest entries.
func TestTailStartAfterReopen(t *testing.T) {
	store := kvtest.NewMem(nil)
	l, _ := openTestLog(t, store)
	fill(t, l, 1, 200, 100<<10)

	l, _ = openTestLog(t, store)
	for end, want := range map[uint64]uint64{200: 100, 150: 50} {
		if got := l.TailStart(end, 1000, 100*100<<10); got+8 < want || got > want+8 {
			t.Errorf("the 100 entries up to %d start at %d", end, got)
		}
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
		l, _ := openTestLog(t, kvtest.NewMem(nil))
		for i := c.first; i > 0 && i <= c.last; i++ {
			if err := l.StoreLog(&raft.Log{Index: i, Term: c.term, Type: raft.LogCommand}); err != nil {
				t.Fatal(err)
			}
		}
		got, _, err := l.DiscardStale(40, 2)
		if err != nil || got != c.discarded {
			t.Errorf("%s: discarded %v, %v", c.name, got, err)
		}
		if _, last := l.Bounds(); (last == 0) != (c.discarded || c.last == 0) {
			t.Errorf("%s: the log ends at %d", c.name, last)
		}
	}
}

func TestStorageFormat(t *testing.T) {
	l, err := Open(NewCommitter(kvtest.NewMem(nil)), 7, 0x0102030405060708, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	goldentest.CheckHex(t, "log_key", l.Key(9))
	goldentest.CheckHex(t, "log",
		appendEntry(nil, &raft.Log{Type: raft.LogCommand, Term: 300, Data: []byte("data"), Extensions: []byte("x")}))
}

func FuzzDecodeEntry(f *testing.F) {
	members := raft.Configuration{Servers: []raft.Server{{ID: "n1", Address: "n1"}}}
	f.Add(appendEntry(nil, &raft.Log{Type: raft.LogConfiguration, Term: 1, Data: raft.EncodeConfiguration(members)}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if err := decodeEntry(b, 1, new(raft.Log)); err != nil && !errors.Is(err, kv.ErrCorruption) {
			t.Fatalf("got %v, want a corruption error", err)
		}
	})
}
