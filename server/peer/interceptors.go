package peer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// targetNodeKey is the gRPC metadata key for the ID of the node that a call is meant for. A node
// that lost its data can restart at the same address with a new ID, and must then reject calls
// meant for its old ID. Callers that know only an address omit the key.
const targetNodeKey = "liana-node"

// withTargetNode adds targetNodeKey to all calls on a connection.
func withTargetNode(node string) []grpc.DialOption {
	annotate := func(ctx context.Context) context.Context {
		return metadata.AppendToOutgoingContext(ctx, targetNodeKey, node)
	}
	return []grpc.DialOption{
		grpc.WithUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn,
			invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
		) error {
			return invoke(annotate(ctx), method, req, reply, cc, opts...)
		}),
		grpc.WithStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string,
			stream grpc.Streamer, opts ...grpc.CallOption,
		) (grpc.ClientStream, error) {
			return stream(annotate(ctx), desc, cc, method, opts...)
		}),
	}
}

// serverInterceptors returns interceptors that reject calls addressed to a different node ID,
// convert errors to gRPC statuses and recover from panics in unary calls.
func serverInterceptors(node string, log *slog.Logger) []grpc.ServerOption {
	check := func(ctx context.Context) error {
		for _, other := range metadata.ValueFromIncomingContext(ctx, targetNodeKey) {
			if other != node {
				return toStatus(fmt.Errorf("%w: the requested node's address now belongs to node %s",
					graph.ErrUnreachable, node))
			}
		}
		return nil
	}

	return []grpc.ServerOption{
		grpc.UnaryInterceptor(func(
			ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler,
		) (res any, err error) {
			if err := check(ctx); err != nil {
				return nil, err
			}
			defer func() { err = toStatus(err) }()
			defer recoverPanic(log, true, &err)
			return handle(ctx, req)
		}),
		grpc.StreamInterceptor(func(
			srv any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler,
		) error {
			if err := check(stream.Context()); err != nil {
				return err
			}
			return toStatus(handle(srv, stream))
		}),
	}
}

// convertErrors intercepts multiplexed calls. Their target node was checked when the stream opened.
func convertErrors(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	res, err := handle(ctx, req)
	return res, toStatus(err)
}

// recoverPanic, when deferred, converts a panic into an error. The error is not retryable, so that the
// same request does not cause a panic on every replica.
func recoverPanic(log *slog.Logger, mayHaveWritten bool, err *error) {
	if p := recover(); p != nil {
		log.Error("panic while serving a peer request", "panic", p, "stack", string(debug.Stack()))
		*err = errors.New("panic while serving the request")
		if mayHaveWritten {
			*err = fmt.Errorf("%w: %w", kv.ErrOutcomeUnknown, *err)
		}
	}
}
