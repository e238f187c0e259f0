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
	// maxStored limits the size of a block file. Incompressible content grows slightly.
	maxStored  = maxContent + 1<<20
	nameLayout = "2006-01-02T15-04-05.000Z"
)

// Dir is an open backup directory. It is not safe for concurrent use.
type Dir struct {
	path  string
	lock  *datadir.Lock
	codec *blockCodec
	dirty map[string]bool // directories with entries that have not been synced
}

// Mode is the access mode of a Dir.
type Mode bool

// ReadOnly takes a shared lock. ReadWrite takes an exclusive lock, so that Prune cannot remove
// blocks that a concurrent backup is reusing.
const (
	ReadOnly  Mode = false
	ReadWrite Mode = true
)

// Create opens a backup directory for writing, creating it if necessary.
func Create(path string) (*Dir, error) {
	if err := prepare(path); err != nil {
		return nil, err
	}
	return Open(path, ReadWrite)
}

// Open opens an existing backup directory. In ReadWrite mode it removes the partial files of
// interrupted writers.
func Open(path string, mode Mode) (*Dir, error) {
	d := &Dir{path: path, dirty: map[string]bool{}}
	var err error
	if d.codec, err = newBlockCodec(); err != nil {
		return nil, err
	}
	if _, err := os.Stat(filepath.Join(path, blocksName)); err != nil {
		return nil, fmt.Errorf("%s is not a backup directory: %w", path, err)
	}
	d.lock, err = datadir.Acquire(filepath.Join(path, lockName), mode == ReadOnly)
	if mode == ReadOnly && (errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS)) {
		err = nil // read-only media need no lock
	}
	if err != nil {
		return nil, fmt.Errorf("cannot lock %s; another backup, restore or prune may be running: %w", path, err)
	}
	if mode == ReadWrite {
		if err := d.removePartialFiles(); err != nil {
			return nil, errors.Join(err, d.Close())
		}
	}
	return d, nil
}

// prepare creates a backup directory at path unless path contains unrelated files.
func prepare(path string) error {
	entries, err := os.ReadDir(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	known := func(e os.DirEntry) bool { return e.Name() == blocksName || e.Name() == lockName }
	if len(entries) > 0 && !slices.ContainsFunc(entries, known) {
		return fmt.Errorf("%s contains unrelated files; use an empty directory or an existing backup directory", path)
	}
	return os.MkdirAll(filepath.Join(path, blocksName), 0o700)
}

func (d *Dir) removePartialFiles() error {
	return filepath.WalkDir(d.path, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || !strings.HasSuffix(path, partSuffix) {
			return err
		}
		return os.Remove(path)
	})
}

// Close releases the directory lock.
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

// Has reports whether the file of b exists and has the expected size. It does not read the file.
func (d *Dir) Has(b *Block) bool {
	info, err := os.Stat(d.blockPath(b.Digest))
	return err == nil && info.Size() == b.StoredBytes
}

// Put stores a block unless an intact copy exists. It returns the file size and whether it wrote
// the file.
func (d *Dir) Put(content []byte) (stored int64, added bool, err error) {
	path := d.blockPath(DigestOf(content))
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return 0, false, err
	}
	// Sync the directories even if the block exists, because its writer may have crashed before
	// syncing them.
	d.dirty[filepath.Join(d.path, blocksName)], d.dirty[filepath.Dir(path)] = true, true
	if file, err := readFile(path, maxStored); err == nil && d.matchesDigest(file, DigestOf(content)) {
		return int64(len(file)), false, nil
	}
	file := d.codec.encode(content)
	return int64(len(file)), true, d.writeAtomic(path, file)
}

// readFile reads a regular file of at most maxBytes. Backup directories are untrusted input.
func readFile(path string, maxBytes int64) ([]byte, error) {
	info, err := os.Stat(path) // check before opening, because opening a named pipe blocks
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, kv.Corruptionf("%s is not a regular file", path)
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	file, err := io.ReadAll(io.LimitReader(f, maxBytes+1))
	if err == nil && int64(len(file)) > maxBytes {
		err = kv.Corruptionf("%s is larger than %d bytes", path, maxBytes)
	}
	return file, err
}

func (d *Dir) matchesDigest(file []byte, name Digest) bool {
	content, err := d.codec.decode(file)
	return err == nil && DigestOf(content) == name
}

// writeAtomic writes and syncs a temporary file, then renames it to path.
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
	for path := range d.dirty { // any order: the syncs are independent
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

// Read returns the content of b after verifying its size, checksum and digest.
func (d *Dir) Read(b *Block) ([]byte, error) {
	path := d.blockPath(b.Digest)
	file, err := readFile(path, min(b.StoredBytes, maxStored))
	if err != nil {
		return nil, fmt.Errorf("backup: %w", err)
	}
	if int64(len(file)) != b.StoredBytes {
		return nil, fmt.Errorf("backup: block %s: %w", path, kv.Corruptionf("file size is %d bytes, expected %d", len(file), b.StoredBytes))
	}
	content, err := d.codec.decode(file)
	if err == nil && (len(content) != b.Bytes || DigestOf(content) != b.Digest) {
		err = kv.Corruptionf("content does not match its SHA-256 digest")
	}
	if err != nil {
		return nil, fmt.Errorf("backup: block %s: %w", path, err)
	}
	return content, nil
}

// NameAt returns the name of a backup that started at t.
func NameAt(t time.Time) string { return t.UTC().Format(nameLayout) }

// Commit completes a backup. It makes the blocks durable and then writes the manifest.
func (d *Dir) Commit(m *Manifest) error {
	path := filepath.Join(d.path, m.Name)
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot create backup %s: %w", path, errors.Join(err, fs.ErrExist))
	}
	file, err := m.encode()
	if err == nil && len(file) > maxManifest {
		err = fmt.Errorf("backup manifest has %d bytes, limit is %d", len(file), maxManifest)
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

// Names returns the names of the backups, oldest first.
func (d *Dir) Names() ([]string, error) {
	entries, err := os.ReadDir(d.path)
	if err != nil {
		return nil, err
	}
	var out []string
	for _, e := range entries { // sorted by name, and therefore by time
		if _, err := time.Parse(nameLayout, e.Name()); err == nil {
			out = append(out, e.Name())
		}
	}
	return out, nil
}

// Load reads the manifest of a backup. It returns ErrFormat for a backup from an incompatible
// version, and kv.ErrCorruption for a malformed one.
func (d *Dir) Load(name string) (*Manifest, error) {
	if _, err := time.Parse(nameLayout, name); err != nil {
		return nil, fmt.Errorf("invalid backup name %q: expected a timestamp such as %s", name, nameLayout)
	}
	path := filepath.Join(d.path, name)
	file, err := readFile(path, maxManifest)
	if err != nil {
		return nil, fmt.Errorf("backup: %w", err)
	}
	m, err := decodeManifest(file)
	if err == nil && m.Name != name {
		err = kv.Corruptionf("manifest belongs to backup %q", m.Name)
	}
	if err != nil {
		return nil, fmt.Errorf("backup %s: %w", path, err)
	}
	return m, nil
}

// PruneResult describes what Prune removed.
type PruneResult struct {
	Backups []string `json:"backups"`
	Blocks  int      `json:"blocks"`
	Bytes   int64    `json:"bytes"`
}

// Prune removes old backups and the blocks that no remaining backup uses. The keep parameter is the
// number of most recent backups to retain; a value below 1 is treated as 1. Prune fails without
// removing anything if there are no backups or if a retained manifest is unreadable.
func (d *Dir) Prune(keep int) (p PruneResult, err error) {
	names, err := d.Names()
	if err != nil {
		return p, err
	}
	if len(names) == 0 {
		return p, fmt.Errorf("%s contains no complete backup; to free its space, delete the directory", d.path)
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
	// Sync the manifest deletions first, so that a crash cannot bring back a manifest whose blocks are gone.
	d.dirty[d.path] = true
	if err := d.sync(); err != nil {
		return p, err
	}
	err = filepath.WalkDir(filepath.Join(d.path, blocksName), func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || needed[e.Name()] || new(Digest).UnmarshalText([]byte(e.Name())) != nil {
			return err // files that are not named like blocks are never removed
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
