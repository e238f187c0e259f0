package catalog

import (
	"context"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
)

func TestMapCacheSignalsNewerMaps(t *testing.T) {
	b := NewMapCache(nil)
	newer := b.NewerThan(0)
	if err := b.Apply(sample().Since(0)); err != nil {
		t.Fatal(err)
	}
	<-newer
	<-b.NewerThan(899)
	select {
	case <-b.NewerThan(900):
		t.Error("NewerThan(900) fired for version 900")
	default:
	}
	other := *sample()
	other.ClusterID, other.Version = "x", 1000
	if err := b.Apply(other.Since(0)); !errors.Is(err, ErrWrongCluster) || b.Map().Version != 900 {
		t.Error(err)
	}
	next := *sample()
	next.Version, next.SettingsVersion, next.Replication = 901, 901, 1
	if err := b.Apply(next.Since(900)); err != nil || b.Map().Replication != 1 || len(b.Map().Shards) != 3 {
		t.Error(err)
	}
	shown, newer := b.Map(), b.NewerThan(901)
	for _, m := range []*Map{sample(), &next} {
		b.publish(m)
		if err := b.Apply(m.Since(0)); err != nil || b.Map() != shown {
			t.Error("a map that is not newer replaced the cached map:", err)
		}
	}
	select {
	case <-newer:
		t.Error("NewerThan fired for a map that is not newer")
	default:
	}
}

func TestFileSaveAndLoad(t *testing.T) {
	path := filepath.Join(t.TempDir(), "MAP")
	f := NewFile(path)
	if m, err := f.Load(); err != nil || m.Version != 0 {
		t.Fatal(m, err)
	}
	if err := f.Save(&Map{}); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
		t.Error("an uninitialized map was written")
	}
	if err := f.Save(initialMapOf(sample())); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Error("the map file does not have mode 0600:", err)
	}
	if err := os.WriteFile(path+".new", []byte("partial"), 0o600); err != nil { // left by an interrupted save
		t.Fatal(err)
	}
	if err := f.Save(sample()); err != nil {
		t.Fatal(err)
	}
	m, err := NewFile(path).Load()
	if err != nil {
		t.Fatal(err)
	}
	mustEqual(t, m, sample())
	older := sample()
	older.Version, older.Nodes[1].Changed, older.Schema = 899, 899, nil
	for _, f := range []*File{f, loaded(t, path)} {
		if err := f.Save(older); err != nil {
			t.Fatal(err)
		}
	}
	if m, _ := NewFile(path).Load(); m.Version != 900 {
		t.Error("an older map replaced a newer one")
	}
	if err := NewFile(filepath.Join(path, "x", "y")).Save(sample()); err == nil {
		t.Error("Save succeeded without a parent directory")
	}
}

func loaded(t *testing.T, path string) *File {
	t.Helper()
	f := NewFile(path)
	if _, err := f.Load(); err != nil {
		t.Fatal(err)
	}
	return f
}

func TestCorruptFileIsRejected(t *testing.T) {
	path := filepath.Join(t.TempDir(), "MAP")
	if err := NewFile(path).Save(sample()); err != nil {
		t.Fatal(err)
	}
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for i := range whole {
		for _, bad := range [][]byte{
			whole[:i], append(append(slices.Clone(whole[:i]), whole[i]^0x40), whole[i+1:]...),
		} {
			if err := os.WriteFile(path, bad, 0o600); err != nil {
				t.Fatal(err)
			}
			_, err := NewFile(path).Load()
			if !errors.Is(err, kv.ErrCorruption) {
				t.Fatalf("byte %d, %d bytes: %v", i, len(bad), err)
			}
			if strings.Contains(err.Error(), "0123456789abcdef") {
				t.Fatalf("the error leaks the page key: %v", err)
			}
		}
	}
}

// A node replaces a corrupt file and starts, which it must not do on the data of a newer version.
func TestFileOfNewerVersionIsNotCorrupt(t *testing.T) {
	body := append(sample().Encode(), 0xf8, 0x07, 1) // field 127
	file := append(binary.BigEndian.AppendUint32(append([]byte(fileMagic), fileVersion), checksum(body)), body...)
	path := filepath.Join(t.TempDir(), "MAP")
	if err := os.WriteFile(path, file, 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := NewFile(path).Load()
	if err == nil || errors.Is(err, kv.ErrCorruption) || !strings.Contains(err.Error(), "upgrade the node") {
		t.Errorf("got %v, want advice to upgrade", err)
	}
}

func TestSaveUpdates(t *testing.T) {
	path := filepath.Join(t.TempDir(), "MAP")
	maps := NewMapCache(nil)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		NewFile(path).SaveUpdates(ctx, maps, time.Millisecond, func(err error) { t.Error(err) })
	}()
	load := func() uint64 {
		m, err := NewFile(path).Load()
		if err != nil {
			t.Fatal(err)
		}
		return m.Version
	}
	first := sample()
	if err := maps.Apply(first.Since(0)); err != nil {
		t.Fatal(err)
	}
	for load() != 900 {
		time.Sleep(time.Millisecond)
	}
	next := *first
	next.Version = 901
	if err := maps.Apply(next.Since(900)); err != nil {
		t.Fatal(err)
	}
	cancel()
	<-done
	if load() != 901 {
		t.Error("the newest map was not saved at the end")
	}
}

func TestSaveUpdatesRetriesAfterError(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "later")
	maps := NewMapCache(sample())
	ctx, cancel := context.WithCancel(context.Background())
	NewFile(filepath.Join(dir, "MAP")).SaveUpdates(ctx, maps, 0, func(err error) {
		if !errors.Is(err, os.ErrNotExist) {
			t.Error(err)
		}
		cancel()
		if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
			t.Error(err)
		}
	})
	loaded(t, filepath.Join(dir, "MAP"))
	if m, err := NewFile(filepath.Join(dir, "MAP")).Load(); err != nil || m.Version != 900 {
		t.Error(m, err)
	}
}
