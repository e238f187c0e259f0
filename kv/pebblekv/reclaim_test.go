package pebblekv

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

const reclaimKeys = 1000

// overwriteAll sets reclaimKeys keys to incompressible values of the given size.
func overwriteAll(t *testing.T, s *Store, size int) {
	t.Helper()
	for i := range reclaimKeys {
		value := make([]byte, size)
		rand.Read(value)
		b := s.NewBatch()
		err := errors.Join(b.Set(fmt.Appendf(nil, "key%04d", i), value), b.Commit(kv.NoSync), b.Close())
		if err != nil {
			t.Fatal(err)
		}
	}
}

// smallDisk reports 1 MiB of free space.
type smallDisk struct{ vfs.FS }

func (smallDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: 1 << 20, TotalBytes: 1 << 30}, nil
}

func TestReclaimOnASmallDisk(t *testing.T) {
	testscale.SkipRace(t, "the data must exceed the free space")
	s, err := Open("store", Options{FS: smallDisk{vfs.NewMem()}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	overwriteAll(t, s, 20_000)
	if err := s.Compact(kv.Span{}); err != nil {
		t.Fatal(err)
	}
	if err := s.Reclaim(t.Context()); !errors.Is(err, errNoSpace) {
		t.Errorf("Reclaim with more live data than free space: %v", err)
	}

	// The open snapshot makes compaction keep both versions of each key in the bottom level, with no tombstones.
	snap, err := s.NewSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	overwriteAll(t, s, 100)
	if err := errors.Join(s.Compact(kv.Span{}), snap.Close(), s.Reclaim(t.Context())); err != nil {
		t.Fatal(err)
	}
	if size, err := s.EstimateDiskUsage(kv.Span{}); err != nil || size > 150*reclaimKeys {
		t.Errorf("the tables take %d bytes for %d bytes of values: %v", size, 100*reclaimKeys, err)
	}
	for i := range reclaimKeys {
		if value, err := s.Get(nil, fmt.Appendf(nil, "key%04d", i)); err != nil || len(value) != 100 {
			t.Fatalf("key %d has %d bytes: %v", i, len(value), err)
		}
	}
}

func TestShrinkWALFreesRecycledLogs(t *testing.T) {
	dir := t.TempDir()
	// Setting FS disables zero filling.
	s, err := Open(dir, Options{Profile: Log, MemTableBytes: 1 << 20, FS: vfs.Default})
	if err != nil {
		t.Fatal(err)
	}
	overwriteAll(t, s, 5000)
	if err := errors.Join(s.ShrinkWAL(), s.Close()); err != nil {
		t.Fatal(err)
	}
	logs, err := filepath.Glob(filepath.Join(dir, "*.log"))
	if err != nil || len(logs) == 0 {
		t.Fatalf("logs %v: %v", logs, err)
	}
	for _, name := range logs {
		info, err := os.Stat(name)
		if err != nil {
			t.Fatal(err)
		}
		if info.Size() > 32<<10 {
			t.Errorf("%s has %d bytes", name, info.Size())
		}
	}
}

// Appends and truncations create tables that hardly overlap, so the number of level 0 sublevels
// never triggers a compaction.
func TestTruncatedLogIsFreed(t *testing.T) {
	const entries, entryBytes = 64, 64 << 10
	s, err := Open("store", Options{Profile: Log, FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	for i := range byte(entries) {
		value := make([]byte, entryBytes)
		rand.Read(value)
		b := s.NewBatch()
		err := errors.Join(b.Set([]byte{1, i + 1}, value),
			b.DeleteRange(kv.Span{Lower: []byte{1, i}, Upper: []byte{1, i + 1}}))
		if err := errors.Join(err, b.Commit(kv.NoSync), b.Close(), s.Flush()); err != nil {
			t.Fatal(err)
		}
	}
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		size, err := s.EstimateDiskUsage(kv.Span{})
		if err == nil && size < entries*entryBytes/3 {
			return
		}
		if err != nil || time.Now().After(deadline) {
			t.Fatalf("the tables take %d bytes for one entry of %d bytes: %v", size, entryBytes, err)
		}
	}
}
