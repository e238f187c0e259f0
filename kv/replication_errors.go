package kv

import "errors"

// Errors of replicated operations. Test for them with errors.Is.
var (
	// ErrNotLeader: this replica does not lead, or its term is not open yet.
	// Nothing was proposed; retry at the leader.
	ErrNotLeader = errors.New("not the leader")
	// ErrStopped: the shard is closed. Nothing was proposed; retry elsewhere.
	ErrStopped = errors.New("stopped")
	// ErrReplicaFailed: the shard has failed on this node (its own error is wrapped
	// too). Nothing was proposed; retry elsewhere.
	ErrReplicaFailed = errors.New("failed on this node")
	// ErrOutcomeUnknown: the command went into a log entry and then its fate
	// was lost: leadership lost, a failing log, a closing shard, or the
	// context's end (wrapped). It may take effect later. Retry only what is
	// idempotent or carries a request id.
	ErrOutcomeUnknown = errors.New("outcome unknown")
)
