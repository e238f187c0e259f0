package client

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// defaultHeartbeat is the server's default for WatchRequest.heartbeat_ms.
const defaultHeartbeat = 5 * time.Second

// NewStream implements grpc.ClientConnInterface.
func (c *Conn) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, name string, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	call := c.newCall(name, opts)
	s := &stream{call: &call, ctx: ctx, desc: desc}
	s.observe()
	if err := s.open(); err != nil {
		s.finish(err)
		return nil, err
	}
	return s, nil
}

// stream wraps a gRPC client stream and reopens it after a failure if the call can be resumed.
type stream struct {
	grpc.ClientStream
	call     *call
	ctx      context.Context
	desc     *grpc.StreamDesc
	request  proto.Message // nil if the stream cannot be reopened
	watching bool          // a watch has started, so it is retried without a time limit
	end      func(error)   // reports the end to the observer; may be nil

	// These fields describe the current attempt.
	attempt    attemptConfig
	attemptCtx context.Context
}

// observe reports the start of the stream. A caller may end the stream by only canceling its context.
func (s *stream) observe() {
	end := s.call.observe(s.ctx)
	if end == nil {
		return
	}
	var once sync.Once
	report := func(err error) { once.Do(func() { end(err) }) }
	stop := context.AfterFunc(s.ctx, func() { report(s.ctx.Err()) })
	s.end = func(err error) {
		stop()
		report(err)
	}
}

// finish releases the last attempt and reports the end of the stream.
func (s *stream) finish(err error) {
	if s.attempt.cancel != nil {
		s.attempt.cancel(nil)
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	if s.end != nil {
		s.end(err)
	}
}

func (s *stream) open() error {
	for {
		var err error
		opened := s.call.send(s.ctx, func(ch *channel) bool {
			var next grpc.ClientStream
			ch.beginCall()
			ctx, cancel := context.WithCancelCause(s.call.withTraceparent(s.ctx))
			if next, err = ch.NewStream(ctx, s.desc, s.call.name, s.call.opts...); err != nil {
				cancel(nil)
				ch.endCall()
				return false
			}

			s.ClientStream = next
			s.attempt = attemptConfig{channel: ch, cancel: cancel}
			s.attemptCtx = ctx
			context.AfterFunc(next.Context(), ch.endCall)
			return true
		})

		if opened {
			return nil
		}
		if e := fromStatus(err); !s.shouldRetry(e) {
			return e
		}
	}
}

// shouldRetry reports whether to reopen the stream after the error e. If so, it first waits for the
// backoff delay.
func (s *stream) shouldRetry(e *Error) bool {
	retryable := e.temporary()
	if s.watching {
		s.call.start = time.Now()
		// If a proxy resets a long-lived stream, the error has codes.Internal and an empty Reason.
		resetByProxy := e.Reason == "" && e.Code == codes.Internal
		retryable = retryable || e.Reason == "SLOW_WATCHER" || resetByProxy
	}
	return retryable && s.call.wait(s.ctx, e)
}

func (s *stream) SendMsg(m any) error {
	req, ok := m.(proto.Message)
	if ok && s.call.readOnly && !s.desc.ClientStreams {
		s.request = proto.Clone(req)
	}
	err := s.ClientStream.SendMsg(m)
	if err == nil || errors.Is(err, io.EOF) {
		return err
	}
	e := requestError(req, proto.Size(req), err)
	s.finish(e)
	return e
}

func (s *stream) RecvMsg(m any) error {
	err := s.receive(m)
	if err != nil || !s.desc.ServerStreams {
		s.finish(err)
	}
	return err
}

// receiveOnce waits for a response of the current attempt. The monitor may abandon a stream that can be reopened.
func (s *stream) receiveOnce(m any) error {
	if s.request != nil {
		s.attempt.limit = s.call.attemptLimit()
		a := s.call.conn.attempts.begin(s.attempt)
		defer s.call.conn.attempts.end(a)
	}
	return attemptError(s.attemptCtx, s.ClientStream.RecvMsg(m))
}

func (s *stream) receive(m any) error {
	for {
		err := s.receiveOnce(m)
		if err == nil {
			s.advance(m)
			return nil
		}
		if errors.Is(err, io.EOF) {
			return err
		}

		e := requestError(s.request, proto.Size(s.request), err)
		if s.request == nil || !s.shouldRetry(e) {
			return e
		}

		s.attempt.cancel(nil)
		if err := s.open(); err != nil {
			return err
		}
		_ = s.ClientStream.SendMsg(s.request) // RecvMsg reports any error.
		_ = s.CloseSend()
	}
}

// advance updates the saved request, so that a reopened stream resumes after the response m.
func (s *stream) advance(m any) {
	req, _ := s.request.(*pb.WatchRequest)
	resp, _ := m.(*pb.WatchResponse)
	if req == nil || resp == nil {
		s.request = nil
		return
	}
	if resp.ResumeToken != "" && resp.ResumeToken != req.ResumeToken {
		req.ResumeToken = resp.ResumeToken
		req.Start = pb.WatchStart_WATCH_START_UNSPECIFIED
		req.CompleteAfter = 0
		s.call.retries = 0
	}
	s.watching = true
	s.call.abandoned = 0
	heartbeat := cmp.Or(time.Duration(req.HeartbeatMs)*time.Millisecond, defaultHeartbeat)
	s.attempt.quiet = int(heartbeat / monitorTick)
}
