package server

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/proto/callmux"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

func TestMultiplexedCallsAreAuthorizedAndMeasured(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	k := newKeyring(t, r.Server)
	edge := &pb.Edge{Src: &pb.Vertex{Type: "user", Id: "1"}, Type: "like", Dst: &pb.Vertex{Type: "note", Id: "2"}}
	// open returns a client after it has made one multiplexed read.
	open := func(secret, edgeType string, want codes.Code) *callmux.Client {
		t.Helper()
		mux := callmux.NewClient(r.conn,
			callmux.ClientConfig{StreamContext: func() context.Context { return withKey(ctx, secret) }})
		t.Cleanup(mux.Close)
		req := &pb.HasEdgeRequest{Src: edge.Src, Type: edgeType, Dst: edge.Dst}
		for ; ctx.Err() == nil; time.Sleep(time.Millisecond) {
			if sent, err := mux.TryInvoke(ctx, pb.Graph_HasEdge_FullMethodName, req, &pb.HasEdgeResponse{}); sent {
				if status.Code(err) != want {
					t.Errorf("read of %s: got %v, want %v", edgeType, err, want)
				}
				return mux
			}
		}
		t.Fatal("no call was multiplexed")
		return nil
	}
	wantDeclined := func(key string, mux *callmux.Client) {
		t.Helper()
		if sent, err := mux.TryInvoke(ctx, pb.Graph_AddEdge_FullMethodName, &pb.AddEdgeRequest{Edge: edge},
			&pb.AddEdgeResponse{}); sent {
			t.Errorf("write with a %s key: got error %v, want the call to be declined", key, err)
		}
	}
	open(k.likes, "follow", codes.PermissionDenied)
	wantDeclined("read", open(k.read, "like", codes.OK))
	writer := open(k.write, "like", codes.OK)
	k.revoke(t, r.Server, "writer")
	wantDeclined("revoked", writer)

	if n := r.interceptor.metrics.methods[pb.Graph_HasEdge_FullMethodName].totals().Count; n != 3 {
		t.Errorf("the metrics count %d reads, want 3", n)
	}
	stream, err := pb.NewMultiplexerClient(r.conn).Multiplex(ctx)
	if err == nil {
		_, err = stream.Recv()
	}
	if status.Code(err) != codes.Unauthenticated {
		t.Errorf("stream without a key: got %v, want Unauthenticated", err)
	}
}

func TestMultiplexedStreamEndsWithItsConnection(t *testing.T) {
	for age, want := range map[time.Duration]time.Duration{0: 111, 100: 11, 108: 3, 130: 3} {
		if got := maxStreamAge(age*time.Second, 2*time.Minute); got != want*time.Second {
			t.Errorf("connection age of %d s: got %v, want %d s", age, got, want)
		}
	}
}
