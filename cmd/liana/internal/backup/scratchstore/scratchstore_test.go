package scratchstore

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestCreateRemovesOnlyAbandonedStores(t *testing.T) {
	parent := t.TempDir()
	create := func() *Store {
		s, err := Create(parent, false)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	running := create()
	defer running.Close()
	killed := create()
	linked := t.TempDir()
	err := errors.Join(
		killed.Store.Close(),
		killed.lock.Release(),
		os.Mkdir(filepath.Join(linked, rowsName), 0o700),
		os.Symlink(linked, filepath.Join(parent, "liana-scratch-link")))
	if err != nil {
		t.Fatal(err)
	}
	closed := create()
	if err := closed.Close(); err != nil {
		t.Fatal(err)
	}
	for dir, want := range map[string]bool{running.dir: true, linked: true, killed.dir: false, closed.dir: false} {
		_, err := os.Stat(filepath.Join(dir, rowsName))
		if exists := err == nil; exists != want {
			t.Errorf("%s exists: got %v, want %v", dir, exists, want)
		}
	}
}
