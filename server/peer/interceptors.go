package peer

import (
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/lianadb/liana/graph"
)

// targetNodeKey is the metadata key for the ID of the intended recipient. A node that lost its data
// can return at the same address with a new ID, and must not respond for the old one. Callers that
// know only an address omit the key.
const targetNodeKey = "liana-node"

// withTargetNode adds targetNodeKey to all calls on a connection.
func withTargetNode(node string) []grpc.DialOption {
	annotate := func(ctx context.Context) context.Context {
		return metadata.AppendToOutgoingContext(ctx, targetNodeKey, node)
	}
	return []grpc.DialOption{
		grpc.WithUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			return invoke(annotate(ctx), method, req, reply, cc, opts...)
		}),
		grpc.WithStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, stream grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
			return stream(annotate(ctx), desc, cc, method, opts...)
		}),
	}
}

// asked refuses calls that are meant for another node than this one.
func asked(node string) []grpc.ServerOption {
	check := func(ctx context.Context) error {
		for _, other := range metadata.ValueFromIncomingContext(ctx, targetNodeKey) {
			if other != node {
				return ToStatus(fmt.Errorf("%w: its address is that of node %s", graph.ErrUnreachable, node))
			}
		}
		return nil
	}
	return []grpc.ServerOption{
		grpc.UnaryInterceptor(func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
			if err := check(ctx); err != nil {
				return nil, err
			}
			return handle(ctx, req)
		}),
		grpc.StreamInterceptor(func(srv any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
			if err := check(stream.Context()); err != nil {
				return err
			}
			return handle(srv, stream)
		}),
	}
}
