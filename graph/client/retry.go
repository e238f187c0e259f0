package client

import (
	"context"
	cryptorand "crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"math/rand/v2"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/lianadb/liana/kv/wait"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

const (
	minBackoff = 10 * time.Millisecond
	// maxBackoffDoublings keeps the retry delay below half a second, so that a call completes soon
	// after a leader election.
	maxBackoffDoublings = 5
	// maxRetryTime is well below the 10 minutes for which the server remembers a request ID.
	maxRetryTime = 5 * time.Minute
)

// wait sleeps for the backoff delay and reports whether to retry. If ctx prevents the retry, wait
// records the context error in err.
func (c *call) wait(ctx context.Context, err *Error) bool {
	cfg := &c.conn.cfg
	if cfg.DisableRetries || cfg.FailFast && !c.conn.reached.Load() {
		return false
	}
	delay := minBackoff << min(c.retries, maxBackoffDoublings)
	switch err.Reason {
	case "STOPPING", "REPLICA_BEHIND", "SHARD_FAILED": // Another node can serve the call now.
	default:
		delay = max(delay, err.RetryAfter)
	}
	delay += rand.N(delay / 2)
	c.retries++
	limit := min(cfg.RetryTimeout, maxRetryTime)
	if deadline, ok := ctx.Deadline(); ok {
		if limit = maxRetryTime; time.Until(deadline) < delay {
			err.cause = context.DeadlineExceeded
			return false
		}
	}
	if time.Since(c.start)+delay > limit {
		return false
	}
	if cfg.OnRetry != nil {
		cfg.OnRetry(err)
	}
	if wait.Sleep(ctx, delay) != nil {
		err.cause = ctx.Err()
		return false
	}
	return true
}

// write adds a request ID to a copy of req and sends the copy, retrying until it succeeds or cannot
// be retried.
func (c *call) write(ctx context.Context, req, reply proto.Message) error {
	w := writeCall{call: c, req: req}
	if c.requestID != nil {
		w.hasID = req.ProtoReflect().Has(c.requestID)
		if !w.hasID && !c.conn.cfg.DisableRequestIDs {
			w.req = shallowCopy(req)
			w.req.ProtoReflect().Set(c.requestID, protoreflect.ValueOfString(newRequestID()))
			w.hasID = true
		}
	}
	switch req := w.req.(type) {
	case *pb.MutateEdgesRequest:
		return w.mutateEdges(ctx, shallowCopy(req), reply.(*pb.MutateEdgesResponse))
	case *pb.IncrByBatchRequest:
		return w.incrByBatch(ctx, shallowCopy(req), reply.(*pb.IncrByBatchResponse))
	}
	var state writeState
	for {
		sent, err := w.attempt(ctx, w.req, reply)
		if err == nil {
			return nil
		}
		w.record(&state, err, sent)
		if !w.canRetry(state) || !w.wait(ctx, err) {
			return state.result()
		}
	}
}

// writeCall is a call that changes data.
type writeCall struct {
	*call
	req   proto.Message
	hasID bool
}

// canRetry reports whether a write is safe to retry and whether a retry could help.
func (w *writeCall) canRetry(s writeState) bool {
	if s.progress == applied ||
		!w.hasID && (s.progress == inversePending || s.progress == maybeApplied && !w.idempotent) {
		return false
	}
	return s.last.temporary() || s.last.Reason == reasonUnknown || s.last.Reason == reasonPending
}

// progress is how far a write is known to have gotten, from notApplied to applied. A failed retry
// lowers it only if the error shows that the earlier attempts were rejected too.
type progress uint8

const (
	notApplied progress = iota
	maybeApplied
	inversePending
	applied
)

// writeState accumulates the results of all attempts to send a write or one batch item.
type writeState struct {
	progress progress
	last     *Error
	pending  *Error // the error that reported inversePending
}

// record adds the result of an attempt to s. A nil error means success.
func (w *writeCall) record(s *writeState, err *Error, sent bool) {
	if w.hasID && err != nil && s.last != nil && s.last.storedWithID() {
		return // The batch was repeated for other items. No attempt can change this item's result.
	}
	s.last = err
	switch {
	case err == nil:
		s.progress = applied
	case err.Reason == reasonPending:
		s.progress, s.pending = max(s.progress, inversePending), err
	case w.hasID && s.progress == maybeApplied && err.storedWithID():
		s.progress = notApplied
	case sent && err.ambiguous():
		s.progress = max(s.progress, maybeApplied)
	}
}

// result returns the error to report for a write that is not known to be fully applied.
func (s *writeState) result() *Error {
	switch s.progress {
	case maybeApplied:
		return unknownOutcome(s.last)
	case inversePending:
		return s.pending
	}
	return s.last
}

// newRequestID returns a UUIDv8 (RFC 9562) that starts with the time, which keeps the server's rows
// in order. It is not a UUIDv7, because the server compares those with its own clock and would
// reject every write if that clock were 10 minutes ahead. maxRetryTime limits the age of an ID.
func newRequestID() string {
	var b [16]byte
	binary.BigEndian.PutUint64(b[:], uint64(time.Now().UnixMilli())<<16)
	_, _ = cryptorand.Read(b[6:]) // It never fails.
	b[6], b[8] = b[6]&0x0f|0x80, b[8]&0x3f|0x80
	text := hex.AppendEncode(make([]byte, 0, 36), b[:4])
	for _, group := range [][]byte{b[4:6], b[6:8], b[8:10], b[10:]} {
		text = hex.AppendEncode(append(text, '-'), group)
	}
	return string(text)
}

// shallowCopy returns a message that shares the field values of m.
func shallowCopy[M proto.Message](m M) M {
	out := m.ProtoReflect().New()
	m.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		out.Set(field, v)
		return true
	})
	return out.Interface().(M)
}
