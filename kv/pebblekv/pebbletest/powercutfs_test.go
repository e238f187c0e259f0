package pebbletest

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestPowerCutKeepsOnlySyncedData(t *testing.T) {
	check := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	dir, image := t.TempDir(), filepath.Join(t.TempDir(), "image")
	check(os.WriteFile(filepath.Join(dir, "old"), []byte("old"), 0o600))
	p, err := NewPowerCutFS(nil, dir)
	check(err)
	fs := p.FS()
	create := func(name, synced, unsynced string) {
		f, err := fs.Create(filepath.Join(dir, name), vfs.WriteCategoryUnspecified)
		check(err)
		_, err = f.Write([]byte(synced))
		check(err, f.Sync())
		_, err = f.Write([]byte(unsynced))
		check(err, f.Close())
	}
	create("listed", "synced", " and lost")
	d, err := fs.OpenDir(dir)
	check(err)
	check(d.Sync(), d.Close())
	create("unlisted", "lost with its directory entry", "")
	check(fs.Remove(filepath.Join(dir, "old")), p.Cut(dir, image, 1, 0))
	for path, want := range map[string]string{
		dir + "/listed": "synced and lost", dir + "/old": "",
		image + "/listed": "synced", image + "/old": "old", image + "/unlisted": "",
	} {
		if got, _ := os.ReadFile(path); string(got) != want {
			t.Errorf("%s contains %q, want %q", path, got, want)
		}
	}
}
