package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/kv"
)

const (
	// BlocksDir is the directory that contains the blocks of a repository.
	BlocksDir = "blocks"
	// ChangesDir is the directory that contains the change archive.
	ChangesDir = "changes"
	// LockName is the start of the name of every lock file.
	LockName = "LOCK"

	// concurrency is the number of blocks to transfer at a time. Blocks are small, so the latency of
	// object storage would otherwise limit the throughput.
	concurrency = 8
	// maxStored limits the size of a block file. Incompressible content grows slightly.
	maxStored  = maxContent + 1<<20
	nameLayout = "2006-01-02T15-04-05.000Z"
)

// Storage holds the files of a Repository. Names are relative paths that are separated by slashes.
// Implementations must be safe for concurrent use. A Storage that is open for writing must exclude
// all other writers, so that Prune cannot remove blocks that a concurrent backup is reusing. Mode
// Append is exempt.
type Storage interface {
	// Read returns the content of a file. The error matches fs.ErrNotExist if the file is missing,
	// and kv.ErrCorruption if it is damaged or larger than maxBytes.
	Read(ctx context.Context, name string, maxBytes int64) ([]byte, error)
	// Write creates or replaces a file atomically.
	Write(ctx context.Context, name string, content []byte) error
	// Remove deletes a file.
	Remove(ctx context.Context, name string) error
	// List calls visit for each file in dir, which is "" for the root. A missing directory has no files.
	// List returns nil only if the listing was complete.
	List(ctx context.Context, dir string, recursive bool, visit func(name string, info FileInfo) error) error
	// Sync makes all removals durable, and all files that have been written or read.
	Sync() error
	// Close releases the lock.
	Close() error
}

// FileInfo describes a file in a listing.
type FileInfo struct {
	Size int64
	// Class is the storage class of an object, or "" if the Storage has no classes. The files of an archive
	// class are listed, but cannot be read.
	Class string
}

// Mode is the access mode of a Storage.
type Mode int

// These are the access modes. Create is like ReadWrite, but also accepts an empty location. Append is
// like Create, but takes no lock. It may be used only to store segments and API keys.
const (
	ReadOnly Mode = iota
	ReadWrite
	Create
	Append
)

// Repository is a set of backups that share blocks. Put and Read may be called concurrently.
type Repository struct {
	storage  Storage
	location string
	codec    *blockCodec
}

// NewRepository returns the repository in storage and takes ownership of storage, even if it fails.
// The location is the path or URL to show in errors.
func NewRepository(storage Storage, location string) (*Repository, error) {
	codec, err := newBlockCodec()
	if err != nil {
		return nil, errors.Join(err, storage.Close())
	}
	return &Repository{storage: storage, location: strings.TrimSuffix(location, "/"), codec: codec}, nil
}

// Close releases the lock.
func (r *Repository) Close() error { return r.storage.Close() }

func blockName(digest Digest) string {
	text := digest.String()
	return path.Join(BlocksDir, text[:2], text)
}

// parseBlockName reports whether name is exactly where Put stores a block, and returns its digest.
func parseBlockName(name string) (digest Digest, ok bool) {
	err := digest.UnmarshalText([]byte(path.Base(name)))
	return digest, err == nil && name == blockName(digest)
}

// Put stores a block unless an intact copy exists. It returns the file size and whether it wrote
// the file.
func (r *Repository) Put(ctx context.Context, content []byte) (stored int64, added bool, err error) {
	digest := DigestOf(content)
	file, err := r.storage.Read(ctx, blockName(digest), maxStored)
	if err == nil && r.matchesDigest(file, digest) {
		return int64(len(file)), false, nil
	}
	if err != nil && !IsDamage(err) {
		// The file may be intact, and a new copy could differ from the size in older manifests.
		return 0, false, err
	}
	file = r.codec.encode(content)
	return int64(len(file)), true, r.storage.Write(ctx, blockName(digest), file)
}

func (r *Repository) matchesDigest(file []byte, digest Digest) bool {
	content, err := r.codec.decode(file)
	return err == nil && DigestOf(content) == digest
}

// Read returns the content of b after verifying its size, checksum and digest.
func (r *Repository) Read(ctx context.Context, b *Block) ([]byte, error) {
	name := blockName(b.Digest)
	file, err := r.storage.Read(ctx, name, min(b.StoredBytes, maxStored))
	if err != nil {
		return nil, fmt.Errorf("backup: %w", err)
	}

	var content []byte
	if int64(len(file)) != b.StoredBytes {
		err = kv.Corruptionf("file size is %d bytes, expected %d", len(file), b.StoredBytes)
	} else {
		content, err = r.codec.decode(file)
	}
	if err == nil && (len(content) != b.Bytes || DigestOf(content) != b.Digest) {
		err = kv.Corruptionf("content does not match its SHA-256 digest")
	}
	if err != nil {
		return nil, fmt.Errorf("backup: block %s/%s: %w", r.location, name, err)
	}

	return content, nil
}

// NameAt returns the name of a backup that started at t.
func NameAt(t time.Time) string { return t.UTC().Format(nameLayout) }

// isManifestName reports whether NameAt could have returned name.
func isManifestName(name string) bool {
	t, err := time.Parse(nameLayout, name)
	return err == nil && NameAt(t) == name
}

// Commit completes a backup. It makes the blocks durable and then writes the manifest. It returns
// ErrSuperseded for a backup of an outdated epoch, and an error for which IsDamage is true if a block
// has been lost since it was stored.
func (r *Repository) Commit(ctx context.Context, m *Manifest) error {
	if err := r.CheckEpoch(ctx, m.ClusterID, m.Epoch); err != nil {
		return err
	}

	names, err := r.Names(ctx)
	if err != nil {
		return err
	}
	if slices.Contains(names, m.Name) {
		return fmt.Errorf("cannot create backup %s/%s: %w", r.location, m.Name, fs.ErrExist)
	}

	if err := r.CheckStored(ctx, m); err != nil {
		return err
	}
	return r.writeManifest(ctx, m)
}

// MarkUnverified undoes Manifest.MarkVerified in the stored manifest of a backup.
func (r *Repository) MarkUnverified(ctx context.Context, name string) error {
	m, err := r.Load(ctx, name)
	if err != nil {
		return err
	}
	if !m.Verified {
		return nil
	}

	m.Verified = false
	m.Totals = nil
	m.Rejected = m.FeatureLevel >= verdictLevel
	return r.writeManifest(ctx, m)
}

func (r *Repository) writeManifest(ctx context.Context, m *Manifest) error {
	file, err := m.encode()
	if err == nil && len(file) > maxManifest {
		err = fmt.Errorf("backup manifest has %d bytes, limit is %d", len(file), maxManifest)
	}
	if err == nil {
		err = r.storage.Sync()
	}
	if err == nil {
		err = r.storage.Write(ctx, m.Name, file)
	}
	if err == nil {
		err = r.storage.Sync()
	}
	return err
}

// Names returns the names of the backups, oldest first.
func (r *Repository) Names(ctx context.Context) ([]string, error) {
	return r.baseNames(ctx, "", isManifestName)
}

// baseNames returns the sorted base names of the files in dir whose full names match.
func (r *Repository) baseNames(ctx context.Context, dir string, matches func(name string) bool) ([]string, error) {
	var names []string
	err := r.storage.List(ctx, dir, false, func(name string, _ FileInfo) error {
		if matches(name) {
			names = append(names, path.Base(name))
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	slices.Sort(names)
	return names, nil
}

// Load reads the manifest of a backup. It returns ErrFormat for a backup from an incompatible
// version, and kv.ErrCorruption for a malformed one.
func (r *Repository) Load(ctx context.Context, name string) (*Manifest, error) {
	if !isManifestName(name) {
		return nil, fmt.Errorf("invalid backup name %q: expected a timestamp such as %s", name, nameLayout)
	}
	file, err := r.storage.Read(ctx, name, maxManifest)
	if err != nil {
		return nil, fmt.Errorf("backup: %w", err)
	}
	m, err := decodeManifest(file)
	if err == nil && m.Name != name {
		err = kv.Corruptionf("manifest belongs to backup %q", m.Name)
	}
	if err != nil {
		return nil, fmt.Errorf("backup %s/%s: %w", r.location, name, err)
	}
	return m, nil
}
