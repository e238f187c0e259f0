package client

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/proto/callmux"
)

// Use errors.Is to test for these errors. A write that fails with an error other than
// ErrOutcomeUnknown or ErrInversePending has changed nothing.
var (
	// ErrOutcomeUnknown means that a write may have been applied, or may still be applied.
	ErrOutcomeUnknown = errors.New("the write may or may not have been applied")
	// ErrInversePending means that an edge write is durable, but the destination vertex's incoming
	// edges and their count may not reflect it yet. The server completes the write in the background.
	ErrInversePending = errors.New("the edge was written, but the inverse edge is pending")
	// ErrInvalid means that an argument is invalid. Error.Metadata names the field and the limit.
	ErrInvalid = errors.New("invalid argument")
	// ErrNotFound means that an edge does not exist.
	ErrNotFound = errors.New("not found")
	// ErrQuotaExceeded means that the Quota of a write is used up. Error.Metadata has the keys
	// "limit", "remaining" and "reset_at" (Unix microseconds).
	ErrQuotaExceeded = errors.New("quota exceeded")
	// ErrListFull means that an edge list has reached its limit, such as max_out_degree.
	ErrListFull = errors.New("the edge list is full")
	// ErrLabelLimit means that an edge has no room for another label.
	ErrLabelLimit = errors.New("the edge has no room for another label")
	// ErrConditionFailed means that a Condition of a write does not hold.
	ErrConditionFailed = errors.New("a condition of the write does not hold")
	// ErrWriteTooOld means that the time of a write is older than the `conflicts.by_time` period of its
	// edge type. See AllowOld.
	ErrWriteTooOld = errors.New("the write is too old")
	// ErrVertexInactive means that a vertex is hidden or is being deleted.
	ErrVertexInactive = errors.New("the vertex is hidden or is being deleted")
	// ErrVertexBusy means that a job cannot start, because the vertex has a different one. See WaitForJob.
	ErrVertexBusy = errors.New("the vertex has another job")
	// ErrUnauthorized means that the API key is missing, is invalid or does not permit the call.
	ErrUnauthorized = errors.New("unauthorized")
	// ErrUnavailable means that the cluster was unreachable, overloaded or too slow until the retries ended,
	// that a shard is down or has stopped, or that Config.MaxWaitingCalls calls were already waiting for it.
	ErrUnavailable = errors.New("the cluster is unavailable")
	// ErrWrongCluster means that a resume token is from another cluster, for example after a restore.
	ErrWrongCluster = errors.New("the token is from another cluster")
	// ErrChangesTrimmed means that a watch cannot resume, because its changes are no longer retained
	// or because a bulk load added edges without logging them.
	ErrChangesTrimmed = errors.New("the change log does not have the requested changes")
	// ErrInsecureAPIKey means that the configuration would expose the API key to the network.
	ErrInsecureAPIKey = errors.New("refusing to send the API key in clear text; set TLS or AllowInsecureAPIKey")
)

const (
	reasonUnknown        = "OUTCOME_UNKNOWN"
	reasonPending        = "INVERSE_PENDING"
	reasonConnectionLost = "CONNECTION_LOST"
)

// Error describes a failed call or batch item. It also works with the gRPC status package.
type Error struct {
	// Code is the gRPC status code. It is codes.Unknown for a batch item.
	Code codes.Code
	// Reason is one of the stable reasons in docs/reference/errors.md. It may be empty if no server responded.
	Reason  string
	Message string
	// Metadata holds details, such as the "field" and "limit" of an invalid argument.
	Metadata map[string]string
	// RetryAfter is the delay that the server suggested, or 0.
	RetryAfter time.Duration

	status    *status.Status
	cause     error // the context's error, if it ended the call
	abandoned bool  // the client gave up on the attempt
}

func (e *Error) Error() string {
	if e.Reason == "" {
		return "liana: " + e.Message
	}
	return "liana: " + e.Message + " (" + e.Reason + ")"
}

// GRPCStatus returns the error as a gRPC status.
func (e *Error) GRPCStatus() *status.Status {
	if e.status != nil {
		return e.status
	}
	st := status.New(e.Code, e.Message)
	full, err := st.WithDetails(&errdetails.ErrorInfo{Reason: e.Reason, Domain: "liana.dev", Metadata: e.Metadata})
	if err == nil {
		return full
	}
	return st
}

// Unwrap returns context.Canceled or context.DeadlineExceeded if the context ended the call.
func (e *Error) Unwrap() error { return e.cause }

// Is reports whether e matches one of the error variables of this package.
func (e *Error) Is(target error) bool {
	switch target {
	case ErrOutcomeUnknown:
		return e.Reason == reasonUnknown
	case ErrInversePending:
		return e.Reason == reasonPending
	case ErrInvalid:
		return e.Code == codes.InvalidArgument || e.Reason == "INVALID_FIELD"
	case ErrNotFound:
		return e.Code == codes.NotFound
	case ErrQuotaExceeded:
		return e.Reason == "QUOTA_EXCEEDED"
	case ErrListFull:
		return e.Reason == "LIST_FULL" || e.Reason == "DEGREE_LIMIT_EXCEEDED"
	case ErrLabelLimit:
		return e.Reason == "LABEL_LIMIT_EXCEEDED"
	case ErrConditionFailed:
		return e.Reason == "CONDITION_FAILED"
	case ErrWriteTooOld:
		return e.Reason == "WRITE_TOO_OLD"
	case ErrVertexInactive:
		return e.Reason == "VERTEX_HIDDEN" || e.Reason == "VERTEX_DELETING"
	case ErrVertexBusy:
		return e.Reason == "VERTEX_BUSY"
	case ErrUnauthorized:
		return e.Code == codes.Unauthenticated || e.Code == codes.PermissionDenied
	case ErrUnavailable:
		return e.unavailable()
	case ErrWrongCluster:
		return e.Reason == "WRONG_CLUSTER"
	case ErrChangesTrimmed:
		return e.Reason == "CHANGES_TRIMMED"
	}
	return false
}

// asError returns the first *Error in the tree of err.
func asError(err error) (*Error, bool) {
	if err == nil {
		return nil, false // This saves the allocation of e.
	}
	var e *Error
	ok := errors.As(err, &e)
	return e, ok
}

// unavailable reports whether the cluster could not serve the call. A batch item has a reason, but no code.
func (e *Error) unavailable() bool {
	if e.Code == codes.Unavailable || e.Code == codes.DeadlineExceeded {
		return true
	}
	return e.temporary() || e.Reason == "SHARD_STOPPED" || e.Reason == "DEADLINE_EXCEEDED"
}

// temporary reports whether the same request may succeed soon. The code decides only if the server has not.
func (e *Error) temporary() bool {
	if retryable, ok := e.Metadata["retryable"]; ok {
		return retryable == "true"
	}
	return e.Code == codes.Unavailable
}

// conclusive reports whether e, which may be nil, shows that the cluster serves calls.
func (e *Error) conclusive() bool {
	if e == nil {
		return true
	}
	return !e.temporary() && !e.ambiguous()
}

// ambiguous reports whether a write that was sent and failed with e may have been applied.
func (e *Error) ambiguous() bool {
	switch e.Reason {
	case reasonUnknown, reasonConnectionLost, "INTERNAL", "DEADLINE_EXCEEDED", "CANCELED":
		return true
	case "": // The error is from gRPC or a proxy.
		return e.Code == codes.Unavailable || e.Code == codes.Unknown || e.Code == codes.Internal || e.cause != nil
	}
	return false
}

// storedWithID reports whether the server remembers this error for the ID of the write, and so returns
// it for every attempt with that ID.
func (e *Error) storedWithID() bool {
	return e.Reason == "QUOTA_EXCEEDED" || e.Reason == "DEGREE_LIMIT_EXCEEDED" || e.Reason == "EDGE_NOT_FOUND" ||
		e.Reason == "LABEL_LIMIT_EXCEEDED" || e.Reason == "CONDITION_FAILED" || e.Reason == "WRITE_TOO_OLD"
}

// fromStatus converts a non-nil gRPC error.
func fromStatus(err error) *Error {
	st := status.Convert(err)
	if isInterruption(st) {
		st = status.New(codes.Unavailable, st.Message())
	}

	e := &Error{Code: st.Code(), Message: st.Message(), status: st, abandoned: err == callmux.ErrAbandoned}
	for _, detail := range st.Details() {
		switch d := detail.(type) {
		case *errdetails.ErrorInfo:
			e.Reason, e.Metadata = d.GetReason(), d.GetMetadata()
		case *errdetails.RetryInfo:
			e.RetryAfter = d.GetRetryDelay().AsDuration()
		}
	}

	switch e.Code {
	case codes.DeadlineExceeded:
		e.cause = context.DeadlineExceeded
	case codes.Canceled:
		e.cause = context.Canceled
	}
	return e
}

// isInterruption reports whether a response was cut short, as happens when a node dies behind a proxy. Only the
// message distinguishes that from the errors of encoding and decoding, which a retry would repeat.
func isInterruption(st *status.Status) bool {
	if st.Code() != codes.Internal || len(st.Details()) > 0 {
		return false
	}
	return strings.Contains(st.Message(), "RST_STREAM") || strings.Contains(st.Message(), "without sending trailers")
}

// unknownOutcome converts the error of a write's last attempt to one that matches ErrOutcomeUnknown.
func unknownOutcome(last *Error) *Error {
	if last.Reason == reasonUnknown {
		return last
	}
	return &Error{
		Code:    codes.Unknown,
		Reason:  reasonUnknown,
		cause:   last.cause,
		Message: ErrOutcomeUnknown.Error() + "; last error: " + last.Message,
	}
}

// itemError returns the error of a batch item.
func itemError(reason, message string, retryable bool) *Error {
	e := &Error{Code: codes.Unknown, Reason: reason, Message: message}
	if retryable && reason != reasonUnknown && reason != reasonPending {
		e.Metadata = map[string]string{"retryable": "true"}
	}
	return e
}

// itemReason returns the reason to report for a batch item. It is never empty, although the error of a whole
// attempt has no reason if no server responded.
func (e *Error) itemReason() string {
	switch {
	case e.Reason != "":
		return e.Reason
	case errors.Is(e.cause, context.DeadlineExceeded):
		return "DEADLINE_EXCEEDED"
	case errors.Is(e.cause, context.Canceled):
		return "CANCELED"
	}
	return "UNREACHABLE"
}

// withLimit records the exceeded limit and the state of a quota in e.Metadata, so that the error of a
// batch item has the same keys as the error of a single write.
func (e *Error) withLimit(limit, remaining, resetAt int64) *Error {
	if limit != 0 {
		e.Metadata = map[string]string{"limit": strconv.FormatInt(limit, 10)}
		if resetAt != 0 {
			e.Metadata["remaining"] = strconv.FormatInt(remaining, 10)
			e.Metadata["reset_at"] = strconv.FormatInt(resetAt, 10)
		}
	}
	return e
}

// quotaStatus returns the state of the quota that e reports, or nil.
func (e *Error) quotaStatus() *QuotaStatus {
	resetAt := e.intMetadata("reset_at")
	if resetAt == 0 {
		return nil
	}
	return &QuotaStatus{Remaining: e.intMetadata("remaining"), ResetAt: fromMicros(resetAt)}
}

// intMetadata returns a numeric metadata value, or 0 if there is none.
func (e *Error) intMetadata(key string) int64 {
	n, _ := strconv.ParseInt(e.Metadata[key], 10, 64)
	return n
}

// errMalformed means that a response does not have one result per item of the request.
var errMalformed = errors.New("liana: the response has the wrong number of results")
