package graph

import (
	"errors"
	"fmt"
	"time"

	"github.com/lianadb/liana/kv"
)

// Errors of the domain. They are wrapped; test them with errors.Is. The server
// turns them, and those of kv and kv/shard, into status codes in one table.
var (
	// ErrInversePending: the edge is durable, its inverse follows by itself. Occurs when
	// the deadline comes while a BOTH write waits for the other shard.
	ErrInversePending = errors.New("forward durable, inverse pending")
	// ErrBacklogged: the shard of the other end is behind; nothing was changed.
	ErrBacklogged = errors.New("the destination shard is behind, nothing was changed")
	// ErrOldTimeline: a token from before a restore.
	ErrOldTimeline = errors.New("token is from before a restore")
	// ErrNotFresh: the shard did not reach the token's position in time.
	ErrNotFresh = errors.New("the shard has not reached the token's position")
	// ErrNoEdge: an update or get of an edge that is not there.
	ErrNoEdge = errors.New("no such edge")
	// ErrOverflow: the sum does not fit 64 bits; nothing was changed.
	ErrOverflow = errors.New("counter would overflow, nothing was changed")
	// ErrDerived: a client write to a derived metric.
	ErrDerived = errors.New("metric is derived and cannot be written")
	// ErrDedupeFull: no room to remember another request id; nothing was changed.
	ErrDedupeFull = errors.New("too many request ids within the window, nothing was changed")
	// ErrRequestIDReused: the request id was used with other arguments.
	ErrRequestIDReused = errors.New("request_id was used with other arguments")
	// ErrDiskFull: too little space is left; nothing was changed.
	ErrDiskFull = errors.New("disk space is below the reserve, nothing was changed")
	// ErrTrimmed: the change log does not reach back to what was asked for.
	ErrTrimmed = errors.New("the change log does not reach back so far")
	// ErrDeleting: an edge to or from a vertex that is being deleted, or another
	// operation on it; nothing was changed.
	ErrDeleting = errors.New("the vertex is being deleted, nothing was changed")
	// ErrHidden: a new edge to or from a vertex that is hidden; nothing was changed.
	ErrHidden = errors.New("the vertex is hidden, nothing was changed")
	// ErrTooManyJobs: a shard has as many jobs at work as it may; nothing was changed.
	ErrTooManyJobs = errors.New("too many vertices are being deleted, hidden or restored")
	// ErrTooManyReads: a node answers as many reads of others as it may.
	ErrTooManyReads = errors.New("too many reads at the node that has the data")
	// ErrReplicaBehind: what was read of a whole shard is not its state: the replica has not
	// come so far, or was sent the state of another meanwhile. Read again.
	ErrReplicaBehind = errors.New("the replica is catching up; ask again")
	// ErrSplitRejected: the shard cannot be split there; nothing was changed.
	ErrSplitRejected = errors.New("cannot be split there, nothing was changed")
)

// TrimmedError says that the change log of a shard begins past what was asked for. It
// is an ErrTrimmed.
type TrimmedError struct {
	Shard             uint32
	Requested, Oldest uint64 // positions: changes past Oldest are there
}

func (e *TrimmedError) Error() string {
	return fmt.Sprintf("shard %d: changes past %d are gone, the log begins past %d", e.Shard, e.Requested, e.Oldest)
}

// Unwrap makes it an ErrTrimmed.
func (e *TrimmedError) Unwrap() error { return ErrTrimmed }

// InvalidError is a mistake in a request: which field, what is wrong and what
// is allowed. Nothing was changed.
type InvalidError struct {
	Field string // e.g. "edge.time", "mutations[17].src_id"
	Limit string // what is allowed, e.g. "1 to 18446744073709551614"
	Msg   string
}

func (e *InvalidError) Error() string {
	if e.Limit == "" {
		return fmt.Sprintf("%s: %s", e.Field, e.Msg)
	}
	return fmt.Sprintf("%s: %s (allowed: %s)", e.Field, e.Msg, e.Limit)
}

func Invalidf(field, limit, format string, args ...any) error {
	return &InvalidError{Field: field, Limit: limit, Msg: fmt.Sprintf(format, args...)}
}

// ErrIDTooOld: the request id tells its own time, which lies before the dedupe
// window; nothing was changed.
var ErrIDTooOld = errors.New("request_id is older than the window of 10 minutes, nothing was changed")

// IsWrongReplica reports whether an error of the replica here says that nothing was
// proposed and another node may lead the shard.
func IsWrongReplica(err error) bool {
	if errors.Is(err, kv.ErrOutcomeUnknown) {
		return false
	}
	return errors.Is(err, kv.ErrNotLeader) || errors.Is(err, kv.ErrStopped) || errors.Is(err, kv.ErrReplicaFailed)
}

// ErrUpgradeRequired: a node of the cluster runs a program that could not read the log entry
// that a call would make.
var ErrUpgradeRequired = errors.New("a node of the cluster runs an older program that does not know this yet, nothing was changed")

// ErrSnapshotExpired: the state that was kept for a backup is gone: nobody asked for it in time,
// or the node was started anew.
var ErrSnapshotExpired = errors.New("the state that was kept for this backup is gone: begin it anew")

// ErrSnapshotUnavailable: no state can be kept now.
var ErrSnapshotUnavailable = errors.New("the state of the cluster cannot be fixed at one point now")

// ErrRestore: a restore cannot be begun, or not go on. What the cluster has stays.
var ErrRestore = errors.New("the restore was refused, nothing was changed")

// Errors of another node, beside those that it passes on.
var (
	// ErrUnreachable: the call did not reach the node. Nothing was changed.
	ErrUnreachable = errors.New("node is unreachable, nothing was changed")
	// ErrConnectionLost: the connection was lost while the node was at work.
	ErrConnectionLost = errors.New("connection to the node was lost")
)

// MovedError says that a node does not lead a shard, and who does as far as it
// knows ("": it does not know). It is a shard.ErrNotLeader.
type MovedError struct {
	Shard  uint32
	Leader string // node id
	// Owners are those of the shard to all slots, where it does not own (any more) what it
	// was asked for. Their generations stand for the version of the map (RULES F1).
	Owners []ShardDescriptor
}

func (e *MovedError) Error() string {
	if len(e.Owners) > 0 {
		return fmt.Sprintf("shard %d does not own the slot", e.Shard)
	}
	if e.Leader == "" {
		return fmt.Sprintf("shard %d has no leader now", e.Shard)
	}
	return fmt.Sprintf("shard %d is led by node %s", e.Shard, e.Leader)
}

// Unwrap makes it a shard.ErrNotLeader.
func (e *MovedError) Unwrap() error { return kv.ErrNotLeader }

// LeaderTimeout is how long a request waits for a shard to have a reachable leader, however distant
// its deadline is. It covers an ordinary election, yet reports a lost quorum within 3 seconds.
const LeaderTimeout = 2500 * time.Millisecond

// CanRetryWrite reports whether a write that failed with err certainly changed nothing and may
// succeed on another node.
func CanRetryWrite(err error) bool {
	return err != nil && (IsWrongReplica(err) || errors.Is(err, ErrUnreachable))
}

// CanRetryRead reports whether a read that failed with err may succeed on another node.
func CanRetryRead(err error) bool {
	return err != nil && (CanRetryWrite(err) || errors.Is(err, ErrConnectionLost) ||
		errors.Is(err, ErrNotFresh) || errors.Is(err, ErrReplicaBehind))
}

// IsOutcomeUnknown reports whether nobody knows what became of a write.
func IsOutcomeUnknown(err error) bool {
	return errors.Is(err, kv.ErrOutcomeUnknown) || errors.Is(err, ErrConnectionLost)
}
