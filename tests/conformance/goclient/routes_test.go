package client_test

import (
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/proto/callmux"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

const userType = graph.VertexType(7)

// hintingCluster has three nodes and two shards, and counts the writes that a real node would forward.
type hintingCluster struct {
	leaders             [2]atomic.Int32
	overloaded          atomic.Int32 // index of the node that rejects writes, or -1
	forwards, rejection atomic.Int32
	nodes               []*hintingNode
}

type hintingNode struct {
	pb.UnimplementedGraphServer
	cluster *hintingCluster
	index   int32
	server  *grpc.Server
	health  *health.Server
	writes  atomic.Int32
}

func (n *hintingNode) AddEdge(_ context.Context, req *pb.AddEdgeRequest) (*pb.AddEdgeResponse, error) {
	if n.cluster.overloaded.Load() == n.index {
		n.cluster.rejection.Add(1)
		return nil, status.Error(codes.Unavailable, "overloaded")
	}
	n.writes.Add(1)
	d := graph.InitialOwners(2).OfSlot(graph.SlotOf(graph.Vertex{Type: userType, ID: pb.IntID(req.Edge.Src.Id)}))
	if n.cluster.leaders[d.Shard].Load() != n.index {
		n.cluster.forwards.Add(1)
		return &pb.AddEdgeResponse{}, nil
	}
	hint := &pb.WriteHint{FirstSlot: uint32(d.First), LastSlot: uint32(d.Last), Seed: userType.HashSeed()}
	return &pb.AddEdgeResponse{Hint: hint}, nil
}

func startHintingCluster(t *testing.T) (c *hintingCluster, addrs []string) {
	c = &hintingCluster{}
	c.overloaded.Store(-1)
	for i := range int32(3) {
		n := &hintingNode{cluster: c, index: i, server: grpc.NewServer(), health: health.NewServer()}
		mux := callmux.NewServer(callmux.ServerConfig{})
		pb.RegisterGraphServer(mux, n)
		pb.RegisterGraphServer(n.server, n)
		pb.RegisterMultiplexerServer(n.server, mux)
		healthpb.RegisterHealthServer(n.server, n.health)
		l := must(net.Listen("tcp", "127.0.0.1:0"))
		var serving sync.WaitGroup
		serving.Go(func() { _ = n.server.Serve(l) })
		t.Cleanup(func() { n.server.Stop(); serving.Wait() })
		// A host name makes the configured address differ from the socket's.
		addrs = append(addrs, strings.Replace(l.Addr().String(), "127.0.0.1", "localhost", 1))
		c.nodes = append(c.nodes, n)
	}
	return c, addrs
}

func TestWritesFollowHints(t *testing.T) {
	for name, unary := range map[string]bool{"multiplexed": false, "unary": true} {
		t.Run(name, func(t *testing.T) {
			cluster, addrs := startHintingCluster(t)
			c := newClient(t, client.Config{Addrs: addrs, DisableMultiplexing: unary})
			// eventually writes until a round of 60 writes satisfies done.
			eventually := func(what string, done func() bool) {
				t.Helper()
				for start := time.Now(); time.Since(start) < 10*time.Second; {
					cluster.forwards.Store(0)
					for _, n := range cluster.nodes {
						n.writes.Store(0)
					}
					for id := range uint64(60) {
						user := client.V("user", pb.FormatID(id))
						must(c.AddEdge(t.Context(), client.E(user, "like", client.V("note", "1"))))
					}
					if done() {
						return
					}
				}
				t.Fatalf("timed out until %s: %d forwards", what, cluster.forwards.Load())
			}
			noForwards := func() bool { return cluster.forwards.Load() == 0 }
			lead := func(a, b int32) { cluster.leaders[0].Store(a); cluster.leaders[1].Store(b) }
			lead(1, 2)
			eventually("each write goes to its leader", noForwards)
			lead(0, 0)
			eventually("writes follow the new leader", noForwards)
			cluster.overloaded.Store(0)
			eventually("other nodes take the rejected writes", func() bool { return cluster.rejection.Load() > 0 })
			cluster.overloaded.Store(-1)
			eventually("writes return to the leader", noForwards)
			cluster.nodes[0].health.Shutdown()
			eventually("writes avoid an unready leader", func() bool { return cluster.nodes[0].writes.Load() == 0 })
			lead(1, 1)
			eventually("writes follow the new leader", noForwards)
			cluster.nodes[1].server.Stop()
			lead(2, 2)
			eventually("writes follow a failover", noForwards)
		})
	}
}
