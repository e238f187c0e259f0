package client

import (
	"context"
	"errors"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// NewStream implements grpc.ClientConnInterface.
func (c *Conn) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, name string, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	s := &stream{call: c.newCall(name, opts), ctx: ctx, desc: desc}
	if err := s.open(); err != nil {
		return nil, err
	}
	return s, nil
}

// stream wraps a gRPC client stream and reopens it after a failure if the call can be resumed.
type stream struct {
	grpc.ClientStream
	call     call
	ctx      context.Context
	desc     *grpc.StreamDesc
	request  proto.Message // nil if the stream cannot be reopened
	watching bool          // a watch has started, so it is retried without a time limit
}

func (s *stream) open() error {
	for {
		var err error
		opened := s.call.send(s.ctx, func(ch *channel) bool {
			var next grpc.ClientStream
			ch.beginCall()
			if next, err = ch.NewStream(s.ctx, s.desc, s.call.name, s.call.opts...); err != nil {
				ch.endCall()
				return false
			}
			s.ClientStream = next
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
		// Retry that too.
		retryable = retryable || e.Reason == "SLOW_WATCHER" || e.Reason == "" && e.Code == codes.Internal
	}
	return retryable && s.call.wait(s.ctx, e)
}

func (s *stream) SendMsg(m any) error {
	if req, ok := m.(proto.Message); ok && s.call.readOnly && !s.desc.ClientStreams {
		s.request = proto.Clone(req)
	}
	err := s.ClientStream.SendMsg(m)
	if err == nil || errors.Is(err, io.EOF) {
		return err
	}
	return requestError(m, err)
}

func (s *stream) RecvMsg(m any) error {
	for {
		err := s.ClientStream.RecvMsg(m)
		if err == nil {
			s.advance(m)
			return nil
		}
		if errors.Is(err, io.EOF) {
			return err
		}
		e := requestError(s.request, err)
		// The responses of a client stream are small, so the oversized message was one of its requests.
		if size, limit := e.exceededSize(); size > 0 && s.desc.ClientStreams {
			return oversizedError("", size, limit)
		}
		if s.request == nil || !s.shouldRetry(e) {
			return e
		}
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
		req.ResumeToken, req.Start = resp.ResumeToken, pb.WatchStart_WATCH_START_UNSPECIFIED
		s.call.retries = 0
	}
	s.watching = true
}
