package client_test

import (
	"context"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/lianadb/liana/clients/go/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

func TestInterceptorSeesTheMessagesOfItsMethod(t *testing.T) {
	n := serve(t, func(req *pb.IncrByRequest, s grpc.ServerStream) error {
		return s.SendMsg(&pb.IncrByResponse{Value: req.Increment.Delta})
	})
	intercept := func(
		ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker,
		opts ...grpc.CallOption,
	) error {
		if method != pb.Counters_IncrBy_FullMethodName {
			return invoke(ctx, method, req, reply, cc, opts...)
		}

		in := req.(*pb.IncrByRequest)
		want(t, "k 1", in.Increment.Counter.Key, in.Writer.Sequence)
		in.Increment.Delta *= 10
		err := invoke(ctx, method, req, reply, cc, opts...)
		reply.(*pb.IncrByResponse).Value++
		return err
	}

	c := newClient(t, client.Config{
		Addrs:       []string{n.addr},
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(intercept)},
	})
	want(t, "21", must(c.IncrBy(t.Context(), client.Counter{Key: "k"}, 2)).Value)
}

// Each attempt adds a writer to the same bytes. It must not follow that of an earlier attempt, or the caller's own.
func TestEachAttemptHasOneWriter(t *testing.T) {
	for _, own := range []*pb.WriterCall{nil, {IdHigh: 1, IdLow: 2, Sequence: 3, AgeMillis: 4}} {
		attempts := make(chan []byte, 3)
		n := serve(t, func(req *emptypb.Empty, s grpc.ServerStream) error {
			attempts <- req.ProtoReflect().GetUnknown()
			if len(attempts) < cap(attempts) {
				return scripted('R')
			}
			return s.SendMsg(&pb.AddEdgeResponse{})
		})

		req := &pb.AddEdgeRequest{Edge: &pb.Edge{Type: "like"}, Writer: own}
		original := proto.CloneOf(req)
		must(newClient(t, client.Config{Addrs: []string{n.addr}}).Stub().AddEdge(t.Context(), req))
		want(t, "true", proto.Equal(req, original))

		for range cap(attempts) {
			encoded, got := <-attempts, new(pb.AddEdgeRequest)
			wantError(t, proto.Unmarshal(encoded, got), nil)
			want(t, "like true", got.Edge.Type, proto.Size(got) == len(encoded))
			want(t, "true", got.Writer.Sequence == max(own.GetSequence(), 1))
			want(t, "true", got.Writer.AgeMillis >= own.GetAgeMillis())
		}
	}
}
