package pebblekv

import (
	"errors"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// slowDiskThreshold is the duration after which a pending write or sync is logged.
const slowDiskThreshold = 5 * time.Second

// watchFS reports fatal I/O errors as they happen: failed WAL writes and syncs, and failed
// directory syncs. Pebble would either panic unrecoverably or not notice them until the next synced
// commit.
type watchFS struct {
	vfs.FS
	// onFatal is called before the error is returned to Pebble.
	onFatal func(error)
	// zeroFill causes WAL files to be extended with zeros in advance, which speeds up syncs.
	zeroFill bool
	// noReuse is positive during ShrinkWAL, which deletes old WAL files instead of recycling them.
	noReuse atomic.Int32
}

// newFS wraps base in a watchFS. If base is nil, it uses the operating system's file system with
// slow-disk detection.
func newFS(base vfs.FS, zeroFill bool, e *events) (*watchFS, io.Closer) {
	closer := io.Closer(io.NopCloser(nil))
	if base == nil {
		base, closer = vfs.WithDiskHealthChecks(vfs.Default, slowDiskThreshold, nil, e.diskSlow)
	}
	return &watchFS{FS: base, onFatal: e.reportFatal, zeroFill: zeroFill}, closer
}

func isWAL(name string) bool { return strings.HasSuffix(name, ".log") }

func (fs *watchFS) Unwrap() vfs.FS { return fs.FS }

func (fs *watchFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	// Pebble creates a manifest and the marker file that names it, and syncs the directory only afterward. If a
	// power loss kept the marker alone, the store could not be opened.
	if strings.HasPrefix(fs.PathBase(name), "marker.manifest.") {
		if err := fs.syncDir(fs.PathDir(name)); err != nil {
			return nil, err
		}
	}

	f, err := fs.FS.Create(name, c)
	f, err = fs.watch(isWAL(name), f, err)
	if err != nil {
		return f, err
	}
	if !isWAL(name) || !fs.zeroFill {
		return f, nil
	}

	return &zeroFilledFile{File: f}, nil
}

func (fs *watchFS) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if fs.noReuse.Load() > 0 {
		if err := fs.Remove(old); err != nil {
			return nil, fs.check(err)
		}
		return fs.Create(name, c)
	}

	f, err := fs.FS.ReuseForWrite(old, name, c)
	f, err = fs.watch(isWAL(name), f, err)
	if err != nil {
		return f, err
	}
	if !isWAL(name) || !fs.zeroFill {
		return f, nil
	}

	info, err := f.Stat()
	if err != nil {
		return nil, errors.Join(fs.check(err), f.Close())
	}
	return &zeroFilledFile{File: f, filled: info.Size()}, nil
}

func (fs *watchFS) OpenDir(name string) (vfs.File, error) {
	f, err := fs.FS.OpenDir(name)
	return fs.watch(true, f, err)
}

func (fs *watchFS) syncDir(name string) error {
	dir, err := fs.OpenDir(name)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

func (fs *watchFS) watch(critical bool, f vfs.File, err error) (vfs.File, error) {
	if !critical {
		return f, err
	}
	if err != nil {
		return f, fs.check(err)
	}
	return &watchedFile{File: f, fs: fs}, nil
}

func (fs *watchFS) check(err error) error {
	if err != nil {
		fs.onFatal(newFatalError("%v", []any{err}))
	}
	return err
}

// watchedFile is a WAL file or a directory whose errors are fatal.
type watchedFile struct {
	vfs.File
	fs *watchFS
}

func (f *watchedFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	return n, f.fs.check(err)
}

// Preallocate does nothing. Pebble would otherwise reserve more than a memtable's size for each new
// WAL. Every flush starts a new WAL, so flushing could fill a nearly full disk. Frequently synced
// WALs are extended by zeroFilledFile instead.
func (f *watchedFile) Preallocate(_, _ int64) error { return nil }

func (f *watchedFile) Sync() error     { return f.fs.check(f.File.Sync()) }
func (f *watchedFile) SyncData() error { return f.fs.check(f.File.SyncData()) }

func (f *watchedFile) SyncTo(length int64) (bool, error) {
	full, err := f.File.SyncTo(length)
	return full, f.fs.check(err)
}

func (f *watchedFile) Close() error { return f.fs.check(f.File.Close()) }

func (f *watchedFile) WriteAt(p []byte, at int64) (int, error) {
	n, err := f.File.WriteAt(p, at)
	return n, f.fs.check(err)
}

// zeroFilledFile is a WAL file that is extended with zeros in advance. Syncing an overwrite is
// faster than syncing an append, because the file system need not journal a new size. Pebble
// recycles WALs for the same reason, but that does not help new files. The zeros are harmless,
// because Pebble treats them as the end of the log.
type zeroFilledFile struct {
	vfs.File
	end    int64 // end offset of the data
	filled int64 // end offset of the zeros
	zeros  []byte
}

// fillBytes is the number of zeros written at a time. It is large because the first sync after each
// extension of the file is slow.
const fillBytes = 1 << 20

func (f *zeroFilledFile) Write(p []byte) (int, error) {
	end := f.end + int64(len(p))
	if end > f.filled {
		if f.zeros == nil {
			f.zeros = make([]byte, os.Getpagesize())
		}
		// Write one page at a time. Linux caches a larger write as a single unit, called a folio.
		// Each small record that is later written into the folio would mark all of it as dirty.
		for ; f.filled < end+fillBytes; f.filled += int64(len(f.zeros)) {
			if _, err := f.File.WriteAt(f.zeros, f.filled); err != nil {
				return 0, err
			}
		}
	}
	n, err := f.File.Write(p)
	f.end += int64(n)
	return n, err
}
