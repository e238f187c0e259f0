package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// Errors of Open. They are wrapped; test them with errors.Is. A directory that
// another process has open is kv.ErrLocked, a damaged LIANA kv.ErrCorruption.
var (
	// ErrFormat: the directory was made by a version with another layout.
	ErrFormat = errors.New("data directory has another format")
	// ErrNotDataDir: the directory holds files and none of them is LIANA.
	ErrNotDataDir = errors.New("not a data directory of Liana")
	// ErrJoinRejected is for Options.Join: the cluster does not take this node.
	ErrJoinRejected = errors.New("refused")
	// ErrNotExist: a read-only open of a directory that does not exist or is empty.
	ErrNotExist = errors.New("there is no data directory")
	// ErrShardCount: the directory was created with another number of shards.
	ErrShardCount = errors.New("the number of shards is fixed when a data directory is created")
)

// Names within the directory.
const (
	identityFile      = "LIANA"
	tempIdentityFile  = "LIANA.new"
	pendingNodeIDFile = "LIANA.node"
	lockFile          = "LOCK"
	stateDir          = "state"
	logDir            = "log"
	stableFile        = "raft.db"
	mapFile           = "MAP"
)

// Options say how to open a directory.
type Options struct {
	// Shards is the number of shards wanted, 1 to MaxShards; 0: Founding in a new
	// directory and in an existing one what it has.
	Shards int
	// DefaultShards is the number of shards of a new directory where none is wanted. Default: 1.
	DefaultShards int
	// Join makes the node of a new directory one of a cluster, and returns the identity that it has
	// there. It is called when the directory is known to take what is written to it, and with the same
	// node after an attempt that failed, so that none leaves another node behind in the cluster; with
	// another one after ErrJoinRejected. nil: a new directory founds a cluster of its own.
	Join func(nodeID string) (Identity, error)
	// ReadOnly opens an existing directory and changes nothing in it. Several
	// processes may have it open so, and none for writing meanwhile.
	ReadOnly bool
}

// Dir is an open data directory.
type Dir struct {
	path string
	id   Identity
	lock *Lock
}

// Open opens the data directory at path, or creates it where path does not
// exist or is empty. It fails where the directory is in use, foreign, damaged,
// of another format or of another number of shards, and changes nothing then.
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

func open(path string, opts Options) (*Dir, error) {
	if err := opts.validate(); err != nil {
		return nil, err
	}
	found, err := look(path)
	if err != nil {
		return nil, err
	}
	if opts.ReadOnly && found != ours {
		return nil, ErrNotExist
	}
	if found == missing {
		if err := makeDir(path); err != nil {
			return nil, err
		}
	}
	l, err := Acquire(filepath.Join(path, lockFile), opts.ReadOnly)
	if err != nil {
		return nil, err
	}
	// What was found before the lock was held may have changed since.
	id, err := loadOrCreateIdentity(path, opts)
	if err != nil {
		return nil, errors.Join(err, l.Release())
	}
	return &Dir{path: path, id: id, lock: l}, nil
}

// Peek returns the identity of the data at path, and whether there is any yet. It
// locks and changes nothing.
func Peek(path string) (Identity, bool, error) {
	found, err := look(path)
	if err != nil || found != ours {
		return Identity{}, false, wrapError(path, err)
	}
	b, err := os.ReadFile(filepath.Join(path, identityFile))
	if err != nil {
		return Identity{}, false, wrapError(path, err)
	}
	id, err := decodeIdentity(b)
	return id, err == nil, wrapError(path, err)
}

func (o Options) validate() error {
	if o.Shards < 0 || o.Shards > MaxShards {
		return fmt.Errorf("shards is %d; 1 to %d are possible", o.Shards, MaxShards)
	}
	return nil
}

// loadOrCreateIdentity reads the identity or, in a new directory, writes one.
func loadOrCreateIdentity(path string, opts Options) (Identity, error) {
	found, err := look(path)
	if err != nil {
		return Identity{}, err
	}
	if found != ours {
		if opts.ReadOnly {
			return Identity{}, ErrNotExist
		}
		return create(path, opts)
	}
	b, err := os.ReadFile(filepath.Join(path, identityFile))
	if err != nil {
		return Identity{}, err
	}
	id, err := decodeIdentity(b)
	if err != nil {
		return Identity{}, err
	}
	if opts.Shards != 0 && opts.Shards != id.Shards {
		return Identity{}, fmt.Errorf("%w: it has %d, asked for were %d", ErrShardCount, id.Shards, opts.Shards)
	}
	return id, nil
}

// finding is what lies at a path.
type finding int

const (
	missing finding = iota // nothing
	empty                  // a directory without data
	ours                   // a directory with a LIANA
)

// look fails for what is no directory of ours and must not become one.
func look(path string) (finding, error) {
	entries, err := os.ReadDir(path)
	if errors.Is(err, fs.ErrNotExist) {
		return missing, nil
	}
	if err != nil {
		return missing, err
	}
	other := ""
	for _, e := range entries {
		switch e.Name() {
		case identityFile:
			return ours, nil
		case tempIdentityFile, pendingNodeIDFile, lockFile, "lost+found":
			// Left by a creation that was cut short, or by the file system.
		default:
			other = e.Name()
		}
	}
	if other != "" {
		return missing, fmt.Errorf("%w: it holds %q and no %s", ErrNotDataDir, other, identityFile)
	}
	return empty, nil
}

// create writes a new identity: complete and durable under its name, or not at
// all.
func create(path string, opts Options) (Identity, error) {
	id := newIdentity(cmp.Or(opts.Shards, opts.DefaultShards, 1), time.Now())
	if opts.Join != nil {
		var err error
		if id, err = join(path, opts.Join); err != nil {
			return Identity{}, err
		}
	}
	b, err := id.encode()
	if err != nil {
		return Identity{}, err
	}
	temp := filepath.Join(path, tempIdentityFile)
	if err := writeSynced(temp, b); err != nil {
		return Identity{}, err
	}
	if err := os.Rename(temp, filepath.Join(path, identityFile)); err != nil {
		return Identity{}, err
	}
	if opts.Join != nil {
		_ = os.Remove(filepath.Join(path, pendingNodeIDFile)) // nobody looks at it any more
	}
	return id, syncDir(path)
}

// join returns the identity of a new directory that joins a cluster.
func join(path string, joinCluster func(nodeID string) (Identity, error)) (Identity, error) {
	file := filepath.Join(path, pendingNodeIDFile)
	b, err := os.ReadFile(file)
	nodeID := string(b)
	if err != nil || !uuidPattern.MatchString(nodeID) { // none was kept, or not all of it
		nodeID = newUUID()
		if err := errors.Join(writeSynced(file, []byte(nodeID)), syncDir(path)); err != nil {
			return Identity{}, err
		}
	}
	id, err := joinCluster(nodeID)
	if errors.Is(err, ErrJoinRejected) { // the next attempt is that of another node: this one may have been removed
		return id, errors.Join(err, os.Remove(file))
	}
	id.NodeID, id.Joined, id.Created = nodeID, true, time.Now().UTC().Truncate(time.Second)
	return id, err
}

func writeSynced(path string, b []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	return errors.Join(err, f.Sync(), f.Close())
}

// makeDir makes path and its parents, and the entry of each new one durable.
func makeDir(path string) error {
	parent := filepath.Dir(path)
	if _, err := os.Stat(parent); errors.Is(err, fs.ErrNotExist) {
		if err := makeDir(parent); err != nil {
			return err
		}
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

// Identity returns whose data this is. Its TokenKey is shared, not to be changed.
func (d *Dir) Identity() Identity { return d.id }

// Path returns the directory, as an absolute path.
func (d *Dir) Path() string { return d.path }

// StatePath returns the directory of the state engine.
func (d *Dir) StatePath() string { return filepath.Join(d.path, stateDir) }

// LogPath returns the directory of the log engine.
func (d *Dir) LogPath() string { return filepath.Join(d.path, logDir) }

// StablePath returns the file of the Raft groups' terms and votes.
func (d *Dir) StablePath() string { return filepath.Join(d.path, stableFile) }

// MapPath returns the file of the last map of the cluster.
func (d *Dir) MapPath() string { return filepath.Join(d.path, mapFile) }

// Close gives the directory free. Close the engines in it first.
func (d *Dir) Close() error { return d.lock.Release() }
