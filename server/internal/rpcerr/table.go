package rpcerr

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/admission"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/backend"
	"github.com/lianadb/liana/server/internal/capacity"
)

// Errors that originate in the server and not in a backend.
var (
	ErrNotReady     = errors.New("the server is starting")
	ErrStopping     = errors.New("the server is stopping")
	ErrSlowConsumer = errors.New("the client did not read the stream in time")
	ErrTooManyScans = errors.New("too many checks or exports are running")
	ErrSlowWatcher  = errors.New("the client did not read the watch stream in time")
	// ErrPartlyAccepted means that a call has started the jobs of only some of its vertices.
	ErrPartlyAccepted = fmt.Errorf("repeat the call, because it has reached only some of the vertices%.0w",
		kv.ErrOutcomeUnknown)

	errInternal = errors.New("internal error")
)

// Errors that reject an HTTP request before it becomes an RPC.
var (
	ErrNoRoute     = errors.New("unknown API path; see /docs for the list of routes")
	ErrMethod      = errors.New("method not allowed for this path; see /docs for the list of routes")
	ErrHost        = errors.New("the Host header does not match this server; add the name to the setting http.hosts")
	ErrOrigin      = errors.New("origin is not allowed; add it to http.cors_origins in the configuration")
	ErrBody        = errors.New("invalid request body")
	ErrContentType = errors.New(
		"request body must be uncompressed JSON with the header Content-Type: application/json")
	ErrBodyTooLarge = errors.New("request body exceeds the limit")
	ErrSlowBody     = errors.New("request body did not arrive")
)

// A rule describes the errors that match target with errors.Is.
type rule struct {
	target error
	// id has the form REASON or REASON/cause. It is unique, and it must not change, because nodes send it
	// to each other.
	id   string
	code codes.Code
	// retryAfter is the suggested retry delay. A retryable error guarantees that nothing was changed.
	retryAfter time.Duration
	// textLen is how many bytes of the error's text clients see.
	textLen int
}

// Values of rule.retryAfter.
const (
	never     = 0
	soon      = 50 * time.Millisecond
	later     = time.Second
	muchLater = 10 * time.Second
)

// Values of rule.textLen.
const (
	// hidden shows only the text of the rule's target, because errors from lower layers may contain file
	// paths and keys.
	hidden = 0
	// short keeps a response with 10,000 error messages below gRPC's default limit of 4 MiB.
	short = 256
	// long is for instructions to the operator. A response contains at most one such error.
	long = 1024
)

// rules is the error table. The first match decides what a client sees. Errors about the outcome of a
// write come first, because they also match their cause. For example, an unknown outcome must not be
// reported as the timeout that caused it. The last rule applies to all other errors.
//
// Every error that means "the service is down, and nothing was changed" has the code Unavailable or is retryable,
// so that it reaches one handler in each client. Only retryAfter decides whether a client retries it.
//
// An exceeded quota avoids ResourceExhausted, because proxies would retry the request and dashboards
// would count it as overload.
//
// `make references` generates docs/reference/errors.md from this table. The comment above a rule tells
// an application's developer what the error means and what to do.
var rules = []rule{
	// A field of the request is invalid. The metadata names the `field` and its `limit`.
	{graph.ErrInvalid, "INVALID_FIELD", codes.InvalidArgument, never, short},
	// The forward edge is durable, and the inverse edge will follow. No retry is needed. The metadata has
	// `changed`, `created` (for a toggle, `exists`), `previous_label` and `token`, and with a quota `remaining` and
	// `reset_at`.
	{graph.ErrInversePending, "INVERSE_PENDING", codes.Aborted, never, short},
	// The call is more than 5 minutes old, or its writer has begun a later call. This attempt changed nothing, but
	// an earlier one may have been applied. Retrying does not help.
	{graph.ErrCallExpired, "OUTCOME_UNKNOWN/call_expired", codes.Unknown, never, hidden},
	// The call has started the jobs of only some of its vertices. Repeat it.
	{ErrPartlyAccepted, "OUTCOME_UNKNOWN/partial", codes.Unknown, never, short},
	// The write may or may not have been applied. Retry it only if it has a request ID or a writer ID.
	{kv.ErrOutcomeUnknown, "OUTCOME_UNKNOWN", codes.Unknown, never, hidden},

	// The edge to get or update does not exist.
	{graph.ErrNoEdge, "EDGE_NOT_FOUND", codes.NotFound, never, short},
	// The result of an increment, a window or a derived counter does not fit in 64 bits.
	{graph.ErrOverflow, "OVERFLOW", codes.OutOfRange, never, short},
	// The counter is derived from edges, so it is read-only.
	{graph.ErrDerived, "DERIVED_METRIC", codes.FailedPrecondition, never, short},
	// The request ID or the writer's sequence number was already used with different arguments.
	{graph.ErrRequestIDReused, "REQUEST_ID_REUSED", codes.FailedPrecondition, never, short},
	// The request ID is a UUIDv7 that is more than 10 minutes old, or that is from before the cluster's clock was
	// set back.
	{graph.ErrIDTooOld, "REQUEST_ID_TOO_OLD", codes.FailedPrecondition, never, short},
	// A resume token is from another cluster or history, for example after a restore or a start from a disk snapshot,
	// or a consistency token is from nodes that were recovered separately. Discard the token.
	{graph.ErrWrongCluster, "WRONG_CLUSTER", codes.FailedPrecondition, never, short},
	// The schema change may delete data. Set `confirm` to apply it.
	{graph.ErrUnconfirmed, "CONFIRMATION_REQUIRED", codes.FailedPrecondition, never, long},
	// The schema is invalid, or incompatible with the current one. If `field` is `if_version`, the schema has
	// changed since it was read.
	{graph.ErrSchema, "INVALID_SCHEMA", codes.InvalidArgument, never, short},
	// The quota is used up. The metadata has `quota`, `limit`, `remaining` and `reset_at`, which is in Unix
	// microseconds.
	{graph.ErrQuotaExceeded, "QUOTA_EXCEEDED", codes.FailedPrecondition, never, short},
	// The source vertex has reached `max_out_degree`. The metadata has `edge_type` and `limit`.
	{graph.ErrDegreeLimit, "DEGREE_LIMIT_EXCEEDED", codes.FailedPrecondition, never, short},
	// The edge has no room for another label.
	{graph.ErrLabelLimit, "LABEL_LIMIT_EXCEEDED", codes.FailedPrecondition, never, short},
	// A condition of the write does not hold, and the message has its index. An increment also gets this error if
	// the counter already has its receipt.
	{graph.ErrConditionFailed, "CONDITION_FAILED", codes.FailedPrecondition, never, short},
	// The write is older than the `conflicts.by_time` period of its edge type.
	{graph.ErrWriteTooOld, "WRITE_TOO_OLD", codes.FailedPrecondition, never, short},
	// Free disk space is below `disk.reserve_bytes`. Reads still work. See docs/troubleshooting.md#a-disk-is-full.
	{graph.ErrDiskFull, "DISK_FULL", codes.ResourceExhausted, muchLater, short},
	// The shard cannot be split at that slot.
	{graph.ErrSplitRejected, "SPLIT_REJECTED", codes.FailedPrecondition, never, short},
	// A vertex of the edge, or the vertex of the metric, is being deleted.
	{graph.ErrDeleting, "VERTEX_DELETING", codes.FailedPrecondition, never, short},
	// A vertex of the new edge is hidden.
	{graph.ErrHidden, "VERTEX_HIDDEN", codes.FailedPrecondition, never, short},
	// The vertex has a job that conflicts with the requested one, or that would delete the written edge. Wait
	// for it to finish.
	{graph.ErrVertexBusy, "VERTEX_BUSY", codes.FailedPrecondition, never, short},
	// The API key has used up its share of the shard's 25,000 vertex jobs. Each vertex of a list counts. A key must
	// leave an eighth as many free as it holds, so one key can run 22,223 jobs. The message names the key that has
	// the most.
	{graph.ErrTooManyJobs, "TOO_MANY_JOBS", codes.ResourceExhausted, later, short},
	// A shard cannot be backed up now, because it has no leader, is splitting or is computing a new derived
	// counter.
	{graph.ErrSnapshotUnavailable, "BACKUP_UNAVAILABLE", codes.Unavailable, later, short},
	// The restore cannot start or continue. The message gives the cause.
	{graph.ErrRestore, "RESTORE_REJECTED", codes.FailedPrecondition, never, long},
	// The bulk load cannot start or continue. The message gives the cause.
	{graph.ErrLoadRejected, "BULK_LOAD_REJECTED", codes.FailedPrecondition, never, short},
	// The request must wait until a bulk load has ended.
	{graph.ErrLoading, "BULK_LOAD_IN_PROGRESS", codes.Unavailable, later, hidden},
	// A shard is still computing the requested ranking, or its metric has no complete period yet.
	{graph.ErrRankingNotReady, "RANKING_NOT_READY", codes.Unavailable, later, short},
	// A shard is still counting its edges and metrics, or is computing a new derived counter.
	{graph.ErrTotalsNotReady, "TOTALS_NOT_READY", codes.Unavailable, later, short},
	// A derived counter is still being computed from existing data, after a schema change or a bulk load.
	{graph.ErrCounterNotReady, "COUNTER_NOT_READY", codes.Unavailable, later, short},
	// The snapshot timed out, or its node restarted. Start the backup again.
	{graph.ErrSnapshotExpired, "BACKUP_SNAPSHOT_EXPIRED", codes.FailedPrecondition, never, hidden},
	// A check, export or backup reached a replica that is catching up.
	{graph.ErrReplicaBehind, "REPLICA_BEHIND", codes.Unavailable, later, short},
	// The changes are no longer retained, or a bulk load or a promotion left a gap in the change log. The metadata has
	// `shard`, `oldest_position` and `recovered`, which is `true` if changes may have been lost, unless
	// `complete_after` caused the error. Rebuild your copy of the data. See docs/changes.md.
	{graph.ErrTrimmed, "CHANGES_TRIMMED", codes.OutOfRange, never, short},
	// A type was renamed or dropped while the request was running.
	{graph.ErrSchemaChanged, "SCHEMA_CHANGED", codes.Unavailable, soon, hidden},
	// The node has not caught up with the token or with a new schema, or the cluster was recovered without this
	// node.
	{graph.ErrNotFresh, "TOKEN_NOT_REACHED", codes.Unavailable, soon, short},
	// All voters of a shard have failed, for example because its only replica is corrupt. Nothing was changed. An
	// operator must act, and may have to restore a backup. See docs/recovery.md.
	{graph.ErrShardStopped, "SHARD_STOPPED", codes.Unavailable, never, long},
	// Most voters of a shard have not responded for 2.5 s, while other shards work. The node does not wait for that
	// shard. An edge write also needs the shard of its destination, unless it has `wait: FORWARD`.
	{graph.ErrShardDown, "SHARD_DOWN", codes.Unavailable, later, hidden},
	// A standby region cannot reach the primary region, and has no copy that is recent enough for the request.
	{graph.ErrPrimaryUnreachable, "NO_LEADER/primary_unreachable", codes.Unavailable, soon, hidden},
	// The shard's leader could not be reached within 2.5 s.
	{graph.ErrUnreachable, "UNREACHABLE", codes.Unavailable, soon, hidden},
	// A connection between nodes failed during a read.
	{graph.ErrConnectionLost, "CONNECTION_LOST", codes.Unavailable, soon, hidden},
	// The properties of the edge are too large.
	{edgelist.ErrPropsTooLarge, "INVALID_FIELD/properties", codes.InvalidArgument, never, hidden},
	// The edge list cannot grow, because its B-trees have used all page numbers.
	{edgelist.ErrFull, "LIST_FULL", codes.ResourceExhausted, never, hidden},

	// No leader of the shard was found within 2.5 s, because of an election, a restore or a lost quorum.
	{kv.ErrNotLeader, "NO_LEADER", codes.Unavailable, soon, hidden},
	// The request does not fit in a Raft log entry. Split it.
	{shard.ErrTooLarge, "COMMAND_TOO_LARGE", codes.InvalidArgument, never, hidden},
	// The node's replica of the shard is shutting down.
	{kv.ErrStopped, "STOPPING/shard", codes.Unavailable, later, hidden},
	// The node's replica of the shard has failed, but another may work. The node's log has the cause.
	{kv.ErrReplicaFailed, "SHARD_FAILED", codes.Unavailable, later, hidden},
	// Entries are missing from the Raft log. See docs/recovery.md.
	{shard.ErrLogLost, "LOG_LOST", codes.DataLoss, never, hidden},

	// The API key has used up its share of a node's connections, requests, request bytes or streams. The message
	// names the limit and its largest holders. See docs/reference/settings.md#limits.
	{capacity.ErrExhausted, "OVERLOADED/calls", codes.ResourceExhausted, soon, short},
	// The write would wait too long in the node's write queue. Each API key has its own queue, and the queues get
	// equal shares of the throughput. Send fewer concurrent writes. See
	// docs/troubleshooting.md#the-cluster-is-overloaded.
	{admission.ErrOverloaded, "OVERLOADED/admission", codes.ResourceExhausted, later, hidden},
	// Too many inverse edges are waiting for the destination shard. Send fewer concurrent writes.
	{graph.ErrBacklogged, "OVERLOADED/backlog", codes.ResourceExhausted, later, short},
	// The shard's write queue is congested. Send fewer concurrent writes.
	{shard.ErrBusy, "OVERLOADED/shard_queue", codes.ResourceExhausted, later, hidden},

	// The change to the cluster is not possible. The message gives the cause and the remedy.
	{backend.ErrOperationRejected, "CLUSTER_OPERATION_REJECTED", codes.FailedPrecondition, never, long},
	// A new cluster is waiting for its replicas or for its restore. Start the remaining nodes, or let
	// `liana restore` finish.
	{backend.ErrBootstrapping, "BOOTSTRAPPING", codes.Unavailable, later, short},
	// `liana cluster init` or `liana restore` has reached a node that belongs to a cluster, or whose peer does.
	// Nothing was changed.
	{backend.ErrClusterExists, "CLUSTER_EXISTS", codes.FailedPrecondition, never, long},
	// The node is empty and has found no cluster to join. Start its peers. If they are all empty, run
	// `liana restore`, or `liana cluster init` for a new cluster.
	{backend.ErrNoCluster, "NOT_READY/no_cluster", codes.Unavailable, later, hidden},
	// The node cannot create a cluster, because a peer has not confirmed that it is empty.
	{backend.ErrPeerUnconfirmed, "NOT_READY/peer", codes.Unavailable, later, long},
	// A cache command could not reach Redis. See docs/troubleshooting.md#redis-is-down.
	{backend.ErrCacheUnavailable, "CACHE_UNAVAILABLE", codes.Unavailable, later, short},
	// Redis is not configured, or the node is not a gateway.
	{backend.ErrCacheDisabled, "CACHE_DISABLED", codes.FailedPrecondition, never, short},
	// No node has a sink configured.
	{backend.ErrSinkDisabled, "SINK_DISABLED", codes.FailedPrecondition, never, short},

	// The request needs an API key.
	{auth.ErrMissingKey, "API_KEY_MISSING", codes.Unauthenticated, never, short},
	// The cluster accepts only local clients until it has an API key. See docs/security.md.
	{auth.ErrNotLocal, "API_KEYS_NOT_CONFIGURED", codes.Unauthenticated, never, short},
	// The API key is unknown or revoked.
	{auth.ErrInvalidKey, "API_KEY_INVALID", codes.Unauthenticated, never, hidden},
	// The role or the edge types of the API key do not allow the request.
	{auth.ErrForbidden, "FORBIDDEN", codes.PermissionDenied, never, short},
	// The API key has exceeded its rate limit on this node.
	{auth.ErrRateLimited, "RATE_LIMITED", codes.ResourceExhausted, later, short},
	// The node is starting.
	{ErrNotReady, "NOT_READY", codes.Unavailable, soon, hidden},
	// The node is shutting down.
	{ErrStopping, "STOPPING", codes.Unavailable, later, hidden},
	// The client stopped reading a check or an export for `limits.request_timeout`. Start it again.
	{ErrSlowConsumer, "SLOW_CONSUMER", codes.DeadlineExceeded, never, short},
	// The client stopped reading a watch for `limits.request_timeout`. Resume it.
	{ErrSlowWatcher, "SLOW_WATCHER", codes.Aborted, never, hidden},
	// Too many checks or exports are running.
	{ErrTooManyScans, "TOO_MANY_SCANS", codes.ResourceExhausted, muchLater, hidden},

	// The HTTP path does not exist.
	{ErrNoRoute, "ROUTE_NOT_FOUND", codes.NotFound, never, short},
	// The HTTP path does not support the method.
	{ErrMethod, "ROUTE_NOT_FOUND/method", codes.Unimplemented, never, short},
	// The Host header is not in `http.hosts`.
	{ErrHost, "HOST_NOT_ALLOWED", codes.PermissionDenied, never, short},
	// The web origin is not in `http.cors_origins`.
	{ErrOrigin, "ORIGIN_NOT_ALLOWED", codes.PermissionDenied, never, short},
	// The HTTP body is incomplete, or was sent with GET or DELETE.
	{ErrBody, "INVALID_BODY", codes.InvalidArgument, never, short},
	// The HTTP body is compressed, or its type is not `application/json`.
	{ErrContentType, "INVALID_BODY/content_type", codes.InvalidArgument, never, short},
	// The HTTP body exceeds `limits.max_message_bytes`.
	{ErrBodyTooLarge, "BODY_TOO_LARGE", codes.ResourceExhausted, never, short},
	// The HTTP body did not arrive within `limits.request_timeout`.
	{ErrSlowBody, "BODY_TIMEOUT", codes.DeadlineExceeded, never, short},

	// Stored data is corrupt. See docs/recovery.md.
	{kv.ErrCorruption, "CORRUPTION", codes.DataLoss, never, hidden},
	// A stored edge list is corrupt. See docs/troubleshooting.md#a-check-finds-a-difference.
	{edgelist.ErrCorrupt, "CORRUPTION/edge_list", codes.DataLoss, never, hidden},
	// The node's storage engine is shutting down.
	{kv.ErrClosed, "STOPPING/storage", codes.Unavailable, later, hidden},

	// The deadline passed, and nothing was changed. If you get this gRPC code without the reason, the outcome is
	// unknown.
	{context.DeadlineExceeded, "DEADLINE_EXCEEDED", codes.DeadlineExceeded, never, hidden},
	// The client canceled the request.
	{context.Canceled, "CANCELED", codes.Canceled, never, hidden},

	// An unexpected error occurred. Report it as a bug.
	{errInternal, "INTERNAL", codes.Internal, never, hidden},
}
