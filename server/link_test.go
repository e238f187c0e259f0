package server

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/proto/callmux"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// A linkingClient multiplexes calls, and tries to open a link for each stream.
type linkingClient struct {
	*callmux.Client
	dials atomic.Int64
}

func newLinkingClient(t *testing.T, r *testEnv, stream context.Context) *linkingClient {
	c := new(linkingClient)
	c.Client = callmux.NewClient(r.conn, callmux.ClientConfig{
		StreamContext: func() context.Context { return stream },
		OpenTimeout:   func() time.Duration { return time.Minute },
		DialLink: func(context.Context) (net.Conn, error) {
			c.dials.Add(1)
			return net.Dial("tcp", r.GRPCAddr())
		},
	})
	t.Cleanup(c.Close)
	return c
}

func likeOf(edgeType string) *pb.Edge {
	return &pb.Edge{Src: &pb.Vertex{Type: "user", Id: "1"}, Type: edgeType, Dst: &pb.Vertex{Type: "note", Id: "2"}}
}

// read repeats a read until it is multiplexed, and returns its code.
func (c *linkingClient) read(t *testing.T, edgeType string) codes.Code {
	t.Helper()
	edge := likeOf(edgeType)
	req := &pb.HasEdgeRequest{Src: edge.Src, Type: edge.Type, Dst: edge.Dst}
	for ctx := testCtx(t); ctx.Err() == nil; time.Sleep(time.Millisecond) {
		if sent, err := c.TryInvoke(ctx, pb.Graph_HasEdge_FullMethodName, req, &pb.HasEdgeResponse{}); sent {
			return status.Code(err)
		}
	}
	t.Fatal("no call was multiplexed")
	return codes.Unknown
}

func (c *linkingClient) sendsWrite(t *testing.T) bool {
	req := &pb.AddEdgeRequest{Edge: likeOf("like")}
	sent, _ := c.TryInvoke(testCtx(t), pb.Graph_AddEdge_FullMethodName, req, &pb.AddEdgeResponse{})
	return sent
}

func awaitConnections(t *testing.T, r *testEnv, want int64) {
	t.Helper()
	polltest.Poller{Interval: time.Millisecond, Timeout: time.Minute}.Until(t, "the connections are counted",
		func() bool { return r.interceptor.shared.grpcConns.Used() == want })
}

func TestLinkHasTheKeyOfItsStream(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	k := newKeyring(t, r.Server)

	restricted := newLinkingClient(t, r, withKey(ctx, k.likes))
	if code := restricted.read(t, "follow"); code != codes.PermissionDenied {
		t.Errorf("read of another type: got %v, want PermissionDenied", code)
	}
	awaitConnections(t, r, 2)
	restricted.Close()
	awaitConnections(t, r, 1)

	reader := newLinkingClient(t, r, withKey(ctx, k.read))
	if code := reader.read(t, "like"); code != codes.OK || reader.sendsWrite(t) {
		t.Errorf("a read key got %v for a read, or could send a write", code)
	}
	awaitConnections(t, r, 1) // The declined call has ended the stream and its link.

	writer := newLinkingClient(t, r, withKey(ctx, k.write))
	writer.read(t, "like")
	awaitConnections(t, r, 2)
	k.revoke(t, r.Server, "writer")
	if writer.sendsWrite(t) {
		t.Error("a revoked key could send a write")
	}
	awaitConnections(t, r, 1)
}

func TestLinksLeaveTheConnectionsToClients(t *testing.T) {
	const limit = 3 * linkLimitDivisor
	r := newTestEnv(t, func(c *Config) { c.Limits.MaxConnections = limit })

	for i := range 4 {
		c := newLinkingClient(t, r, testCtx(t))
		if code := c.read(t, "like"); code != codes.OK {
			t.Errorf("stream %d: got %v", i, code)
		}
		if linked := c.dials.Load() > 0; linked != (i < 2) {
			t.Errorf("stream %d: got a link: %v", i, linked)
		}
	}
	awaitConnections(t, r, 3)
}

func TestStreamBehindAProxyGetsNoTicket(t *testing.T) {
	r := newTestEnv(t, nil)
	k := newKeyring(t, r.Server)

	stream := metadata.AppendToOutgoingContext(withKey(testCtx(t), k.read), "x-forwarded-proto", "https")
	c := newLinkingClient(t, r, stream)
	if code := c.read(t, "like"); code != codes.OK || c.dials.Load() != 0 {
		t.Errorf("got %v after %d attempts to open a link, want OK after none", code, c.dials.Load())
	}
}

func TestStopEndsLinks(t *testing.T) {
	r := newTestEnv(t, nil)
	newLinkingClient(t, r, testCtx(t)).read(t, "like")
	awaitConnections(t, r, 2)

	stop(t, r.Server)
	awaitConnections(t, r, 0)
}
