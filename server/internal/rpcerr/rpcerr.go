// Package rpcerr converts Go errors to the errors that clients see. One table serves gRPC statuses,
// the per-item errors of batches, and Redis error replies.
//
// A status carries a google.rpc.ErrorInfo with a stable reason and the metadata key "retryable".
// Validation errors add the keys "field" and "limit".
package rpcerr

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/admission"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/backend"
	"github.com/lianadb/liana/server/internal/resp"
)

// errorDomain is the domain of every google.rpc.ErrorInfo.
const errorDomain = "liana.dev"

// Errors that originate in the server and not in a backend.
var (
	ErrNotReady     = errors.New("the server is starting")
	ErrStopping     = errors.New("the server is stopping")
	ErrTooManyCalls = errors.New("too many calls in flight")
	ErrSlowConsumer = errors.New("the client did not read the stream in time")
	ErrTooManyScans = errors.New("too many checks or exports are running")
	ErrSlowWatcher  = errors.New("the client did not read the watch stream in time")
)

// reasonInvalid is the ErrorInfo reason for a graph.InvalidError.
const reasonInvalid = "INVALID_FIELD"

// reasonInternal is the ErrorInfo reason for an error that matches no entry in rules.
const reasonInternal = "INTERNAL"

// rule describes how to present an error to clients. It applies if errors.Is(err, target).
type rule struct {
	target error
	Code   codes.Code
	Reason string
	// retryAfter is the suggested retry delay, or 0 if the error is not retryable.
	retryAfter time.Duration
	// fullText sends clients the whole error message. By default they see only the message of the
	// sentinel error in target, because errors from lower layers may contain file paths and keys.
	fullText bool
	// text, if set, is the message that clients see instead of target.Error().
	text string
	// longText raises the length limit to maxLongMessageLen.
	longText bool
	// respPrefix overrides the default Redis error prefix, which is TRYAGAIN or ERR.
	respPrefix string
}

// rules maps Go errors to client errors; the first match wins. Errors about the outcome of a write
// come first, because they also match their cause. For example, an unknown outcome must not be
// reported as the timeout that caused it. docs/api.md documents every reason.
var rules = []rule{
	{target: graph.ErrInversePending, Code: codes.Aborted, Reason: "INVERSE_PENDING", fullText: true},
	{target: kv.ErrOutcomeUnknown, Code: codes.Unknown, Reason: "OUTCOME_UNKNOWN", respPrefix: resp.UnknownOutcome},

	{target: graph.ErrNoEdge, Code: codes.NotFound, Reason: "EDGE_NOT_FOUND", fullText: true},
	{target: graph.ErrOverflow, Code: codes.OutOfRange, Reason: "OVERFLOW", fullText: true},
	{target: graph.ErrDerived, Code: codes.FailedPrecondition, Reason: "DERIVED_METRIC", fullText: true},
	{target: graph.ErrRequestIDReused, Code: codes.FailedPrecondition, Reason: "REQUEST_ID_REUSED", fullText: true},
	{target: graph.ErrIDTooOld, Code: codes.FailedPrecondition, Reason: "REQUEST_ID_TOO_OLD", fullText: true},
	{target: graph.ErrOldTimeline, Code: codes.FailedPrecondition, Reason: "OLD_TIMELINE", fullText: true},
	{target: graph.ErrUnconfirmed, Code: codes.FailedPrecondition, Reason: "CONFIRMATION_REQUIRED", fullText: true},
	{target: graph.ErrSchema, Code: codes.InvalidArgument, Reason: "INVALID_SCHEMA", fullText: true},
	// Avoid ResourceExhausted for an exceeded quota, because proxies would retry the request and
	// dashboards would count it as overload.
	{target: graph.ErrQuotaExceeded, Code: codes.FailedPrecondition, Reason: "QUOTA_EXCEEDED", fullText: true},
	{target: graph.ErrDegreeLimit, Code: codes.FailedPrecondition, Reason: "DEGREE_LIMIT_EXCEEDED", fullText: true},
	{target: graph.ErrDiskFull, Code: codes.ResourceExhausted, Reason: "DISK_FULL", retryAfter: 10 * time.Second,
		fullText: true, respPrefix: "MISCONF"},
	{target: graph.ErrSplitRejected, Code: codes.FailedPrecondition, Reason: "SPLIT_REJECTED", fullText: true},
	{target: graph.ErrDeleting, Code: codes.FailedPrecondition, Reason: "VERTEX_DELETING", fullText: true},
	{target: graph.ErrHidden, Code: codes.FailedPrecondition, Reason: "VERTEX_HIDDEN", fullText: true},
	{target: graph.ErrTooManyJobs, Code: codes.ResourceExhausted, Reason: "TOO_MANY_JOBS", retryAfter: later, fullText: true},
	{target: graph.ErrSnapshotUnavailable, Code: codes.Unavailable, Reason: "BACKUP_UNAVAILABLE", retryAfter: later,
		fullText: true},
	{target: graph.ErrRestore, Code: codes.FailedPrecondition, Reason: "RESTORE_REJECTED", fullText: true, longText: true},
	{target: graph.ErrLoadRejected, Code: codes.FailedPrecondition, Reason: "BULK_LOAD_REJECTED", fullText: true},
	{target: graph.ErrLoading, Code: codes.Unavailable, Reason: "BULK_LOAD_IN_PROGRESS", retryAfter: later},
	{target: graph.ErrSnapshotExpired, Code: codes.FailedPrecondition, Reason: "BACKUP_SNAPSHOT_EXPIRED"},
	{target: graph.ErrBacklogged, Code: codes.Unavailable, Reason: "BACKLOGGED", retryAfter: later, fullText: true},
	{target: graph.ErrReplicaBehind, Code: codes.Unavailable, Reason: "REPLICA_BEHIND", retryAfter: later, fullText: true},
	{target: graph.ErrTrimmed, Code: codes.OutOfRange, Reason: "CHANGES_TRIMMED", fullText: true},
	{target: graph.ErrSchemaChanged, Code: codes.Unavailable, Reason: "SCHEMA_CHANGED", retryAfter: soon},
	{target: graph.ErrNotFresh, Code: codes.Unavailable, Reason: "TOKEN_NOT_REACHED", retryAfter: soon, fullText: true},
	{target: graph.ErrUnreachable, Code: codes.Unavailable, Reason: "UNREACHABLE", retryAfter: soon},
	{target: graph.ErrConnectionLost, Code: codes.Unavailable, Reason: "CONNECTION_LOST", retryAfter: soon,
		respPrefix: resp.UnknownOutcome},
	{target: edgelist.ErrPropsTooLarge, Code: codes.InvalidArgument, Reason: reasonInvalid},
	{target: edgelist.ErrFull, Code: codes.ResourceExhausted, Reason: "LIST_FULL"},

	{target: kv.ErrNotLeader, Code: codes.Unavailable, Reason: "NO_LEADER", retryAfter: soon, text: noLeaderText},
	{target: shard.ErrBusy, Code: codes.ResourceExhausted, Reason: "BUSY", retryAfter: later},
	{target: admission.ErrOverloaded, Code: codes.ResourceExhausted, Reason: "OVERLOADED", retryAfter: later},
	{target: shard.ErrTooLarge, Code: codes.InvalidArgument, Reason: "COMMAND_TOO_LARGE"},
	{target: kv.ErrStopped, Code: codes.Unavailable, Reason: "STOPPING", retryAfter: later},
	{target: kv.ErrReplicaFailed, Code: codes.Unavailable, Reason: "SHARD_FAILED", retryAfter: later},
	{target: shard.ErrLogLost, Code: codes.DataLoss, Reason: "LOG_LOST"},

	{target: backend.ErrOperationRejected, Code: codes.FailedPrecondition, Reason: "CLUSTER_OPERATION_REJECTED", fullText: true,
		longText: true},
	{target: backend.ErrBootstrapping, Code: codes.Unavailable, Reason: "BOOTSTRAPPING", retryAfter: later, fullText: true},
	{target: backend.ErrCacheUnavailable, Code: codes.Unavailable, Reason: "CACHE_UNAVAILABLE", retryAfter: later, fullText: true},
	{target: backend.ErrCacheDisabled, Code: codes.FailedPrecondition, Reason: "CACHE_DISABLED", fullText: true},
	{target: backend.ErrSinkDisabled, Code: codes.FailedPrecondition, Reason: "SINK_DISABLED", fullText: true},

	{target: auth.ErrMissingKey, Code: codes.Unauthenticated, Reason: "API_KEY_MISSING", fullText: true, respPrefix: "NOAUTH"},
	{target: auth.ErrNotLocal, Code: codes.Unauthenticated, Reason: "API_KEYS_NOT_CONFIGURED", fullText: true,
		respPrefix: "NOAUTH"},
	{target: auth.ErrInvalidKey, Code: codes.Unauthenticated, Reason: "API_KEY_INVALID", respPrefix: "WRONGPASS"},
	{target: auth.ErrForbidden, Code: codes.PermissionDenied, Reason: "FORBIDDEN", fullText: true, respPrefix: "NOPERM"},
	{target: auth.ErrRateLimited, Code: codes.ResourceExhausted, Reason: "RATE_LIMITED", retryAfter: later, fullText: true},
	{target: ErrNotReady, Code: codes.Unavailable, Reason: "NOT_READY", retryAfter: soon, respPrefix: "LOADING"},
	{target: ErrStopping, Code: codes.Unavailable, Reason: "STOPPING", retryAfter: later},
	{target: ErrTooManyCalls, Code: codes.ResourceExhausted, Reason: "TOO_MANY_CALLS", retryAfter: soon, fullText: true},
	{target: graph.ErrTooManyReads, Code: codes.ResourceExhausted, Reason: "TOO_MANY_CALLS", retryAfter: soon, fullText: true},
	{target: ErrSlowConsumer, Code: codes.DeadlineExceeded, Reason: "SLOW_CONSUMER", fullText: true},
	{target: ErrSlowWatcher, Code: codes.Aborted, Reason: "SLOW_WATCHER"},
	{target: ErrTooManyScans, Code: codes.ResourceExhausted, Reason: "TOO_MANY_SCANS", retryAfter: 10 * time.Second},

	{target: kv.ErrCorruption, Code: codes.DataLoss, Reason: "CORRUPTION"},
	{target: edgelist.ErrCorrupt, Code: codes.DataLoss, Reason: "CORRUPTION"},
	{target: kv.ErrClosed, Code: codes.Unavailable, Reason: "STOPPING", retryAfter: later},

	{target: context.DeadlineExceeded, Code: codes.DeadlineExceeded, Reason: "DEADLINE_EXCEEDED", respPrefix: "TIMEOUT"},
	{target: context.Canceled, Code: codes.Canceled, Reason: "CANCELED", respPrefix: "TIMEOUT"},
}

// noLeaderText explains kv.ErrNotLeader. Nodes forward requests to the leader, so a client sees
// that error only if no leader could be found.
const noLeaderText = "no leader is available: a majority of the replicas is unreachable (no quorum), " +
	"or an election, startup or restore is in progress; no changes were made"

// Suggested retry delays.
const (
	soon  = 50 * time.Millisecond
	later = time.Second
)

// maxMessageLen keeps a response with 10,000 error messages below gRPC's default limit of 4 MiB.
const maxMessageLen = 256

// maxLongMessageLen is the length limit for errors that include instructions for the operator. It
// can be larger because a response contains at most one such error.
const maxLongMessageLen = 1024

// Error is the client-facing form of an error: a Code, a stable Reason and a Message.
type Error struct {
	rule
	Message string
	// Limit and ResetAt are set for a graph.LimitError.
	Limit, ResetAt int64
	metadata       map[string]string
}

// Classify returns the client-facing form of err. Unknown errors become INTERNAL.
func Classify(err error) Error {
	var e Error
	var invalidErr *graph.InvalidError
	switch {
	case errors.As(err, &invalidErr):
		e = Error{rule: rule{Code: codes.InvalidArgument, Reason: reasonInvalid}, Message: invalidErr.Error(),
			metadata: map[string]string{"field": invalidErr.Field, "limit": invalidErr.Limit}}
	default:
		e = matchRule(err)
	}
	if exceeded, ok := errors.AsType[*graph.LimitError](err); ok {
		e.Limit, e.ResetAt, e.metadata = exceeded.Limit, exceeded.ResetAt, limitMetadata(exceeded)
	}
	var extra *metadataError
	if errors.As(err, &extra) {
		if e.metadata == nil {
			e.metadata = map[string]string{}
		}
		maps.Copy(e.metadata, extra.meta)
	}
	limit := maxMessageLen
	if e.longText {
		limit = maxLongMessageLen
	}
	e.Message = Truncate(e.Message, limit)
	return e
}

func limitMetadata(e *graph.LimitError) map[string]string {
	limit := strconv.FormatInt(e.Limit, 10)
	if errors.Is(e, graph.ErrDegreeLimit) {
		return map[string]string{"edge_type": e.Name, "limit": limit}
	}
	return map[string]string{"quota": e.Name, "limit": limit, "reset_at": strconv.FormatInt(e.ResetAt, 10)}
}

func matchRule(err error) Error {
	for _, r := range rules {
		if !errors.Is(err, r.target) {
			continue
		}
		message := cmp.Or(r.text, r.target.Error())
		if r.fullText {
			message = err.Error()
		}
		return Error{rule: r, Message: message}
	}
	return Error{rule: rule{Code: codes.Internal, Reason: reasonInternal}, Message: "internal error"}
}

// Report is like Classify, but also logs err with attrs if it indicates a bug or data loss. The
// client's message then includes a reference ID with which an operator can find the log entry.
func Report(ctx context.Context, log *slog.Logger, err error, attrs ...any) Error {
	e := Classify(err)
	if e.Code != codes.Internal && e.Code != codes.DataLoss {
		return e
	}
	if p, ok := peer.FromContext(ctx); ok {
		attrs = append(attrs, "peer", p.Addr.String())
	}
	ref := fmt.Sprintf("%08x", rand.Uint32())
	log.Error("call failed", append(attrs, "reason", e.Reason, "error", err, "reference", ref)...)
	e.Message += " (reference " + ref + " in the server's log)"
	return e
}

// Retryable reports whether the same request may succeed later.
func (e Error) Retryable() bool { return e.retryAfter > 0 }

// RESP formats the error for the Redis protocol. Redis clients automatically retry errors that
// start with TRYAGAIN or LOADING, so those prefixes must imply that nothing was changed.
func (e Error) RESP() string {
	prefix := "ERR"
	if e.Retryable() {
		prefix = "TRYAGAIN"
	}
	return cmp.Or(e.respPrefix, prefix) + " " + e.Message
}

// Status returns a gRPC status with an ErrorInfo and, if the error is retryable, a RetryInfo.
func (e Error) Status() error {
	meta := map[string]string{"retryable": strconv.FormatBool(e.Retryable())}
	maps.Copy(meta, e.metadata)
	info := &errdetails.ErrorInfo{Reason: e.Reason, Domain: errorDomain, Metadata: meta}
	st := status.New(e.Code, e.Message)
	var err error
	var full *status.Status
	if e.Retryable() {
		full, err = st.WithDetails(info, &errdetails.RetryInfo{RetryDelay: durationpb.New(e.retryAfter)})
	} else {
		full, err = st.WithDetails(info)
	}
	if err != nil { // The metadata is not valid UTF-8.
		return st.Err()
	}
	return full.Err()
}

// Truncate shortens text to at most n bytes without splitting a UTF-8 sequence.
func Truncate(text string, n int) string {
	if len(text) <= n {
		return text
	}
	const mark = "..."
	end := n - len(mark)
	for end > 0 && text[end]&0xc0 == 0x80 {
		end--
	}
	return text[:end] + mark
}

type metadataError struct {
	error
	meta map[string]string
}

func (a *metadataError) Unwrap() error { return a.error }

// WithMetadata wraps err with key-value pairs for its ErrorInfo. It returns nil if err is nil.
func WithMetadata(err error, keysAndValues ...string) error {
	if err == nil {
		return nil
	}
	meta := make(map[string]string, len(keysAndValues)/2)
	for i := 0; i+1 < len(keysAndValues); i += 2 {
		meta[keysAndValues[i]] = keysAndValues[i+1]
	}
	return &metadataError{error: err, meta: meta}
}

// FirstLine returns the first line of text, truncated. It keeps stack traces out of responses.
func FirstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return Truncate(line, maxMessageLen)
}
