package conformance

import (
	"context"
	"net"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/lianadb/liana/proto/callmux"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// A stallingNode can hold its reads while it answers health checks. Failover does not rescue such a read, so
// a test of hedging needs no time limit.
type stallingNode struct {
	pb.UnimplementedGraphServer
	addr           string
	stalled        atomic.Bool
	answered, held atomic.Int64
}

func (n *stallingNode) HasEdge(ctx context.Context, _ *pb.HasEdgeRequest) (*pb.HasEdgeResponse, error) {
	if n.stalled.Load() {
		n.held.Add(1)
		<-ctx.Done()
		return nil, ctx.Err()
	}
	n.answered.Add(1)
	return &pb.HasEdgeResponse{Exists: true}, nil
}

func startStallingNode(a actor) *stallingNode {
	n := &stallingNode{}
	n.addr = serveFakeNode(a, n)
	return n
}

// serveFakeNode serves unary and multiplexed calls until the test ends.
func serveFakeNode(a actor, n pb.GraphServer) (addr string) {
	addr, _ = serveAnnouncingNode(a, n)
	return addr
}

// serveAnnouncingNode is like serveFakeNode, but also returns the multiplexer. It serves the services Counters and
// Changes too if n implements them.
func serveAnnouncingNode(a actor, n pb.GraphServer) (addr string, mux *callmux.Server) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	a.check(err)
	server, mux := grpc.NewServer(), callmux.NewServer(callmux.ServerConfig{})
	pb.RegisterGraphServer(server, n)
	pb.RegisterGraphServer(mux, n)
	if counters, ok := n.(pb.CountersServer); ok {
		pb.RegisterCountersServer(server, counters)
		pb.RegisterCountersServer(mux, counters)
	}
	if changes, ok := n.(pb.ChangesServer); ok {
		pb.RegisterChangesServer(server, changes)
	}
	pb.RegisterMultiplexerServer(server, mux)
	healthpb.RegisterHealthServer(server, health.NewServer())
	go func() { _ = server.Serve(listener) }()
	a.t.Cleanup(server.Stop)
	return listener.Addr().String(), mux
}

// Another node answers the reads that a slow node holds, and the slow node is used again when it recovers.
func testSlowNode(sc *scenario) {
	sc.each(func(a actor) {
		slow, fast := startStallingNode(a), startStallingNode(a)
		a = a.connectTo(slow.addr, fast.addr)
		readUntil := func(what string, count *atomic.Int64) {
			target := count.Load() + 2
			a.eventually(what, func() bool {
				a.want(a.edge("has", 0, "like", 0), response{Exists: true})
				return count.Load() >= target
			})
		}
		readUntil("the first node answers", &slow.answered)
		readUntil("the second node answers", &fast.answered)
		slow.stalled.Store(true)
		readUntil("the slow node holds reads", &slow.held)
		slow.stalled.Store(false)
		readUntil("the slow node is used again", &slow.answered)
	})
}
