package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// Errors returned by Open. Test for them with errors.Is. Open also returns kv.ErrLocked if the
// directory is in use, and kv.ErrCorruption if its identity file is malformed.
var (
	// ErrFormat means that an incompatible version of Liana created the directory.
	ErrFormat = errors.New("unsupported format")
	// ErrNotDataDir means that the directory contains files but no identity file.
	ErrNotDataDir = errors.New("not a Liana data directory")
	// ErrJoinRejected is returned by Options.Join if the cluster rejects the node.
	ErrJoinRejected = errors.New("join rejected")
	// ErrNoCluster is returned by Options.Join if this node must create the cluster.
	ErrNoCluster = errors.New("the cluster does not exist yet")
	// ErrNotExist means that the operation requires an initialized data directory, but the directory
	// is missing or empty.
	ErrNotExist = errors.New("directory is missing or empty")
	// ErrShardCount means that the directory was created with a different number of shards.
	ErrShardCount = errors.New("the number of shards is fixed when a data directory is created")
)

// File names within the directory.
const (
	identityFile      = "LIANA"
	tempSuffix        = ".new"
	tempIdentityFile  = identityFile + tempSuffix
	pendingNodeIDFile = "LIANA.node"
	lockFile          = "LOCK"
	stateDir          = "state"
	logDir            = "log"
	stableFile        = "raft.db"
	mapFile           = "MAP"
	promotionFile     = "PROMOTION"
)

// Options configure Open.
type Options struct {
	// Shards is the initial number of shards, from 1 to MaxShards. An existing directory must have
	// been created with the same number. If Shards is 0, a new directory uses DefaultShards, and an
	// existing directory may have any number.
	Shards int
	// DefaultShards is the number of shards of a new directory if Shards is 0. Default 1.
	DefaultShards int
	// Join, if non-nil, registers a new node with an existing cluster and returns the cluster's
	// identity. If Join is nil or returns ErrNoCluster, a new directory bootstraps its own cluster.
	// With that error, only Identity.ForRestore is used.
	//
	// The node ID is saved before the call and reused after a failure, so retries do not register
	// several nodes. After ErrJoinRejected, the next attempt uses a new ID.
	Join func(nodeID string) (Identity, error)
}

// Dir is an open data directory.
type Dir struct {
	path string
	lock *Lock

	updateMu sync.Mutex // serializes writes of the identity file, without blocking readers of id

	mu sync.Mutex
	id Identity
}

// Open locks and opens the data directory at path, initializing it if it is missing or empty. If
// Open rejects an existing directory, it does not create or modify any file in it.
func Open(path string, opts Options) (*Dir, error) {
	abs, err := filepath.Abs(path)
	if err != nil {
		return nil, wrapError(path, err)
	}
	d, err := open(abs, opts)
	if err != nil {
		return nil, wrapError(abs, err)
	}
	return d, nil
}

// InMemory joins a cluster with a new node ID and returns a Dir that has no files. All of its paths
// are empty. See Options.Join.
func InMemory(join func(nodeID string) (Identity, error)) (*Dir, error) {
	nodeID := newUUID()
	id, err := join(nodeID)
	if err != nil {
		return nil, err
	}
	return &Dir{id: id.joinedAs(nodeID)}, nil
}

func open(path string, opts Options) (*Dir, error) {
	if opts.Shards < 0 || opts.Shards > MaxShards {
		return nil, fmt.Errorf("number of shards is %d, must be 1 to %d", opts.Shards, MaxShards)
	}

	// Validate before locking, because Acquire creates and writes the lock file.
	_, err := readIdentity(path, opts.Shards)
	if errors.Is(err, ErrNotExist) {
		err = makeDir(path)
	}
	if err != nil {
		return nil, err
	}

	lock, err := Acquire(filepath.Join(path, lockFile))
	if err != nil {
		return nil, err
	}

	// Another process may have initialized the directory in the meantime.
	id, err := readIdentity(path, opts.Shards)
	if errors.Is(err, ErrNotExist) {
		id, err = create(path, opts)
	}
	if err != nil {
		return nil, errors.Join(err, lock.Release())
	}

	return &Dir{path: path, id: id, lock: lock}, nil
}

// Validate returns an error unless path is an initialized data directory in the supported format.
// It does not lock or modify the directory.
func Validate(path string) error {
	_, err := readIdentity(path, 0)
	return wrapError(path, err)
}

// readIdentity reads the identity file in path. If shards is nonzero, the stored shard count must match it.
// It returns ErrNotExist if the directory is missing or empty, and therefore safe to initialize.
func readIdentity(path string, shards int) (Identity, error) {
	if err := findIdentityFile(path); err != nil {
		return Identity{}, err
	}
	b, err := os.ReadFile(filepath.Join(path, identityFile))
	if err != nil {
		return Identity{}, err
	}
	id, err := decodeIdentity(b)
	if err == nil && shards != 0 && shards != id.Shards {
		return Identity{}, fmt.Errorf("%w: the directory has %d, but %d were requested",
			ErrShardCount, id.Shards, shards)
	}
	return id, err
}

// findIdentityFile returns ErrNotExist or ErrNotDataDir if path has no identity file.
func findIdentityFile(path string) error {
	entries, err := os.ReadDir(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	err = ErrNotExist
	for _, e := range entries {
		switch e.Name() {
		case identityFile:
			return nil
		case tempIdentityFile, pendingNodeIDFile, lockFile, "lost+found":
		// Ignore the files listed above. They are left by an interrupted initialization or created by
		// the file system.
		default:
			err = fmt.Errorf("%w: it contains %q but no %s file", ErrNotDataDir, e.Name(), identityFile)
		}
	}
	return err
}

// create initializes an empty directory.
func create(path string, opts Options) (Identity, error) {
	id := newIdentity(cmp.Or(opts.Shards, opts.DefaultShards, 1), time.Now())
	if opts.Join != nil {
		switch joined, err := join(path, opts.Join); {
		case err == nil:
			id = joined
		case errors.Is(err, ErrNoCluster):
			id.ForRestore = joined.ForRestore
		default:
			return Identity{}, err
		}
	}
	if err := writeIdentity(path, id); err != nil {
		return Identity{}, err
	}
	if opts.Join != nil {
		_ = os.Remove(filepath.Join(path, pendingNodeIDFile)) // harmless if it remains
	}
	return id, nil
}

// writeIdentity creates or replaces the identity file atomically and durably.
func writeIdentity(path string, id Identity) error {
	b, err := id.encode()
	if err != nil {
		return err
	}
	return ReplaceFile(filepath.Join(path, identityFile), b)
}

// ReplaceFile creates or replaces a file atomically and durably. Only its owner can read the file. A crash can leave
// a file with the suffix ".new" beside it, which the next call overwrites.
func ReplaceFile(path string, b []byte) error {
	temp := path + tempSuffix
	if err := writeSynced(temp, b); err != nil {
		return err
	}
	if err := os.Rename(temp, path); err != nil {
		return err
	}
	return syncDir(filepath.Dir(path))
}

// join registers a new node with an existing cluster and returns the identity to store in its data
// directory.
func join(path string, joinCluster func(nodeID string) (Identity, error)) (Identity, error) {
	file := filepath.Join(path, pendingNodeIDFile)
	b, err := os.ReadFile(file)
	nodeID := string(b)
	if err != nil || !uuidPattern.MatchString(nodeID) { // missing or partly written
		nodeID = newUUID()
		if err := errors.Join(writeSynced(file, []byte(nodeID)), syncDir(path)); err != nil {
			return Identity{}, err
		}
	}
	id, err := joinCluster(nodeID)
	if errors.Is(err, ErrJoinRejected) { // the cluster may have removed this node ID, so do not reuse it
		return id, errors.Join(err, os.Remove(file))
	}
	return id.joinedAs(nodeID), err
}

func (id Identity) joinedAs(nodeID string) Identity {
	id.NodeID, id.Joined, id.Created = nodeID, true, time.Now().UTC().Truncate(time.Second)
	return id
}

func writeSynced(path string, b []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	return errors.Join(err, f.Sync(), f.Close())
}

// makeDir is like os.MkdirAll, but syncs the parent of each new directory.
func makeDir(path string) error {
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	parent := filepath.Dir(path)
	if err := makeDir(parent); err != nil {
		return err
	}
	if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return syncDir(parent)
}

func syncDir(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// Identity returns the directory's identity. The caller must not modify its TokenKey.
func (d *Dir) Identity() Identity {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.id
}

// SaveJoined sets Identity.Joined. A node calls it when the cluster that it has created exists, so that a loss of its
// other files cannot make it create that cluster again, without data.
func (d *Dir) SaveJoined() error {
	if d.Identity().Joined {
		return nil
	}
	return wrapError(d.path, d.updateIdentity(func(id *Identity) { id.Joined = true }))
}

func (d *Dir) updateIdentity(update func(*Identity)) error {
	d.updateMu.Lock()
	defer d.updateMu.Unlock()

	id := d.Identity()
	update(&id)
	if !d.IsInMemory() {
		if err := writeIdentity(d.path, id); err != nil {
			return err
		}
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	d.id = id
	return nil
}

// CheckPresent returns an error if the directory was deleted or moved after Open. Writes to files that are open would
// still succeed, but the next start would not find them.
func (d *Dir) CheckPresent() error {
	if d.IsInMemory() {
		return nil
	}
	if _, err := os.Stat(d.file(identityFile)); errors.Is(err, fs.ErrNotExist) {
		return wrapError(d.path, errors.New("it was deleted or moved while the node was running"))
	}
	return nil
}

// Path returns the absolute path of the directory.
func (d *Dir) Path() string { return d.path }

// IsInMemory reports whether d was returned by InMemory.
func (d *Dir) IsInMemory() bool { return d.path == "" }

func (d *Dir) file(name string) string {
	if d.IsInMemory() {
		return ""
	}
	return filepath.Join(d.path, name)
}

// StatePath returns the directory of the state store.
func (d *Dir) StatePath() string { return d.file(stateDir) }

// LogPath returns the directory of the Raft log store.
func (d *Dir) LogPath() string { return d.file(logDir) }

// StablePath returns the path of the file that stores Raft terms and votes.
func (d *Dir) StablePath() string { return d.file(stableFile) }

// MapPath returns the path of the file that caches the cluster map.
func (d *Dir) MapPath() string { return d.file(mapFile) }

// HotSetPath returns the path of the file that lists a gateway's most frequently read cache keys.
func (d *Dir) HotSetPath() string { return d.file("hot-set") }

// RecoveryMarkerPath returns the path of a file that exists until a Raft log recovery completes. An
// interrupted recovery can leave a truncated log that looks intact, so the directory must not be
// used or reported as healthy while this file exists.
func (d *Dir) RecoveryMarkerPath() string { return d.file("RECOVERING") }

// Close unlocks the directory. The caller must close the stores in it first.
func (d *Dir) Close() error {
	if d.IsInMemory() {
		return nil
	}
	return d.lock.Release()
}
