// Package rpcerr holds the error table, which gives each error its reason, gRPC code and retry rule.
// The table serves gRPC statuses, HTTP responses, the per-item errors of batches, Redis error replies,
// and the errors that nodes send to each other. docs/reference/errors.md is generated from it, and tests
// compare the clients with it.
//
// A status carries a google.rpc.ErrorInfo with a stable reason and the metadata key "retryable". If
// several errors share a reason, the key "cause" tells them apart. Validation errors add the keys
// "field" and "limit".
package rpcerr

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/server/internal/resp"
)

// errorDomain is the domain of every google.rpc.ErrorInfo.
const errorDomain = "liana.dev"

// noLeaderText explains kv.ErrNotLeader. Nodes forward requests to the leader, so a client sees
// that error only if no leader could be found.
const noLeaderText = "no leader is available: a majority of the replicas is unreachable (no quorum), " +
	"or an election or startup is in progress; no changes were made"

// Error is the client-facing form of an error: a Code, a stable Reason and a Message.
type Error struct {
	Code    codes.Code
	Reason  string
	Message string
	// Limit and ResetAt are set for a graph.LimitError.
	Limit, ResetAt int64

	retryAfter time.Duration
	metadata   map[string]string
}

// Classify returns the client-facing form of err. Unknown errors become INTERNAL.
func Classify(err error) Error {
	r := rules[len(rules)-1]
	if i := slices.IndexFunc(rules, func(r rule) bool { return errors.Is(err, r.target) }); i >= 0 {
		r = rules[i]
	}

	reason, cause, _ := strings.Cut(r.id, "/")
	e := Error{Code: r.code, Reason: reason, Message: r.target.Error(), retryAfter: r.retryAfter}
	meta := map[string]string{"retryable": strconv.FormatBool(e.Retryable())}

	text := err
	if invalid, ok := errors.AsType[*graph.InvalidError](err); ok {
		text, meta["field"], meta["limit"] = invalid, invalid.Field, invalid.Limit
		cause = cmp.Or(invalid.Cause, cause)
	}
	if cause != "" {
		meta["cause"] = cause
	}
	if exceeded, ok := errors.AsType[*graph.LimitError](err); ok {
		e.Limit, e.ResetAt, meta["limit"] = exceeded.Limit, exceeded.ResetAt, strconv.FormatInt(exceeded.Limit, 10)
		if errors.Is(exceeded, graph.ErrDegreeLimit) {
			meta["edge_type"] = exceeded.Name
		} else {
			meta["quota"], meta["reset_at"] = exceeded.Name, strconv.FormatInt(exceeded.ResetAt, 10)
			meta["remaining"] = strconv.FormatInt(exceeded.Remaining, 10)
		}
	}
	if extra, ok := errors.AsType[*metadataError](err); ok {
		maps.Copy(meta, extra.meta)
	}

	switch {
	case r.textLen != hidden:
		e.Message = Truncate(text.Error(), r.textLen)
	case r.target == kv.ErrNotLeader:
		e.Message = noLeaderText
	}

	e.metadata = meta
	return e
}

// Encode returns the IDs of all rules that match err, for sending to another node.
func Encode(err error) (ids []string) {
	for _, r := range rules {
		if errors.Is(err, r.target) {
			ids = append(ids, r.id)
		}
	}
	return ids
}

// Decode returns an error that matches the same rules as the error that Encode was called with. It
// returns nil if none of the IDs is known.
func Decode(ids []string) (err error) {
	for _, r := range rules {
		if slices.Contains(ids, r.id) {
			err = errors.Join(err, r.target)
		}
	}
	return err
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

// respPrefixes lists the reasons whose Redis error prefix is not the default, TRYAGAIN or ERR. Redis clients
// automatically retry errors that start with TRYAGAIN or LOADING, so those must imply that nothing was changed.
var respPrefixes = map[string]string{
	"OUTCOME_UNKNOWN":         resp.UnknownOutcome,
	"CONNECTION_LOST":         resp.UnknownOutcome,
	"DEADLINE_EXCEEDED":       "TIMEOUT",
	"CANCELED":                "TIMEOUT",
	"SHARD_STOPPED":           "REFUSED",
	"DISK_FULL":               "MISCONF",
	"NOT_READY":               "LOADING",
	"API_KEY_MISSING":         "NOAUTH",
	"API_KEYS_NOT_CONFIGURED": "NOAUTH",
	"API_KEY_INVALID":         "WRONGPASS",
	"FORBIDDEN":               "NOPERM",
}

// RESP formats the error for the Redis protocol.
func (e Error) RESP() string {
	prefix := "ERR"
	if e.Retryable() {
		prefix = "TRYAGAIN"
	}
	return cmp.Or(respPrefixes[e.Reason], prefix) + " " + e.Message
}

// Status returns a gRPC status with an ErrorInfo and, if the error is retryable, a RetryInfo.
func (e Error) Status() error {
	details := []protoadapt.MessageV1{
		&errdetails.ErrorInfo{Reason: e.Reason, Domain: errorDomain, Metadata: e.metadata},
	}
	if e.Retryable() {
		details = append(details, &errdetails.RetryInfo{RetryDelay: durationpb.New(e.retryAfter)})
	}
	st := status.New(e.Code, e.Message)
	if full, err := st.WithDetails(details...); err == nil { // It fails if the metadata is not valid UTF-8.
		st = full
	}
	return st.Err()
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
	return Truncate(line, short)
}
