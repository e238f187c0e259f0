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
// reported as the timeout that caused it.
var rules = []rule{
	{graph.ErrInvalid, "INVALID_FIELD", codes.InvalidArgument, never, short},
	{graph.ErrInversePending, "INVERSE_PENDING", codes.Aborted, never, short},
	{graph.ErrCallExpired, "OUTCOME_UNKNOWN/call_expired", codes.Unknown, never, hidden},
	{ErrPartlyAccepted, "OUTCOME_UNKNOWN/partial", codes.Unknown, never, short},
	{kv.ErrOutcomeUnknown, "OUTCOME_UNKNOWN", codes.Unknown, never, hidden},

	{graph.ErrNoEdge, "EDGE_NOT_FOUND", codes.NotFound, never, short},
	{graph.ErrOverflow, "OVERFLOW", codes.OutOfRange, never, short},
	{graph.ErrDerived, "DERIVED_METRIC", codes.FailedPrecondition, never, short},
	{graph.ErrRequestIDReused, "REQUEST_ID_REUSED", codes.FailedPrecondition, never, short},
	{graph.ErrIDTooOld, "REQUEST_ID_TOO_OLD", codes.FailedPrecondition, never, short},
	{graph.ErrWrongCluster, "WRONG_CLUSTER", codes.FailedPrecondition, never, short},
	{graph.ErrUnconfirmed, "CONFIRMATION_REQUIRED", codes.FailedPrecondition, never, short},
	{graph.ErrSchema, "INVALID_SCHEMA", codes.InvalidArgument, never, short},
	// Avoid ResourceExhausted for an exceeded quota, because proxies would retry the request and
	// dashboards would count it as overload.
	{graph.ErrQuotaExceeded, "QUOTA_EXCEEDED", codes.FailedPrecondition, never, short},
	{graph.ErrDegreeLimit, "DEGREE_LIMIT_EXCEEDED", codes.FailedPrecondition, never, short},
	{graph.ErrLabelLimit, "LABEL_LIMIT_EXCEEDED", codes.FailedPrecondition, never, short},
	{graph.ErrConditionFailed, "CONDITION_FAILED", codes.FailedPrecondition, never, short},
	{graph.ErrWriteTooOld, "WRITE_TOO_OLD", codes.FailedPrecondition, never, short},
	{graph.ErrDiskFull, "DISK_FULL", codes.ResourceExhausted, muchLater, short},
	{graph.ErrSplitRejected, "SPLIT_REJECTED", codes.FailedPrecondition, never, short},
	{graph.ErrDeleting, "VERTEX_DELETING", codes.FailedPrecondition, never, short},
	{graph.ErrHidden, "VERTEX_HIDDEN", codes.FailedPrecondition, never, short},
	{graph.ErrVertexBusy, "VERTEX_BUSY", codes.FailedPrecondition, never, short},
	{graph.ErrTooManyJobs, "TOO_MANY_JOBS", codes.ResourceExhausted, later, short},
	{graph.ErrSnapshotUnavailable, "BACKUP_UNAVAILABLE", codes.Unavailable, later, short},
	{graph.ErrRestore, "RESTORE_REJECTED", codes.FailedPrecondition, never, long},
	{graph.ErrLoadRejected, "BULK_LOAD_REJECTED", codes.FailedPrecondition, never, short},
	{graph.ErrLoading, "BULK_LOAD_IN_PROGRESS", codes.Unavailable, later, hidden},
	{graph.ErrRankingNotReady, "RANKING_NOT_READY", codes.Unavailable, later, short},
	{graph.ErrSnapshotExpired, "BACKUP_SNAPSHOT_EXPIRED", codes.FailedPrecondition, never, hidden},
	{graph.ErrReplicaBehind, "REPLICA_BEHIND", codes.Unavailable, later, short},
	{graph.ErrTrimmed, "CHANGES_TRIMMED", codes.OutOfRange, never, short},
	{graph.ErrSchemaChanged, "SCHEMA_CHANGED", codes.Unavailable, soon, hidden},
	{graph.ErrNotFresh, "TOKEN_NOT_REACHED", codes.Unavailable, soon, short},
	{graph.ErrShardDown, "SHARD_DOWN", codes.Unavailable, later, hidden},
	{graph.ErrPrimaryUnreachable, "NO_LEADER/primary_unreachable", codes.Unavailable, soon, hidden},
	{graph.ErrUnreachable, "UNREACHABLE", codes.Unavailable, soon, hidden},
	{graph.ErrConnectionLost, "CONNECTION_LOST", codes.Unavailable, soon, hidden},
	{edgelist.ErrPropsTooLarge, "INVALID_FIELD/properties", codes.InvalidArgument, never, hidden},
	{edgelist.ErrFull, "LIST_FULL", codes.ResourceExhausted, never, hidden},

	{kv.ErrNotLeader, "NO_LEADER", codes.Unavailable, soon, hidden},
	{shard.ErrTooLarge, "COMMAND_TOO_LARGE", codes.InvalidArgument, never, hidden},
	{kv.ErrStopped, "STOPPING/shard", codes.Unavailable, later, hidden},
	{kv.ErrReplicaFailed, "SHARD_FAILED", codes.Unavailable, later, hidden},
	{shard.ErrLogLost, "LOG_LOST", codes.DataLoss, never, hidden},

	{capacity.ErrExhausted, "OVERLOADED/calls", codes.ResourceExhausted, soon, short},
	{admission.ErrOverloaded, "OVERLOADED/admission", codes.ResourceExhausted, later, hidden},
	{graph.ErrBacklogged, "OVERLOADED/backlog", codes.ResourceExhausted, later, short},
	{shard.ErrBusy, "OVERLOADED/shard_queue", codes.ResourceExhausted, later, hidden},

	{backend.ErrOperationRejected, "CLUSTER_OPERATION_REJECTED", codes.FailedPrecondition, never, long},
	{backend.ErrBootstrapping, "BOOTSTRAPPING", codes.Unavailable, later, short},
	{backend.ErrClusterExists, "CLUSTER_EXISTS", codes.FailedPrecondition, never, long},
	{backend.ErrNoCluster, "NOT_READY/no_cluster", codes.Unavailable, later, hidden},
	{backend.ErrPeerUnconfirmed, "NOT_READY/peer", codes.Unavailable, later, long},
	{backend.ErrCacheUnavailable, "CACHE_UNAVAILABLE", codes.Unavailable, later, short},
	{backend.ErrCacheDisabled, "CACHE_DISABLED", codes.FailedPrecondition, never, short},
	{backend.ErrSinkDisabled, "SINK_DISABLED", codes.FailedPrecondition, never, short},

	{auth.ErrMissingKey, "API_KEY_MISSING", codes.Unauthenticated, never, short},
	{auth.ErrNotLocal, "API_KEYS_NOT_CONFIGURED", codes.Unauthenticated, never, short},
	{auth.ErrInvalidKey, "API_KEY_INVALID", codes.Unauthenticated, never, hidden},
	{auth.ErrForbidden, "FORBIDDEN", codes.PermissionDenied, never, short},
	{auth.ErrRateLimited, "RATE_LIMITED", codes.ResourceExhausted, later, short},
	{ErrNotReady, "NOT_READY", codes.Unavailable, soon, hidden},
	{ErrStopping, "STOPPING", codes.Unavailable, later, hidden},
	{ErrSlowConsumer, "SLOW_CONSUMER", codes.DeadlineExceeded, never, short},
	{ErrSlowWatcher, "SLOW_WATCHER", codes.Aborted, never, hidden},
	{ErrTooManyScans, "TOO_MANY_SCANS", codes.ResourceExhausted, muchLater, hidden},

	{ErrNoRoute, "ROUTE_NOT_FOUND", codes.NotFound, never, short},
	{ErrMethod, "ROUTE_NOT_FOUND/method", codes.Unimplemented, never, short},
	{ErrHost, "HOST_NOT_ALLOWED", codes.PermissionDenied, never, short},
	{ErrOrigin, "ORIGIN_NOT_ALLOWED", codes.PermissionDenied, never, short},
	{ErrBody, "INVALID_BODY", codes.InvalidArgument, never, short},
	{ErrContentType, "INVALID_BODY/content_type", codes.InvalidArgument, never, short},
	{ErrBodyTooLarge, "BODY_TOO_LARGE", codes.ResourceExhausted, never, short},
	{ErrSlowBody, "BODY_TIMEOUT", codes.DeadlineExceeded, never, short},

	{kv.ErrCorruption, "CORRUPTION", codes.DataLoss, never, hidden},
	{edgelist.ErrCorrupt, "CORRUPTION/edge_list", codes.DataLoss, never, hidden},
	{kv.ErrClosed, "STOPPING/storage", codes.Unavailable, later, hidden},

	{context.DeadlineExceeded, "DEADLINE_EXCEEDED", codes.DeadlineExceeded, never, hidden},
	{context.Canceled, "CANCELED", codes.Canceled, never, hidden},

	// The last rule applies to all other errors.
	{errInternal, "INTERNAL", codes.Internal, never, hidden},
}
