package client_test

import (
	"context"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/proto/callmux"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// namedService returns its name as the token of HasEdge.
type namedService struct {
	pb.UnimplementedGraphServer
	name string
}

func (s namedService) HasEdge(context.Context, *pb.HasEdgeRequest) (*pb.HasEdgeResponse, error) {
	return &pb.HasEdgeResponse{Token: s.name}, nil
}

// serveMultiplexed starts a server that responds with name to multiplexed calls and with "unary" to others.
func serveMultiplexed(t *testing.T, name string) fakeNode {
	srv, mux, listener := grpc.NewServer(), callmux.NewServer(callmux.ServerConfig{}),
		must(net.Listen("tcp", "127.0.0.1:0"))
	n := fakeNode{listener.Addr().String(), health.NewServer()}
	healthpb.RegisterHealthServer(srv, n.health)
	pb.RegisterGraphServer(srv, namedService{name: "unary"})
	pb.RegisterGraphServer(mux, namedService{name: name})
	pb.RegisterMultiplexerServer(srv, mux)
	go func() { _ = srv.Serve(listener) }()
	t.Cleanup(srv.Stop)
	return n
}

func TestMultiplexedCallsAreBalancedOverReadyNodes(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	a, b := serveMultiplexed(t, "a"), serveMultiplexed(t, "b")
	stub := newClient(t, client.Config{Addrs: []string{a.addr, b.addr}}).Stub()
	waitFor := func(pattern string) {
		for last := "...."; last != pattern; time.Sleep(client.TurnTime) {
			last = last[1:] + must(stub.HasEdge(ctx, &pb.HasEdgeRequest{})).Token[:1]
		}
	}
	waitFor("abab")
	want(t, "unary", must(stub.HasEdge(metadata.AppendToOutgoingContext(ctx, "k", "v"), &pb.HasEdgeRequest{})).Token)
	want(t, "unary", must(stub.HasEdge(ctx, &pb.HasEdgeRequest{}, grpc.WaitForReady(true))).Token)
	a.health.Shutdown()
	waitFor("bbbb")
	a.health.Resume()
	waitFor("abab")
}

func TestMultiplexingCanBeDisabled(t *testing.T) {
	for _, cfg := range []client.Config{
		{DisableMultiplexing: true}, {DialOptions: []grpc.DialOption{grpc.WithUserAgent("test")}},
	} {
		cfg.Addrs = []string{serveMultiplexed(t, "a").addr}
		stub := newClient(t, cfg).Stub()
		for range 50 {
			want(t, "unary", must(stub.HasEdge(t.Context(), &pb.HasEdgeRequest{})).Token)
		}
	}
}
