package pebbletest

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// PowerCutFS simulates a power cut in a test process that stores its data on a real disk. It repeats
// every write in a CrashFS, which tracks the data that has been synced.
type PowerCutFS struct {
	disk   vfs.FS
	mirror *CrashFS
	// power is held for reading during each change of the mirror. Cut never releases it.
	power sync.RWMutex
}

// NewPowerCutFS wraps disk, which must store its files in the operating system's file system. Stores
// may be opened only in dirs, which are absolute paths. Files that exist already count as synced.
func NewPowerCutFS(disk vfs.FS, dirs ...string) (*PowerCutFS, error) {
	p := &PowerCutFS{disk: disk, mirror: NewCrashFS()}
	if p.disk == nil {
		p.disk = vfs.Default
	}
	for _, dir := range dirs {
		if err := errors.Join(p.mirror.mem.MkdirAll(filepath.Dir(dir), 0o755),
			copyTree(vfs.Default, dir, p.mirror.mem, dir)); err != nil {
			return nil, err
		}
	}
	p.mirror = p.mirror.PowerLoss(0, 100) // Everything in the copy is synced.
	return p, nil
}

// FS returns p as a value for pebblekv.Options.FS.
func (p *PowerCutFS) FS() vfs.FS { return &mirroredFS{p.disk, p.mirror.mem, &p.power} }

// Cut blocks all further writes and syncs. It then copies what remains of the directory dir to image. See
// CrashFS.PowerLoss for the other arguments. The caller must end the process and replace dir with image.
func (p *PowerCutFS) Cut(dir, image string, seed uint64, keepPercent int) error {
	p.power.Lock()
	return p.mirror.PowerLoss(seed, keepPercent).Save(dir, image)
}

// copyTree copies a file or a directory, if it exists.
func copyTree(from vfs.FS, source string, to vfs.FS, target string) error {
	info, err := from.Stat(source)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case info.IsDir():
		names, err := from.List(source)
		err = errors.Join(err, to.MkdirAll(target, 0o755))
		for _, name := range names {
			err = errors.Join(err, copyTree(from, filepath.Join(source, name), to, filepath.Join(target, name)))
		}
		return err
	}

	in, err := from.Open(source)
	if err != nil {
		return err
	}
	defer in.Close()

	out, err := to.Create(target, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}

// mirroredFS reads from the embedded file system, and writes to both it and mirror.
type mirroredFS struct {
	vfs.FS
	mirror vfs.FS
	power  *sync.RWMutex
}

func (m *mirroredFS) Unwrap() vfs.FS { return m.FS }

// both applies a change to the disk and then to the mirror.
func both[T any](power *sync.RWMutex, disk, mirror T, change func(T) error) error {
	if err := change(disk); err != nil {
		return err
	}
	power.RLock()
	defer power.RUnlock()
	return change(mirror)
}

func (m *mirroredFS) change(change func(vfs.FS) error) error {
	return both(m.power, m.FS, m.mirror, change)
}

func (m *mirroredFS) open(open func(vfs.FS) (vfs.File, error)) (vfs.File, error) {
	var files []vfs.File
	err := m.change(func(fs vfs.FS) error {
		f, err := open(fs)
		files = append(files, f)
		return err
	})
	if err != nil {
		return nil, err
	}
	return &mirroredFile{files[0], files[1], m.power}, nil
}

func (m *mirroredFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return m.open(func(fs vfs.FS) (vfs.File, error) { return fs.Create(name, c) })
}

func (m *mirroredFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return m.open(func(fs vfs.FS) (vfs.File, error) { return fs.OpenReadWrite(name, c, opts...) })
}

func (m *mirroredFS) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return m.open(func(fs vfs.FS) (vfs.File, error) { return fs.ReuseForWrite(old, name, c) })
}

func (m *mirroredFS) OpenDir(name string) (vfs.File, error) {
	return m.open(func(fs vfs.FS) (vfs.File, error) { return fs.OpenDir(name) })
}

func (m *mirroredFS) Link(old, name string) error {
	return m.change(func(fs vfs.FS) error { return fs.Link(old, name) })
}

func (m *mirroredFS) Rename(old, name string) error {
	return m.change(func(fs vfs.FS) error { return fs.Rename(old, name) })
}

func (m *mirroredFS) Remove(name string) error {
	return m.change(func(fs vfs.FS) error { return fs.Remove(name) })
}

func (m *mirroredFS) RemoveAll(name string) error {
	return m.change(func(fs vfs.FS) error { return fs.RemoveAll(name) })
}

func (m *mirroredFS) MkdirAll(dir string, perm os.FileMode) error {
	return m.change(func(fs vfs.FS) error { return fs.MkdirAll(dir, perm) })
}

// mirroredFile is an open file or directory of a mirroredFS.
type mirroredFile struct {
	vfs.File
	mirror vfs.File
	power  *sync.RWMutex
}

func (f *mirroredFile) change(change func(vfs.File) error) error {
	return both(f.power, f.File, f.mirror, change)
}

func (f *mirroredFile) Write(b []byte) (n int, err error) {
	err = f.change(func(f vfs.File) (err error) {
		n, err = f.Write(bytes.Clone(b)) // Write may modify its argument.
		return err
	})
	return n, err
}

func (f *mirroredFile) WriteAt(b []byte, at int64) (n int, err error) {
	err = f.change(func(f vfs.File) (err error) {
		n, err = f.WriteAt(b, at)
		return err
	})
	return n, err
}

func (f *mirroredFile) Sync() error     { return f.change(vfs.File.Sync) }
func (f *mirroredFile) SyncData() error { return f.change(vfs.File.SyncData) }
func (f *mirroredFile) Close() error    { return f.change(vfs.File.Close) }

// SyncTo does nothing, which is allowed because it promises no durability.
func (f *mirroredFile) SyncTo(int64) (fullSync bool, err error) { return false, nil }
