package kv

import "errors"

// Errors of replicated operations. Test for them with errors.Is.
var (
	// ErrNotLeader means that this replica is not the leader, or is a new leader that is not ready
	// yet. Nothing was proposed, so the caller can retry on the leader.
	ErrNotLeader = errors.New("not the leader")
	// ErrStopped means that the shard is closed. Nothing was proposed, so the caller can retry on
	// another node.
	ErrStopped = errors.New("stopped")
	// ErrReplicaFailed means that the local replica has failed. It is wrapped together with the
	// cause. Nothing was proposed, so the caller can retry on another node.
	ErrReplicaFailed = errors.New("replica failed on this node")
	// ErrOutcomeUnknown means that a command was proposed and may still take effect. Causes include
	// lost leadership, a log failure, shutdown and context cancellation. Retry only commands that
	// are idempotent or are deduplicated.
	ErrOutcomeUnknown = errors.New("outcome unknown")
)
