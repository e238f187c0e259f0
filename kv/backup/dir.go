package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"sync"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/datadir"
)

const (
	partSuffix = ".part"
	// lostAndFound is in the root of every ext4 volume. Only root can read it.
	lostAndFound = "lost+found"
)

// dirStorage implements Storage on a local directory.
type dirStorage struct {
	path string
	lock *datadir.Lock

	mu    sync.Mutex
	dirty map[string]bool // directories with entries that may not have been synced
}

// OpenDir opens the repository in a local directory. Writers take an exclusive lock and remove the
// partial files of interrupted writers. Readers take no lock, so a scheduled backup cannot block a restore.
func OpenDir(dir string, mode Mode) (*Repository, error) {
	d := &dirStorage{path: dir, dirty: map[string]bool{}}
	if err := CheckContents(context.Background(), d, dir, mode); err != nil {
		return nil, err
	}
	if mode >= Create {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
	}
	if mode == Append || mode == ReadOnly {
		return NewRepository(d, dir)
	}

	lock, err := datadir.Acquire(filepath.Join(dir, LockName))
	if err != nil {
		return nil, fmt.Errorf("cannot lock %s; another backup or prune may be running: %w", dir, err)
	}
	d.lock = lock

	if err := d.removePartialFiles(); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return NewRepository(d, dir)
}

// partialName matches the names that Write gives to temporary files. The group is the final name.
var partialName = regexp.MustCompile(`^(.+)\.\d+\` + partSuffix + `$`)

func (d *dirStorage) removePartialFiles() error {
	ctx := context.Background()
	remove := func(name string, _ FileInfo) error {
		match := partialName.FindStringSubmatch(name)
		if match == nil {
			return nil
		}
		if _, isBlock := parseBlockName(match[1]); !isBlock && !isManifestName(match[1]) {
			return nil
		}
		return d.Remove(ctx, name)
	}
	return errors.Join(d.List(ctx, "", false, remove), d.List(ctx, BlocksDir, true, remove))
}

func (d *dirStorage) Close() error {
	if d.lock == nil {
		return nil
	}
	return d.lock.Release()
}

// markDirty makes the next Sync include every directory on the path to a file.
func (d *dirStorage) markDirty(name string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for name != "." {
		name = path.Dir(name)
		d.dirty[filepath.Join(d.path, name)] = true
	}
}

func (d *dirStorage) Read(_ context.Context, name string, maxBytes int64) ([]byte, error) {
	file := filepath.Join(d.path, name)
	info, err := os.Stat(file) // check before opening, because opening a named pipe blocks
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, kv.Corruptionf("%s is not a regular file", file)
	}
	if info.Size() > maxBytes {
		return nil, kv.Corruptionf("%s is larger than %d bytes", file, maxBytes)
	}

	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	content := make([]byte, info.Size())
	if _, err := io.ReadFull(f, content); err != nil {
		return nil, kv.Corruptionf("%s is unreadable: %w", file, err)
	}

	d.markDirty(name) // The file's writer may have crashed before it synced the directories.
	return content, nil
}

// Write writes and syncs a temporary file, then renames it.
func (d *dirStorage) Write(_ context.Context, name string, content []byte) error {
	file := filepath.Join(d.path, name)
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}

	f, err := os.CreateTemp(filepath.Dir(file), filepath.Base(file)+".*"+partSuffix)
	if err != nil {
		return err
	}

	_, err = f.Write(content)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(f.Name(), file)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}

	d.markDirty(name)
	return nil
}

func (d *dirStorage) Remove(_ context.Context, name string) error {
	d.markDirty(name)
	return os.Remove(filepath.Join(d.path, name))
}

func (d *dirStorage) List(
	ctx context.Context, dir string, recursive bool, visit func(name string, info FileInfo) error,
) error {
	f, err := os.Open(filepath.Join(d.path, dir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()

	for ctx.Err() == nil {
		entries, err := f.Readdir(1024) // Reading all entries at once would take unbounded memory.
		if errors.Is(err, io.EOF) {
			return nil
		}

		for _, e := range entries {
			if err != nil {
				break
			}
			name := path.Join(dir, e.Name())
			if !e.IsDir() {
				err = visit(name, FileInfo{Size: e.Size()})
			} else if recursive && name != lostAndFound {
				err = d.List(ctx, name, true, visit)
			}
		}
		if err != nil {
			return err
		}
	}

	return ctx.Err()
}

func (d *dirStorage) Sync() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for dir := range d.dirty { // any order: the syncs are independent
		f, err := os.Open(dir)
		if errors.Is(err, fs.ErrNotExist) { // The loss of a directory must not fail all later writes.
			continue
		}
		if err != nil {
			return err
		}
		if err := errors.Join(f.Sync(), f.Close()); err != nil {
			return err
		}
	}
	clear(d.dirty)
	return nil
}
