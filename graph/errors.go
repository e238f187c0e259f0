package graph

import (
	"errors"
	"fmt"
	"time"

	"github.com/lianadb/liana/kv"
)

// Sentinel errors. They are usually wrapped, so test for them with errors.Is.
var (
	// ErrInvalid means that a request field is invalid. See InvalidError.
	ErrInvalid = errors.New("invalid field")
	// ErrInversePending means that an edge is durable on its source vertex's shard, but the write
	// stopped waiting for the destination's shard to store the inverse edge. Delivery continues in the
	// background, so the write does not need to be retried.
	ErrInversePending = errors.New("the edge is durable, but its inverse is still pending")
	// ErrBacklogged means that too many edge writes are waiting for delivery to the destination
	// vertex's shard.
	ErrBacklogged = errors.New("the destination shard is falling behind; nothing was changed")
	// ErrWrongCluster means that a token was issued by another cluster, or by the other side of two
	// separate recoveries.
	ErrWrongCluster = errors.New("the token is from another cluster")
	// ErrDiverged means that a shard lacks changes that a reader of its change log has seen. It matches
	// ErrWrongCluster, because the reader must treat the shard like that of another cluster.
	ErrDiverged = fmt.Errorf("the shard has lost changes%.0w", ErrWrongCluster)
	// ErrNotFresh means that a replica or node did not catch up in time. The request can be
	// retried.
	ErrNotFresh = errors.New("the replica has not yet applied the changes that the request depends on")
	// ErrNoEdge means that the edge to get or update does not exist.
	ErrNoEdge = errors.New("no such edge")
	// ErrOverflow means that the result of an increment does not fit in an int64.
	ErrOverflow = errors.New("counter would overflow; nothing was changed")
	// ErrDerived means that a client tried to write a counter that the server computes from edges.
	ErrDerived = errors.New("metric is derived from edge counts and cannot be written")
	// ErrRequestIDReused means that a request differs from an earlier one with the same ID.
	ErrRequestIDReused = errors.New("request_id or writer.sequence was already used with different arguments")
	// ErrCallExpired means that an attempt of a writer's call arrived too late to be applied, and that
	// the shard cannot tell whether an earlier attempt was. Retrying does not help.
	ErrCallExpired = fmt.Errorf("%w: the call is more than 5 minutes old, or its writer has begun a later call; "+
		"this attempt changed nothing, but an earlier one may have been applied", kv.ErrOutcomeUnknown)
	// ErrQuotaExceeded means that a write would exceed the quota that it is charged to. See LimitError.
	ErrQuotaExceeded = errors.New("the quota is used up; nothing was changed")
	// ErrDegreeLimit means that the source of a new edge has reached max_out_degree. See LimitError.
	ErrDegreeLimit = errors.New("the source vertex has too many edges; nothing was changed")
	// ErrConditionFailed means that a Condition of a write does not hold.
	ErrConditionFailed = errors.New("a condition of the write does not hold; nothing was changed")
	// ErrLabelLimit means that an edge has no room for another label.
	ErrLabelLimit = fmt.Errorf("an edge can have at most %d labels, and %d bytes of labels and properties; "+
		"remove a label first; nothing was changed", MaxLabels, MaxProps)
	// ErrWriteTooOld means that a write is older than the ConflictWindow of its edge type.
	ErrWriteTooOld = errors.New("the write is too old, so a later delete may have been forgotten; " +
		"set allow_old to load history; nothing was changed")
	// ErrDiskFull means that free disk space is below the configured reserve.
	ErrDiskFull = errors.New("free disk space is below the reserve; nothing was changed")
	// ErrTrimmed means that the requested changes were deleted from the change log by its retention
	// limits, or that a bulk load left a gap in the log. See TrimmedError.
	ErrTrimmed = errors.New("the requested changes are no longer in the change log")
	// ErrDeleting means that a write involves a vertex whose deletion is in progress.
	ErrDeleting = errors.New("the vertex is being deleted; nothing was changed")
	// ErrHidden means that the source or destination vertex of a new edge is hidden. A type that resolves conflicts
	// by time stores such an edge as hidden instead.
	ErrHidden = errors.New("the vertex is hidden; nothing was changed")
	// ErrVertexBusy means that the job of a vertex conflicts with another job, or would delete a written edge.
	ErrVertexBusy = errors.New("the vertex has another job; wait for it to finish and try again")
	// ErrTooManyJobs means that a shard has no room for another vertex job of the caller.
	ErrTooManyJobs = errors.New("too many vertices are being deleted, hidden, unhidden or cleared")
	// ErrReplicaBehind means that a replica lags, or that it installed a snapshot during the read.
	ErrReplicaBehind = errors.New("the replica is catching up; try again")
	// ErrSplitRejected means that a shard cannot be split as requested.
	ErrSplitRejected = errors.New("the split was rejected; nothing was changed")
	// ErrIDTooOld means that the timestamp inside a request ID is so old that the server can no
	// longer detect whether the request is a duplicate.
	ErrIDTooOld = errors.New("request_id is older than the 10-minute deduplication window; nothing was changed")
	// ErrSnapshotExpired means that a backup snapshot was released after a timeout or a restart.
	ErrSnapshotExpired = errors.New("the snapshot for this backup or export has expired; start again")
	// ErrSnapshotUnavailable means that no backup snapshot can be taken at the moment.
	ErrSnapshotUnavailable = errors.New("cannot take a consistent snapshot of the cluster right now")
	// ErrRestore means that a restore cannot start or continue.
	ErrRestore = errors.New("the restore was rejected")
	// ErrLoadRejected means that a bulk load cannot start or continue.
	ErrLoadRejected = errors.New("the bulk load was rejected")
	// ErrLoading means that a request must wait until a bulk load has ended. It changed nothing.
	ErrLoading = errors.New("a bulk load is in progress; wait for `liana import` to finish or run `liana import abort`")
)

// These errors report connection failures between nodes.
var (
	// ErrUnreachable means that a request was never sent.
	ErrUnreachable = errors.New("node is unreachable; nothing was changed")
	// ErrConnectionLost means that a request was sent but no response arrived.
	ErrConnectionLost = errors.New("connection to the node was lost")
	// ErrShardDown means that a request needs a shard that has lost its quorum, so no election will end the wait.
	ErrShardDown = fmt.Errorf("a shard is down, because most of its voters do not respond; nothing was changed%.0w",
		kv.ErrNotLeader)
	// ErrShardStopped means that all voters of a shard have failed, so it serves nothing until an operator acts.
	ErrShardStopped = fmt.Errorf("a shard has stopped, and retrying does not help%.0w", kv.ErrNotLeader)
	// ErrPrimaryUnreachable means that a node in a standby region cannot serve a read without the primary region.
	ErrPrimaryUnreachable = fmt.Errorf("the primary region is unreachable, and no copy in this region is known "+
		"to be recent enough; accept older data with consistency.max_staleness_ms, "+
		"or promote this region if the primary is lost%.0w", kv.ErrNotLeader)
)

// DivergedError reports that a reader's position belongs to another history than that of the shard.
type DivergedError struct {
	Shard    uint32
	Position Position
}

func (e *DivergedError) Error() string {
	return fmt.Sprintf("shard %d has lost changes that were read up to position %d, probably through a disk snapshot",
		e.Shard, e.Position)
}

// Unwrap returns ErrDiverged.
func (e *DivergedError) Unwrap() error { return ErrDiverged }

// TrimmedError reports that a read starts before the oldest change that a shard retains.
type TrimmedError struct {
	Shard             uint32
	Requested, Oldest Position // positions; changes after Oldest are available
	// Recovered is set if the shard was recovered after the position Requested, so it may have lost earlier changes.
	Recovered bool
}

func (e *TrimmedError) Error() string {
	if e.Recovered {
		return fmt.Sprintf("shard %d: cannot resume after position %d, because a promotion or `lianad recover log` "+
			"may have lost changes; discard the data that was built from them, and start again from a snapshot",
			e.Shard, e.Requested)
	}
	return fmt.Sprintf("shard %d: cannot resume after position %d: the change log starts after position %d, because "+
		"a bulk load added edges without logging them or because older changes expired; start again from a snapshot",
		e.Shard, e.Requested, e.Oldest)
}

// Unwrap returns ErrTrimmed.
func (e *TrimmedError) Unwrap() error { return ErrTrimmed }

// InvalidError reports an invalid request field. The request had no effect.
type InvalidError struct {
	Field string // e.g. "edge.time", "mutations[17].src_id"
	Limit string // the allowed values, e.g. "1 to 10000"
	Msg   string
	// Cause, if not empty, identifies the mistake, so that a client can suggest a remedy in its own terms. Only
	// the node that decodes a request may set it, because it is not sent to other nodes.
	Cause string
}

// WrongDirection is the InvalidError.Cause of a request for edges in a direction in which they cannot exist.
const WrongDirection = "wrong_direction"

func (e *InvalidError) Error() string {
	if e.Limit == "" {
		return fmt.Sprintf("%s: %s", e.Field, e.Msg)
	}
	return fmt.Sprintf("%s: %s (allowed: %s)", e.Field, e.Msg, e.Limit)
}

// Unwrap returns ErrInvalid.
func (e *InvalidError) Unwrap() error { return ErrInvalid }

// WithField returns a copy of e that names another field.
func (e *InvalidError) WithField(field string) *InvalidError {
	renamed := *e
	renamed.Field = field
	return &renamed
}

// PrefixField prepends path and a dot to the field of an *InvalidError. It returns any other error unchanged.
func PrefixField(path string, err error) error {
	invalid, ok := errors.AsType[*InvalidError](err)
	if !ok {
		return err
	}
	return invalid.WithField(path + "." + invalid.Field)
}

// Invalidf returns an *InvalidError with a formatted message.
func Invalidf(field, limit, format string, args ...any) error {
	return &InvalidError{Field: field, Limit: limit, Msg: fmt.Sprintf(format, args...)}
}

// MovedError reports that a request went to the wrong node or shard.
type MovedError struct {
	Shard  uint32
	Leader string // ID of the leader's node, or "" if it is unknown
	// Owners is set if the shard does not own the requested slot. It is the shard's copy of the slot
	// ownership table, in which the caller can find the new owner.
	Owners []ShardDescriptor
}

func (e *MovedError) Error() string {
	if len(e.Owners) > 0 {
		return fmt.Sprintf("shard %d does not own the slot of the requested key", e.Shard)
	}
	if e.Leader == "" {
		return fmt.Sprintf("shard %d currently has no leader", e.Shard)
	}
	return fmt.Sprintf("shard %d is led by node %s", e.Shard, e.Leader)
}

// Unwrap returns kv.ErrNotLeader.
func (e *MovedError) Unwrap() error { return kv.ErrNotLeader }

// LeaderTimeout is the longest that a request waits for a shard to have a reachable leader, even if
// the request's deadline is later. It is long enough for an ordinary election and short enough to
// report a lost quorum within 3 seconds.
const LeaderTimeout = 2500 * time.Millisecond

// IsWrongReplica reports whether err means that the request was never proposed to Raft and that
// another node may be the shard's leader.
func IsWrongReplica(err error) bool {
	if errors.Is(err, kv.ErrOutcomeUnknown) {
		return false
	}
	return errors.Is(err, kv.ErrNotLeader) || errors.Is(err, kv.ErrStopped) || errors.Is(err, kv.ErrReplicaFailed)
}

// CanRetryWrite reports whether a write that failed with err certainly changed nothing and may
// succeed on another node.
func CanRetryWrite(err error) bool {
	if err == nil {
		return false
	}
	if IsWrongReplica(err) {
		return true
	}
	return errors.Is(err, ErrUnreachable) && !errors.Is(err, kv.ErrOutcomeUnknown)
}

// CanRetryRead reports whether a read that failed with err may succeed on another node.
func CanRetryRead(err error) bool {
	if err == nil {
		return false
	}
	return CanRetryWrite(err) || errors.Is(err, ErrConnectionLost) ||
		errors.Is(err, ErrNotFresh) || errors.Is(err, ErrReplicaBehind)
}

// IsOutcomeUnknown reports whether a write that failed with err may still have been applied.
func IsOutcomeUnknown(err error) bool {
	return errors.Is(err, kv.ErrOutcomeUnknown) || errors.Is(err, ErrConnectionLost)
}
