package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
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

// errorDomain marks the reasons as ours.
const errorDomain = "liana.dev"

// Errors of the door itself.
var (
	ErrNotReady     = errors.New("the server is starting")
	ErrStopping     = errors.New("the server is stopping")
	ErrTooManyCalls = errors.New("too many calls in flight")
	ErrSlowConsumer = errors.New("the client does not read its stream")
	ErrTooManyScans = errors.New("another check or export is running")
	errPanic        = errors.New("panic")
)

// reasonInvalid is the reason of a mistake in a request (graph.InvalidError).
const reasonInvalid = "INVALID_FIELD"

// reasonInternal is the reason of an error that no rule names.
const reasonInternal = "INTERNAL"

// rule says what an error becomes.
type rule struct {
	target error
	code   codes.Code
	reason string
	// retryAfter > 0: the same request may succeed later, not before that time.
	retryAfter time.Duration
	// fullText: the error's whole text is for the client. Without it the client gets
	// the text of is alone; what it wraps may name files and keys.
	fullText bool
	// longText: its text tells what to do, and is cut at maxLongMessageLen only.
	longText bool
	// respPrefix is how the error begins on the Redis-protocol port. Empty: ERR, or TRYAGAIN where
	// repeating helps.
	respPrefix string
}

// rules is the one table from errors to codes. The first rule that fits counts:
// what says most about the outcome of a write comes first, since errors wrap
// their causes. An error without a rule is INTERNAL: no call should meet it.
// docs/api.md explains the reasons.
func rules() []rule {
	const soon, later = 50 * time.Millisecond, time.Second
	return []rule{
		{target: graph.ErrInverseLate, code: codes.Aborted, reason: "INVERSE_PENDING", fullText: true},
		{target: kv.ErrOutcomeUnknown, code: codes.Unknown, reason: "OUTCOME_UNKNOWN", respPrefix: resp.UnknownOutcome},

		{target: graph.ErrNoEdge, code: codes.NotFound, reason: "EDGE_NOT_FOUND", fullText: true},
		{target: graph.ErrOverflow, code: codes.OutOfRange, reason: "OVERFLOW", fullText: true},
		{target: graph.ErrDerived, code: codes.FailedPrecondition, reason: "DERIVED_METRIC", fullText: true},
		{target: graph.ErrRequestIDReused, code: codes.FailedPrecondition, reason: "REQUEST_ID_REUSED", fullText: true},
		{target: graph.ErrIDTooOld, code: codes.FailedPrecondition, reason: "REQUEST_ID_TOO_OLD", fullText: true},
		{target: graph.ErrOldTimeline, code: codes.FailedPrecondition, reason: "OLD_TIMELINE", fullText: true},
		{target: graph.ErrSchema, code: codes.InvalidArgument, reason: "INVALID_SCHEMA", fullText: true},
		{target: graph.ErrDedupeFull, code: codes.ResourceExhausted, reason: "DEDUPE_FULL", retryAfter: later, fullText: true},
		{target: graph.ErrDiskFull, code: codes.ResourceExhausted, reason: "DISK_FULL", retryAfter: 10 * time.Second, fullText: true, respPrefix: "MISCONF"},
		{target: graph.ErrOldProgram, code: codes.Unavailable, reason: "UPGRADE_REQUIRED", retryAfter: later, fullText: true},
		{target: graph.ErrNoSplit, code: codes.FailedPrecondition, reason: "SPLIT_REJECTED", fullText: true},
		{target: graph.ErrDeleting, code: codes.FailedPrecondition, reason: "VERTEX_DELETING", fullText: true},
		{target: graph.ErrHidden, code: codes.FailedPrecondition, reason: "VERTEX_HIDDEN", fullText: true},
		{target: graph.ErrTooManyJobs, code: codes.ResourceExhausted, reason: "TOO_MANY_JOBS", retryAfter: later, fullText: true},
		{target: graph.ErrNoBackup, code: codes.Unavailable, reason: "BACKUP_UNAVAILABLE", retryAfter: later, fullText: true},
		{target: graph.ErrRestore, code: codes.FailedPrecondition, reason: "RESTORE_REJECTED", fullText: true, longText: true},
		{target: graph.ErrNotFrozen, code: codes.FailedPrecondition, reason: "BACKUP_SNAPSHOT_EXPIRED"},
		{target: graph.ErrBacklogged, code: codes.Unavailable, reason: "BACKLOGGED", retryAfter: later, fullText: true},
		{target: graph.ErrReplicaBehind, code: codes.Unavailable, reason: "REPLICA_BEHIND", retryAfter: later, fullText: true},
		{target: graph.ErrTrimmed, code: codes.OutOfRange, reason: "CHANGES_TRIMMED", fullText: true},
		{target: graph.ErrTooFresh, code: codes.Unavailable, reason: "TOKEN_NOT_REACHED", retryAfter: soon, fullText: true},
		{target: graph.ErrUnreachable, code: codes.Unavailable, reason: "UNREACHABLE", retryAfter: soon},
		{target: graph.ErrCut, code: codes.Unavailable, reason: "CONNECTION_LOST", retryAfter: soon, respPrefix: resp.UnknownOutcome},
		{target: edgelist.ErrPropsTooLarge, code: codes.InvalidArgument, reason: reasonInvalid},
		{target: edgelist.ErrFull, code: codes.ResourceExhausted, reason: "LIST_FULL"},

		{target: kv.ErrNotLeader, code: codes.Unavailable, reason: "NO_LEADER", retryAfter: soon},
		{target: shard.ErrBusy, code: codes.ResourceExhausted, reason: "BUSY", retryAfter: later},
		{target: admission.ErrOverloaded, code: codes.ResourceExhausted, reason: "OVERLOADED", retryAfter: later},
		{target: shard.ErrTooLarge, code: codes.InvalidArgument, reason: "COMMAND_TOO_LARGE"},
		{target: kv.ErrStopped, code: codes.Unavailable, reason: "STOPPING", retryAfter: later},
		{target: kv.ErrReplicaFailed, code: codes.Unavailable, reason: "SHARD_FAILED", retryAfter: later},
		{target: shard.ErrLogLost, code: codes.DataLoss, reason: "LOG_LOST"},

		{target: backend.ErrOperationRejected, code: codes.FailedPrecondition, reason: "CLUSTER_OPERATION_REJECTED", fullText: true, longText: true},
		{target: backend.ErrBootstrapping, code: codes.Unavailable, reason: "BOOTSTRAPPING", retryAfter: later, fullText: true},
		{target: backend.ErrNoCluster, code: codes.Unimplemented, reason: "NO_CLUSTER"},
		{target: backend.ErrCacheUnavailable, code: codes.Unavailable, reason: "CACHE_UNAVAILABLE", retryAfter: later, fullText: true},
		{target: backend.ErrCacheDisabled, code: codes.FailedPrecondition, reason: "CACHE_DISABLED", fullText: true},

		{target: auth.ErrMissingKey, code: codes.Unauthenticated, reason: "API_KEY_MISSING", fullText: true, respPrefix: "NOAUTH"},
		{target: auth.ErrNotLocal, code: codes.Unauthenticated, reason: "API_KEYS_NOT_CONFIGURED", fullText: true, respPrefix: "NOAUTH"},
		{target: auth.ErrInvalidKey, code: codes.Unauthenticated, reason: "API_KEY_INVALID", respPrefix: "WRONGPASS"},
		{target: auth.ErrForbidden, code: codes.PermissionDenied, reason: "FORBIDDEN", fullText: true, respPrefix: "NOPERM"},
		{target: auth.ErrRateLimited, code: codes.ResourceExhausted, reason: "RATE_LIMITED", retryAfter: later, fullText: true},
		{target: ErrNotReady, code: codes.Unavailable, reason: "NOT_READY", retryAfter: soon, respPrefix: "LOADING"},
		{target: ErrStopping, code: codes.Unavailable, reason: "STOPPING", retryAfter: later},
		{target: ErrTooManyCalls, code: codes.ResourceExhausted, reason: "TOO_MANY_CALLS", retryAfter: soon, fullText: true},
		{target: graph.ErrTooManyReads, code: codes.ResourceExhausted, reason: "TOO_MANY_CALLS", retryAfter: soon, fullText: true},
		{target: ErrSlowConsumer, code: codes.DeadlineExceeded, reason: "SLOW_CONSUMER", fullText: true},
		{target: ErrSlowWatcher, code: codes.Aborted, reason: "SLOW_WATCHER"},
		{target: ErrTooManyScans, code: codes.ResourceExhausted, reason: "TOO_MANY_SCANS", retryAfter: 10 * time.Second},

		{target: kv.ErrCorruption, code: codes.DataLoss, reason: "CORRUPTION"},
		{target: edgelist.ErrCorrupt, code: codes.DataLoss, reason: "CORRUPTION"},
		{target: kv.ErrClosed, code: codes.Unavailable, reason: "STOPPING", retryAfter: later},

		{target: context.DeadlineExceeded, code: codes.DeadlineExceeded, reason: "DEADLINE_EXCEEDED", respPrefix: "TIMEOUT"},
		{target: context.Canceled, code: codes.Canceled, reason: "CANCELED", respPrefix: "TIMEOUT"},
	}
}

// maxMessageLen bounds a message: 10,000 of them, with the rest of an answer, stay
// under what a default client takes.
const maxMessageLen = 256

// maxLongMessageLen bounds a message with steps to take. There is one an answer.
const maxLongMessageLen = 1024

// verdict is an error as a client sees it.
type verdict struct {
	rule
	message string
	meta    map[string]string
}

// table is rules, built once.
type table []rule

// judge finds what err becomes.
func (t table) judge(err error) verdict {
	var v verdict
	var invalidErr *graph.InvalidError
	switch {
	case errors.As(err, &invalidErr):
		v = verdict{rule: rule{code: codes.InvalidArgument, reason: reasonInvalid}, message: invalidErr.Error(),
			meta: map[string]string{"field": invalidErr.Field, "limit": invalidErr.Limit}}
	default:
		v = t.find(err)
	}
	var extra *metadataError
	if errors.As(err, &extra) {
		if v.meta == nil {
			v.meta = map[string]string{}
		}
		maps.Copy(v.meta, extra.meta)
	}
	limit := maxMessageLen
	if v.longText {
		limit = maxLongMessageLen
	}
	v.message = Truncate(v.message, limit)
	return v
}

func (t table) find(err error) verdict {
	for _, r := range t {
		if !errors.Is(err, r.target) {
			continue
		}
		message := r.target.Error()
		if r.fullText {
			message = err.Error()
		}
		return verdict{rule: r, message: message}
	}
	return verdict{rule: rule{code: codes.Internal, reason: reasonInternal}, message: "internal error"}
}

// serious reports whether an operator should read of v.
func (v verdict) serious() bool {
	return v.code == codes.Internal || v.code == codes.DataLoss
}

// status is v on the wire.
func (v verdict) status() error {
	meta := map[string]string{"retryable": strconv.FormatBool(v.retryAfter > 0)}
	maps.Copy(meta, v.meta)
	info := &errdetails.ErrorInfo{Reason: v.reason, Domain: errorDomain, Metadata: meta}
	st := status.New(v.code, v.message)
	var err error
	var full *status.Status
	if v.retryAfter > 0 {
		full, err = st.WithDetails(info, &errdetails.RetryInfo{RetryDelay: durationpb.New(v.retryAfter)})
	} else {
		full, err = st.WithDetails(info)
	}
	if err != nil { // strings that are not UTF-8
		return st.Err()
	}
	return full.Err()
}

// Truncate shortens text to at most n bytes, at a character's edge.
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

// metadataError is an error with facts for its ErrorInfo.
type metadataError struct {
	error
	meta map[string]string
}

func (a *metadataError) Unwrap() error { return a.error }

func WithMetadata(err error, keysAndValues ...string) error {
	meta := make(map[string]string, len(keysAndValues)/2)
	for i := 0; i+1 < len(keysAndValues); i += 2 {
		meta[keysAndValues[i]] = keysAndValues[i+1]
	}
	return &metadataError{error: err, meta: meta}
}

// invalidField is a mistake in a request, found while decoding it.
func invalidField(field, limit, format string, args ...any) error {
	return &graph.InvalidError{Field: field, Limit: limit, Msg: fmt.Sprintf(format, args...)}
}
