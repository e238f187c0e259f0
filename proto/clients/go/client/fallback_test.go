package client

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/test/bufconn"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// A distantNode is a faultyNode whose connections take a while to open.
type distantNode struct {
	faultyNode
	listener *bufconn.Listener
	dialTime atomic.Int64 // in nanoseconds
	last     atomic.Pointer[faultyConn]
}

func startDistantNode(t *testing.T, dialTime time.Duration) *distantNode {
	n := &distantNode{listener: bufconn.Listen(1 << 16)}
	n.dialTime.Store(int64(dialTime))

	srv := grpc.NewServer()
	pb.RegisterGraphServer(srv, n)
	healthpb.RegisterHealthServer(srv, health.NewServer())
	go func() { _ = srv.Serve(n.listener) }()
	t.Cleanup(srv.Stop)

	return n
}

func (n *distantNode) dial(ctx context.Context) (net.Conn, error) {
	if err := sleep(ctx, time.Duration(n.dialTime.Load())); err != nil {
		return nil, err
	}
	conn, err := n.listener.DialContext(ctx)
	if err != nil {
		return nil, err
	}

	faulty := &faultyConn{conn, &n.faultyNode, n.dials.Add(1)}
	n.last.Store(faulty)
	return faulty, nil
}

func TestFallbackWaitsForAReconnectButNotForASilentRegion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // gRPC closes connections in the background.
		const nearAddr, farAddr = "127.0.0.1:1", "127.0.0.1:2"
		near, far := startDistantNode(t, fallbackDelay/2), startDistantNode(t, 0)
		nodes := map[string]*distantNode{nearAddr: near, farAddr: far}

		c, err := New(Config{
			Addrs:               []string{nearAddr},
			FallbackAddrs:       []string{farAddr, nearAddr}, // A node in both lists is not a fallback node.
			DisableMultiplexing: true,
			Dial: func(ctx context.Context, addr string) (net.Conn, error) {
				return nodes[addr].dial(ctx)
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()

		toggle := func(when string, wantFar int64) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			_, err := c.ToggleEdge(ctx, E(V("user", "1"), "like", V("note", "1")))
			if got := far.toggles.Load(); err != nil || got != wantFar {
				t.Fatalf("%s: the other region has had %d calls (error: %v), want %d", when, got, err, wantFar)
			}
		}
		toggle("at the start", 0)

		time.Sleep(time.Minute)
		_ = near.last.Load().Conn.Close()
		synctest.Wait()
		toggle("during a reconnect", 0)

		near.dialTime.Store(int64(time.Hour))
		near.deadUpTo.Store(near.dials.Load())
		toggle("while the region is silent", 1)

		near.dialTime.Store(0)
		time.Sleep(10 * time.Second)
		toggle("after the region has returned", 1)
	})
}
