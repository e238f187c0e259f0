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

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(context.Canceled)
	watchdog := time.AfterFunc(stallTimeout, func() { cancel(fmt.Errorf("%w for %s", ErrStalled, stallTimeout)) })
	defer watchdog.Stop()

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

		watchdog.Stop()
		if err := handle(resp); err != nil {
			return err
		}
		watchdog.Reset(stallTimeout)
	}
}

// ErrStalled means that a stream has been silent for too long.
var ErrStalled = errors.New("no response from the server")
