package pebbletest

import (
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// HookedFS wraps the operating system's file system to simulate slow or failing disks in tests.
// Every write or sync first calls the hook function, before, with the file's path. If the hook
// returns an error, the operation fails with that error.
func HookedFS(before func(path string) error) vfs.FS { return WithHook(vfs.Default, before) }

// WithHook is like HookedFS, but wraps any file system.
func WithHook(fs vfs.FS, before func(path string) error) vfs.FS {
	return errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() != errorfs.OpIsWrite {
			return nil
		}
		return before(op.Path)
	}))
}
