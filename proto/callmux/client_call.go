package callmux

import (
	"context"
	"time"

	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// SlowAfter is the longest time that a call with ReportSlow waits before it is reported. The shortest is half of it.
const SlowAfter = 20 * time.Millisecond

// ErrAbandoned is the error of a call that was sent, and whose context was then canceled with this cause. The call may
// have had an effect. If the server does not react to the cancellation, later calls use a new stream, which a proxy
// may send to another server.
var ErrAbandoned = status.Error(codes.Unavailable, "the node did not respond in time")

// A Call is an encoded request. It is pending from a successful [Client.Start] until Wait returns its result, and
// must not be changed during that time. It can then be started again, on any client.
type Call struct {
	Method  string
	Request []byte
	// Traceparent is the call's W3C trace context, or empty.
	Traceparent string
	// ReportSlow makes Wait return early if the call is slow. The caller can thus put off its timers and other
	// precautions until it is likely to need them. All calls of a stream share one timer for this.
	ReportSlow bool

	stream *clientStream // nil unless the call is pending
	wake   chan bool     // receives false if the call is reported as slow, and then true once result is set
	result result
	buf    []byte // reused for result.payload

	// The lock of the stream guards these fields.
	id        uint32
	deadline  time.Time
	watched   bool   // the call has yet to be reported if it is slow
	startTick uint32 // the value of clientStream.ticks when the call began
	end       int64  // where the call's record ends, in the terms of clientStream.sentBytes
}

// A Result is the outcome of a call.
type Result struct {
	// Response is the encoded response. It is valid until its Call is started again.
	Response []byte
	// Sent is false if the call had no effect. Wait then has no error, and the caller should make a plain unary call.
	Sent bool
	// Err is a gRPC status. A broken stream results in UNAVAILABLE.
	Err error
}

// Pending reports whether the call has started, and Wait has not returned its result.
func (c *Call) Pending() bool { return c.stream != nil }

// Wait returns the result of a pending call. It cancels the call as soon as ctx ends. If ReportSlow is set, it may
// return once with done set to false, and the caller must then call it again without delay.
func (c *Call) Wait(ctx context.Context) (_ Result, done bool) {
	select {
	case done = <-c.wake:
		if !done {
			return Result{}, false
		}
	case <-ctx.Done():
		c.cancel(ctx)
	}

	r, callers := c.result, c.stream.callers
	c.result, c.stream = result{}, nil
	if r.woken {
		callers.resume()
	}
	callers.active.Add(-1)
	return r.decode(), true
}

// cancel completes a call whose context has ended, unless it is already complete.
func (c *Call) cancel(ctx context.Context) {
	err := status.FromContextError(ctx.Err()).Err()
	if context.Cause(ctx) == ErrAbandoned {
		err = ErrAbandoned
		c.stream.drainIfStuck()
	}

	c.stream.abandon(c, err)
	for done := false; !done; {
		done = <-c.wake
	}
}

// copyPayload makes the result independent of the frame that has brought it.
func (c *Call) copyPayload() {
	c.result.payload = append(c.buf[:0], c.result.payload...)
	if cap(c.result.payload) <= maxReusedBytes {
		c.buf = c.result.payload
	}
}

func (c *Call) complete(r result) {
	c.result = r
	c.wake <- true
}

// result holds either the server's record for a call or a local error.
type result struct {
	kind    kind
	payload []byte
	err     error
	woken   bool // whether Callers.woken counts the result
}

func (r result) decode() Result {
	switch r.kind {
	case kindDeclined:
		return Result{}
	case kindResponse:
		return Result{Response: r.payload, Sent: true}
	case kindError:
		var st statuspb.Status
		if proto.Unmarshal(r.payload, &st) != nil || st.Code == int32(codes.OK) {
			return Result{Sent: true, Err: status.Error(codes.Internal, "cannot decode the server's error")}
		}
		return Result{Sent: true, Err: status.ErrorProto(&st)}
	}
	return Result{Sent: true, Err: r.err}
}
