package pebblekv

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/pebblekv/pebbletest"
)

// The replacement that these tests perform, and the store's content before and after it.
var (
	testSpans = kv.SpanSet{
		Data:  kv.Span{Lower: []byte("k1"), Upper: []byte("k4")},
		Local: []kv.Span{{Lower: []byte("k5"), Upper: []byte("k6")}},
	}
	testRows = []kv.Row{{Key: []byte("k0"), Value: []byte("new")}, {Key: []byte("k7"), Value: []byte("new")}}

	oldContent = map[string]string{"k0": "v", "k1": "v", "k2": "v", "k4": "v", "k5": "v", "k6": "v"}
	newContent = map[string]string{
		"k0": "new", "k2": "new", "k3": "new", "k4": "v", "k50": "new", "k6": "v", "k7": "new",
	}
)

func fillOld(t *testing.T, s *Store, from, to string, sync kv.Durability) {
	t.Helper()
	for k := range oldContent {
		if k >= from && k < to {
			if err := setOne(s, k, sync); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func startReplacement(t *testing.T, s *Store) kv.Replacement {
	t.Helper()
	r, err := s.Replace(testSpans)
	for _, k := range []string{"k2", "k3", "k50"} {
		if err == nil {
			err = r.Set([]byte(k), []byte("new"))
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// stepFS calls step around every operation that affects what survives a power loss.
type stepFS struct {
	vfs.FS
	step func()
}

func (s stepFS) around(do func() error) error {
	s.step()
	err := do()
	s.step()
	return err
}

func (s stepFS) file(f vfs.File, err error) (vfs.File, error) { return stepFile{f, s}, err }

func (s stepFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	s.step()
	return s.file(s.FS.Create(name, c))
}

func (s stepFS) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	s.step()
	return s.file(s.FS.ReuseForWrite(old, name, c))
}

func (s stepFS) OpenDir(name string) (vfs.File, error) { return s.file(s.FS.OpenDir(name)) }

func (s stepFS) Link(old, name string) error {
	return s.around(func() error { return s.FS.Link(old, name) })
}

func (s stepFS) Rename(old, name string) error {
	return s.around(func() error { return s.FS.Rename(old, name) })
}

func (s stepFS) Remove(name string) error {
	return s.around(func() error { return s.FS.Remove(name) })
}

type stepFile struct {
	vfs.File
	fs stepFS
}

func (f stepFile) Sync() error     { return f.fs.around(f.File.Sync) }
func (f stepFile) SyncData() error { return f.fs.around(f.File.SyncData) }

func (f stepFile) SyncTo(length int64) (full bool, err error) {
	err = f.fs.around(func() error { full, err = f.File.SyncTo(length); return err })
	return full, err
}

// The test simulates a power loss at each step of a replacement. The replacement must be atomic,
// and durable once Commit returns. The old data is in SSTables, in the memtable, or in both.
func TestReplacementIsAtomicAcrossCrashes(t *testing.T) {
	for name, tables := range map[string]string{"InMemory": "", "InTables": "z", "InBoth": "k2"} {
		t.Run(name, func(t *testing.T) {
			fs := pebbletest.NewCrashFS()
			var mu sync.Mutex
			type image struct {
				fs        *pebbletest.CrashFS
				committed bool
			}
			var images []image
			var on, committed bool
			take := func() {
				mu.Lock()
				defer mu.Unlock()
				for seed := range 3 {
					if on {
						images = append(images, image{fs.PowerLoss(uint64(len(images)), seed*50), committed})
					}
				}
			}
			set := func(flag *bool, to bool) {
				mu.Lock()
				defer mu.Unlock()
				*flag = to
			}
			s := mustOpen(t, Options{Merger: kvtest.Merger(), FS: stepFS{fs.FS(), take}})
			fillOld(t, s, "", tables, kv.NoSync)
			if err := s.Flush(); err != nil {
				t.Fatal(err)
			}
			fillOld(t, s, tables, "z", kv.Sync)
			set(&on, true)
			r := startReplacement(t, s)
			err := r.Commit(testRows)
			set(&committed, true)
			take()
			if err := errors.Join(err, r.Close(), s.Flush()); err != nil {
				t.Fatal(err)
			}
			take()
			set(&on, false)
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			replaced := 0
			for i, img := range images {
				s := mustOpen(t, Options{Merger: kvtest.Merger(), FS: img.fs.FS()})
				switch got := readContent(t, s); {
				case maps.Equal(got, newContent):
					replaced++
				case img.committed || !maps.Equal(got, oldContent):
					t.Errorf("image %d, committed %v: %q", i, img.committed, got)
				}
				if left, err := img.fs.FS().List("store.incoming"); err == nil {
					t.Errorf("image %d: Open left %q", i, left)
				}
				if err := s.Close(); err != nil {
					t.Fatal(err)
				}
			}
			if replaced == 0 || replaced == len(images) || len(images) < 20 {
				t.Errorf("%d of %d images contain the replacement, want some but not all of at least 20",
					replaced, len(images))
			}
		})
	}
}

// An Open that fails to get the lock must not delete the lock holder's staged tables.
func TestFailedOpenKeepsPendingReplacement(t *testing.T) {
	fs := pebbletest.NewCrashFS()
	s := mustOpen(t, Options{Merger: kvtest.Merger(), FS: fs.FS()})
	fillOld(t, s, "", "z", kv.NoSync)
	r := startReplacement(t, s)
	if _, err := Open("store", Options{FS: fs.FS()}); !errors.Is(err, kv.ErrLocked) {
		t.Errorf("second open: %v", err)
	}
	if err := errors.Join(r.Commit(testRows), r.Close()); err != nil {
		t.Error(err)
	}
	if got := readContent(t, s); !maps.Equal(got, newContent) {
		t.Errorf("content %q", got)
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

// The test fails each write to the staging directory in turn, until a replacement succeeds.
func TestFailedReplacementChangesNothing(t *testing.T) {
	for i := int64(0); i < 100; i++ {
		fs := pebbletest.NewCrashFS()
		var on atomic.Bool
		var n atomic.Int64
		s := mustOpen(t, Options{Merger: kvtest.Merger(), FS: failingFS(fs, &on, func(op errorfs.Op) bool {
			return op.Kind.ReadOrWrite() == errorfs.OpIsWrite && len(op.Path) > 14 &&
				op.Path[:14] == "store.incoming" && n.Add(1) == i+1
		})})
		fillOld(t, s, "", "z", kv.NoSync)
		on.Store(true)
		r, err := s.Replace(testSpans)
		for _, k := range []string{"k2", "k3", "k50"} {
			if err == nil {
				err = r.Set([]byte(k), []byte("new"))
			}
		}
		if err == nil {
			err = r.Commit(testRows)
		}
		on.Store(false)
		want := oldContent
		if err == nil {
			want = newContent
		} else if !errors.Is(err, errorfs.ErrInjected) {
			t.Errorf("write %d: %v", i, err)
		}
		if got := readContent(t, s); !maps.Equal(got, want) {
			t.Errorf("write %d: content %q after %v", i, got, err)
		}
		if r != nil {
			_ = r.Close() // may return the injected error again
		}
		if left, err := fs.FS().List("store.incoming"); err == nil && len(left) > 0 {
			t.Errorf("write %d: staged files remain: %q", i, left)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if n.Load() <= i {
			if i < 5 {
				t.Errorf("only %d writes were available for fault injection", i)
			}
			return
		}
	}
	t.Error("no replacement succeeded")
}

// Corruption at a boundary of the replaced span must be fatal instead of causing endless flush
// retries. Corruption elsewhere in the table does not affect the replacement.
func TestCorruptionAtExciseBoundIsFatal(t *testing.T) {
	if !inSubprocess(t) {
		return
	}
	for at, fatal := range map[int]bool{
		100: false, 300: false, 499: true, 500: true, 600: false, 700: true, 900: false,
	} {
		dir := t.TempDir()
		key := func(i int) []byte { return fmt.Appendf(nil, "key %03d", i) }
		random := rand.NewChaCha8([32]byte{})
		value := make([]byte, 40_000) // one block per value
		s, err := Open(dir, Options{})
		if err != nil {
			t.Fatal(err)
		}
		b := s.NewBatch()
		var pattern []byte
		for i := 0; i < 1000 && err == nil; i++ {
			if i%100 == 0 || i%100 == 99 {
				_, _ = random.Read(value)
				err = b.Set(key(i), value)
			}
			if i == at {
				pattern = bytes.Clone(value[:32])
			}
		}
		if err := errors.Join(err, b.Commit(kv.Sync), b.Close(), s.Compact(kv.Span{}), s.Close()); err != nil {
			t.Fatal(err)
		}
		flipBit(t, dir, pattern)
		var f faultRecorder
		if s, err = Open(dir, Options{OnFault: f.add}); err != nil {
			t.Fatal(err)
		}
		r, err := s.Replace(kv.SpanSet{Data: kv.Span{Lower: key(500), Upper: key(700)}})
		if err != nil {
			t.Fatal(err)
		}
		err = r.Commit(nil)
		if errors.Is(err, ErrFatal) != fatal || errors.Is(err, kv.ErrCorruption) != fatal ||
			f.contains(ErrFatal) != fatal || (err != nil) != fatal {
			t.Errorf("corrupt key %d: unexpected result of Commit: %v", at, err)
		}
		if err := errors.Join(r.Close(), s.Close()); (err != nil) != fatal {
			t.Errorf("corrupt key %d: unexpected result of Close: %v", at, err)
		}
	}
}

// flipBit flips a bit in the first occurrence of pattern in the tables in dir.
func flipBit(t *testing.T, dir string, pattern []byte) {
	t.Helper()
	tables, err := filepath.Glob(filepath.Join(dir, "*.sst"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range tables {
		data, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if i := bytes.Index(data, pattern); i >= 0 {
			data[i] ^= 1
			if err := os.WriteFile(name, data, 0o600); err != nil {
				t.Fatal(err)
			}
			return
		}
	}
	t.Fatalf("pattern not found in %d tables", len(tables))
}

func TestReplacementEscapesMagicPrefix(t *testing.T) {
	s := mustOpen(t, Options{FS: pebbletest.NewCrashFS().FS()})
	defer s.Close()
	r, err := s.Replace(testSpans)
	noError(t, err)
	value := []byte(escapeMagic + "x")
	noError(t,
		errors.Join(r.Set([]byte("k1"), value), r.Commit([]kv.Row{{Key: []byte("k0"), Value: value}}), r.Close()))
	if got := readContent(t, s); got["k0"] != string(value) || got["k1"] != string(value) {
		t.Errorf("got %q, want %q for both keys", got, value)
	}
}

func TestReplacementMakesEarlierBatchesDurable(t *testing.T) {
	fs := pebbletest.NewCrashFS()
	s := mustOpen(t, Options{FS: fs.FS()})
	r := startReplacement(t, s)
	if err := errors.Join(setOne(s, "unrelated", kv.NoSync), r.Commit(testRows), r.Close()); err != nil {
		t.Fatal(err)
	}
	crashed := mustOpen(t, Options{FS: fs.PowerLoss(0, 0).FS()})
	_, err := crashed.Get(nil, []byte("unrelated"))
	if err := errors.Join(err, crashed.Close(), s.Close()); err != nil {
		t.Error(err)
	}
}
