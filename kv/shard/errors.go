package shard

import (
	"errors"
	"fmt"
	"sync"
	"syscall"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/snapshot"
	"github.com/lianadb/liana/kv/shard/internal/stablestore"
)

// Errors returned for proposals. In both cases nothing was proposed.
var (
	// ErrBusy means that the proposal queue is full or congested. The caller may retry later.
	ErrBusy = errors.New("too many proposals waiting")
	// ErrTooLarge means that the command is empty or larger than MaxCommandBytes.
	ErrTooLarge = errors.New("command size out of bounds")
)

// Errors returned for membership changes. In both cases nothing was changed.
var (
	// ErrLagging means that the replica is unreachable or too far behind. The caller may retry
	// later.
	ErrLagging = errors.New("the replica has not caught up")
	// ErrNoQuorum means that the change would leave the group without a reachable majority.
	ErrNoQuorum = errors.New("too few reachable voters would remain")
)

// Errors returned by OpenNode, StartShard and DestroyReplica.
var (
	// ErrRunning means that the replica is running, or was closed but is still blocked in a store
	// call.
	ErrRunning = errors.New("the replica is still running")
	// ErrForeignStore means that the state store, the Raft log store and Raft's stable store do not
	// all belong to the same node.
	ErrForeignStore = errors.New("store does not belong to this node")
	// ErrLogLost means that entries are missing from the log. The replica must not vote again.
	ErrLogLost = errors.New("the Raft log has lost entries")
	// ErrStableCorrupt means that the file that stores Raft terms and votes is unreadable. Such
	// errors also match kv.ErrCorruption.
	ErrStableCorrupt = stablestore.ErrCorrupt
	// ErrNoReplica means that Config.Join is set but this node has no such replica. A replica that
	// lost its data must rejoin under a new ID.
	ErrNoReplica = errors.New("this node has no replica of the shard")
)

// IsCorrupt reports whether err means that a replica's data is corrupt or lost, so that the replica
// must be rebuilt from the leader. It returns false for rows that are unreadable because a newer
// version of Liana wrote them, since a rebuild would copy the same rows again.
func IsCorrupt(err error) bool {
	if errors.Is(err, ErrLogLost) {
		return true
	}
	return errors.Is(err, kv.ErrCorruption) && !errors.Is(err, snapshot.ErrUnknownRow)
}

// IsTransient reports whether err is a failed system call that has not revealed any damage, such as an I/O error,
// a full disk or a lack of file descriptors. A replica that has failed with such an error may work after a restart.
func IsTransient(err error) bool { return errors.As(err, new(syscall.Errno)) && !IsCorrupt(err) }

// proposalError maps a Raft error to kv.ErrNotLeader if the entry was certainly not appended, and
// to kv.ErrOutcomeUnknown otherwise.
func proposalError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, kv.ErrReplicaFailed), errors.Is(err, kv.ErrOutcomeUnknown), errors.Is(err, kv.ErrNotLeader):
		return err
	case errors.Is(err, raft.ErrNotLeader),
		errors.Is(err, raft.ErrEnqueueTimeout),
		errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return fmt.Errorf("%w: %w", kv.ErrNotLeader, err)
	default:
		// After ErrLeadershipLost, ErrRaftShutdown, ErrAbortedByRestore or a store error, a later
		// leader may still commit the entry.
		return fmt.Errorf("%w: %w", kv.ErrOutcomeUnknown, err)
	}
}

// fault holds the first error that made a replica fail. A failed replica applies no entries and serves no requests.
// Unless the fault is fatal, it can still vote and store entries.
type fault struct {
	once sync.Once
	ch   chan struct{} // closed when the replica has failed
	err  error         // set before ch is closed

	fatalOnce sync.Once
	fatal     chan struct{} // closed after ch, when Raft must stop too
}

func newFault() *fault {
	return &fault{
		ch:    make(chan struct{}),
		fatal: make(chan struct{}),
	}
}

// set records a fatal fault.
func (f *fault) set(err error) {
	f.setNonFatal(err)
	f.fatalOnce.Do(func() { close(f.fatal) })
}

func (f *fault) setNonFatal(err error) {
	f.once.Do(func() {
		f.err = err
		close(f.ch)
	})
}

func (f *fault) get() error {
	select {
	case <-f.ch:
		return f.err
	default:
		return nil
	}
}

// getFatal is like get, but returns nil as long as Raft may keep running.
func (f *fault) getFatal() error {
	select {
	case <-f.fatal:
		return f.err
	default:
		return nil
	}
}
