package backup

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/datadir"
)

const (
	lockName   = "LOCK"
	blocksName = "blocks"
	partSuffix = ".part"
	// maxStored bounds the file of a block: what cannot be compressed becomes a little longer.
	maxStored  = maxContent + 1<<20
	nameLayout = "2006-01-02T15-04-05.000Z"
)

// Dir is a directory of backups. It is used by one goroutine.
type Dir struct {
	path  string
	lock  *datadir.Lock
	codec *blockCodec
	dirty map[string]bool // directories with new names that are not synced
}

// Mode says what a directory is opened for.
type Mode bool

// The two uses. Who writes is alone.
const (
	ReadOnly  Mode = false
	ReadWrite Mode = true
)

// Create opens a directory of backups to write, and makes it where it is missing.
func Create(path string) (*Dir, error) {
	if err := prepare(path); err != nil {
		return nil, err
	}
	return Open(path, ReadWrite)
}

// Open opens a directory of backups. To write, what a writer that was killed has left half
// written goes.
func Open(path string, mode Mode) (*Dir, error) {
	d := &Dir{path: path, dirty: map[string]bool{}}
	var err error
	if d.codec, err = newBlockCodec(); err != nil {
		return nil, err
	}
	if _, err := os.Stat(filepath.Join(path, blocksName)); err != nil {
		return nil, fmt.Errorf("%s is no directory of backups: %w", path, err)
	}
	d.lock, err = datadir.Acquire(filepath.Join(path, lockName), mode == ReadOnly)
	if mode == ReadOnly && (errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS)) {
		err = nil // a medium that nobody writes to
	}
	if err != nil {
		return nil, fmt.Errorf("%s: another backup, restore or prune is at work there: %w", path, err)
	}
	if mode == ReadWrite {
		err = d.removePartialFiles()
	}
	return d, errors.Join(err, d.closeIf(err))
}

func (d *Dir) closeIf(err error) error {
	if err == nil {
		return nil
	}
	return d.Close()
}

// prepare makes the directory, or sees that it is one of backups.
func prepare(path string) error {
	entries, err := os.ReadDir(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	known := func(e os.DirEntry) bool { return e.Name() == blocksName || e.Name() == lockName }
	if len(entries) > 0 && !slices.ContainsFunc(entries, known) {
		return fmt.Errorf("%s has files of its own: name a new or empty directory, or one of backups", path)
	}
	return os.MkdirAll(filepath.Join(path, blocksName), 0o700)
}

// removePartialFiles removes files that were not ended.
func (d *Dir) removePartialFiles() error {
	return filepath.WalkDir(d.path, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || !strings.HasSuffix(path, partSuffix) {
			return err
		}
		return os.Remove(path)
	})
}

// Close gives the directory to others.
func (d *Dir) Close() error {
	if d.lock == nil {
		return nil
	}
	return d.lock.Release()
}

func (d *Dir) blockPath(name Digest) string {
	text := name.String()
	return filepath.Join(d.path, blocksName, text[:2], text)
}

// Has reports whether a block is there, in its full length.
func (d *Dir) Has(b *Block) bool {
	info, err := os.Stat(d.blockPath(b.Digest))
	return err == nil && info.Size() == b.StoredBytes
}

// Put stores a content, and returns how long its file is. One that is there and sound stays.
func (d *Dir) Put(content []byte) (stored int64, added bool, err error) {
	path := d.blockPath(DigestOf(content))
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return 0, false, err
	}
	// Also for one that is there: a writer that was killed may not have come to sync its name.
	d.dirty[filepath.Join(d.path, blocksName)], d.dirty[filepath.Dir(path)] = true, true
	if file, err := readFile(path, maxStored); err == nil && d.matchesDigest(file, DigestOf(content)) {
		return int64(len(file)), false, nil
	}
	file := d.codec.encode(content)
	return int64(len(file)), true, d.writeAtomic(path, file)
}

// readFile reads a regular file of at most so many bytes: a directory may come from elsewhere.
func readFile(path string, maxBytes int64) ([]byte, error) {
	info, err := os.Stat(path) // before it is opened: a pipe would wait for a writer
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, kv.Corruptionf("%s is no regular file", path)
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	file, err := io.ReadAll(io.LimitReader(f, maxBytes+1))
	if err == nil && int64(len(file)) > maxBytes {
		err = kv.Corruptionf("%s has more than %d bytes", path, maxBytes)
	}
	return file, err
}

func (d *Dir) matchesDigest(file []byte, name Digest) bool {
	content, err := d.codec.decode(file)
	return err == nil && DigestOf(content) == name
}

// writeAtomic makes a file that is whole and on disk before it has its name.
func (d *Dir) writeAtomic(path string, content []byte) (err error) {
	part := path + partSuffix
	f, err := os.OpenFile(part, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(part, path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(part))
	}
	d.dirty[filepath.Dir(path)] = true
	return nil
}

func (d *Dir) sync() error {
	for path := range d.dirty { // any order: each is synced for itself
		f, err := os.Open(path)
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

// Read returns the content of a block. One that is not what the manifest says is an error.
func (d *Dir) Read(b *Block) ([]byte, error) {
	path := d.blockPath(b.Digest)
	file, err := readFile(path, min(b.StoredBytes, maxStored))
	if err != nil {
		return nil, fmt.Errorf("backup: %w", err)
	}
	if int64(len(file)) != b.StoredBytes {
		return nil, fmt.Errorf("backup: block %s: %w", path, kv.Corruptionf("%d bytes where %d were written", len(file), b.StoredBytes))
	}
	content, err := d.codec.decode(file)
	if err == nil && (len(content) != b.Bytes || DigestOf(content) != b.Digest) {
		err = kv.Corruptionf("its content is not what its name says")
	}
	if err != nil {
		return nil, fmt.Errorf("backup: block %s: %w", path, err)
	}
	return content, nil
}

// NameAt returns the name of a backup that began at a time.
func NameAt(t time.Time) string { return t.UTC().Format(nameLayout) }

// Commit stores a manifest, once all of its blocks are on disk. The backup is there then.
func (d *Dir) Commit(m *Manifest) error {
	path := filepath.Join(d.path, m.Name)
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("backup %s is there already (%w)", path, errors.Join(err, fs.ErrExist))
	}
	file, err := m.encode()
	if err == nil && len(file) > maxManifest {
		err = fmt.Errorf("a manifest of %d bytes (allowed: %d)", len(file), maxManifest)
	}
	if err == nil {
		err = d.sync()
	}
	if err == nil {
		err = d.writeAtomic(path, file)
	}
	if err == nil {
		err = d.sync()
	}
	return err
}

// Names returns the backups, oldest first.
func (d *Dir) Names() ([]string, error) {
	entries, err := os.ReadDir(d.path)
	if err != nil {
		return nil, err
	}
	var out []string
	for _, e := range entries { // by name, which is by time
		if _, err := time.Parse(nameLayout, e.Name()); err == nil {
			out = append(out, e.Name())
		}
	}
	return out, nil
}

// Load reads the manifest of a backup.
func (d *Dir) Load(name string) (*Manifest, error) {
	if _, err := time.Parse(nameLayout, name); err != nil {
		return nil, fmt.Errorf("%q is no name of a backup, such as %s", name, nameLayout)
	}
	path := filepath.Join(d.path, name)
	file, err := readFile(path, maxManifest)
	if err != nil {
		return nil, fmt.Errorf("backup: %w", err)
	}
	m, err := decodeManifest(file)
	if err == nil && m.Name != name {
		err = kv.Corruptionf("it is that of %q", m.Name)
	}
	if err != nil {
		return nil, fmt.Errorf("backup %s: %w", path, err)
	}
	return m, nil
}

// PruneResult is what Prune has removed.
type PruneResult struct {
	Backups []string `json:"backups"`
	Blocks  int      `json:"blocks"`
	Bytes   int64    `json:"bytes"`
}

// Prune removes all backups but the newest keep, and the blocks that no other one needs.
// Where the manifest of one that stays cannot be read, or there is none, nothing is removed.
func (d *Dir) Prune(keep int) (p PruneResult, err error) {
	names, err := d.Names()
	if err != nil {
		return p, err
	}
	if len(names) == 0 {
		return p, fmt.Errorf("%s has no backup that would stay: remove the directory where that is meant", d.path)
	}
	old := max(0, len(names)-max(1, keep))
	needed := map[string]bool{}
	for _, name := range names[old:] {
		m, err := d.Load(name)
		if err != nil {
			return p, err
		}
		for _, s := range m.Shards {
			for _, b := range s.Blocks {
				needed[b.Digest.String()] = true
			}
		}
	}
	for _, name := range names[:old] {
		if err := os.Remove(filepath.Join(d.path, name)); err != nil {
			return p, err
		}
		p.Backups = append(p.Backups, name)
	}
	// No manifest may come back that lacks its blocks.
	d.dirty[d.path] = true
	if err := d.sync(); err != nil {
		return p, err
	}
	err = filepath.WalkDir(filepath.Join(d.path, blocksName), func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || needed[e.Name()] || new(Digest).UnmarshalText([]byte(e.Name())) != nil {
			return err // what is no block is somebody else's
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		p.Blocks, p.Bytes = p.Blocks+1, p.Bytes+info.Size()
		return os.Remove(path)
	})
	return p, err
}
