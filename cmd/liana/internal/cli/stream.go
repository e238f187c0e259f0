package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

// Receive calls a server-streaming method and passes each response to handle. It fails if the
// server sends nothing for stallTimeout. Time spent in handle does not count.
func Receive[Req proto.Message, Resp any](ctx context.Context, stallTimeout time.Duration,
	method func(context.Context, Req, ...grpc.CallOption) (grpc.ServerStreamingClient[Resp], error),
	req Req, handle func(*Resp) error,
) error {
	if err := CheckUTF8(req); err != nil {
		return err
	}

	ctx, watchdog, cancel := NewWatchdog(ctx, stallTimeout)
	defer cancel()
	stream, err := method(ctx, req)
	if err != nil {
		return err
	}

	for {
		resp, err := stream.Recv()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil && errors.Is(context.Cause(ctx), ErrStalled):
			return context.Cause(ctx)
		case err != nil:
			return err
		}

		watchdog.Pause()
		if err := handle(resp); err != nil {
			return err
		}
		watchdog.Reset()
	}
}

// ErrStalled is the cancellation cause of a stream whose Watchdog has fired.
var ErrStalled = errors.New("no response from the server")

// Watchdog cancels a stream's context with ErrStalled unless it is reset within its timeout.
type Watchdog struct {
	timer   *time.Timer
	timeout time.Duration
}

// NewWatchdog starts a Watchdog and returns the context that it cancels.
func NewWatchdog(ctx context.Context, limit time.Duration) (context.Context, *Watchdog, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	w := &Watchdog{
		timeout: limit,
		timer:   time.AfterFunc(limit, func() { cancel(fmt.Errorf("%w for %s", ErrStalled, limit)) }),
	}
	return ctx, w, func() { w.timer.Stop(); cancel(context.Canceled) }
}

// Reset restarts the timeout.
func (w *Watchdog) Reset() { w.timer.Reset(w.timeout) }

// Pause stops the timeout until the next Reset.
func (w *Watchdog) Pause() { w.timer.Stop() }
