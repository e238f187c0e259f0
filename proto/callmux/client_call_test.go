package callmux

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/proto/clocktest"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// startCall starts a call that reports if it is slow. See echo for the meaning of text.
func startCall(ctx context.Context, t *testing.T, c *Client, text string) *Call {
	t.Helper()
	request, err := proto.Marshal(&pb.HasEdgeRequest{Type: text})
	call := &Call{Method: testMethod, Request: request, ReportSlow: true}
	if err != nil || !c.Start(ctx, call) {
		t.Fatalf("the call did not start: %v", err)
	}
	return call
}

func TestOnlySlowCallsAreReported(t *testing.T) {
	run(t, func(t *testing.T, e *env) {
		// The calls begin in all phases of the stream's timer.
		for range 20 {
			r, done := startCall(t.Context(), t, e.client, "7ms").Wait(t.Context())
			want(t, "a fast call is done", done && r.Sent && r.Err == nil, true)

			start := time.Now()
			call := startCall(t.Context(), t, e.client, "1s")
			_, done = call.Wait(t.Context())
			if waited := time.Since(start); done || !call.Pending() || waited < SlowAfter/2 || waited > SlowAfter {
				t.Fatalf("a slow call returned after %v with done = %t", waited, done)
			}

			r, done = call.Wait(t.Context())
			want(t, "a slow call is reported once", done && r.Sent && r.Err == nil && !call.Pending(), true)
			want(t, "its duration", time.Since(start), time.Second)
			want(t, "the callers are idle", e.client.cfg.Callers.Idle(), true)
		}
	})
}

func TestCancellationTakesNoTime(t *testing.T) {
	run(t, func(t *testing.T, e *env) {
		for cause, code := range map[error]codes.Code{nil: codes.Canceled, ErrAbandoned: codes.Unavailable} {
			ctx, cancel := context.WithCancelCause(t.Context())
			start := time.Now()
			time.AfterFunc(time.Millisecond, func() { cancel(cause) })

			r, done := startCall(ctx, t, e.client, "1h").Wait(ctx)
			want(t, "the call was sent and is done", done && r.Sent, true)
			want(t, "status", status.Code(r.Err), code)
			want(t, "duration", time.Since(start), time.Millisecond)
		}
	})
}

// countingStream counts the frames that it gets.
type countingStream struct {
	pb.Multiplexer_MultiplexClient
	frames atomic.Int64
}

func (s *countingStream) Send(*pb.CallFrame) error {
	s.frames.Add(1)
	return nil
}

func TestLoneCallerSendsItsOwnFrames(t *testing.T) {
	rpc, c := new(countingStream), NewClient(nil, ClientConfig{})
	s := newClientStream(rpc, c.cfg.Callers) // Its sendLoop does not run.
	c.streams[0].Store(s)

	call := &Call{Method: testMethod, Request: make([]byte, 1<<10)}
	for n := range int64(200) {
		if !c.Start(t.Context(), call) || rpc.frames.Load() != n+1 {
			t.Fatalf("call %d was not sent", n)
		}
		want(t, "error", s.dispatch(record{kind: kindResponse, id: call.id}.appendTo(nil)), nil)
		call.Wait(t.Context())
	}
}

// deafServer accepts streams, but never reads from them.
type deafServer struct {
	pb.UnimplementedMultiplexerServer
}

func (deafServer) Multiplex(s pb.Multiplexer_MultiplexServer) error {
	err := s.Send(&pb.CallFrame{Records: record{kind: kindReady}.appendTo(nil)})
	<-s.Context().Done()
	return err
}

// A caller that were blocked in Send would miss its deadline.
func TestFullStreamBlocksNoCaller(t *testing.T) {
	for _, size := range []int{0, 1 << 10, MaxRequestBytes - 100} {
		clocktest.Run(t, func(t *testing.T) {
			defer time.Sleep(time.Minute) // gRPC closes connections in the background.
			srv, listener := grpc.NewServer(grpc.StaticStreamWindowSize(64<<10)), bufconn.Listen(1<<10)
			pb.RegisterMultiplexerServer(srv, deafServer{})
			go func() { _ = srv.Serve(listener) }()
			defer srv.Stop()

			dial := func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }
			conn, err := grpc.NewClient("passthrough:///test",
				grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(dial))
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()

			c := NewClient(conn, ClientConfig{})
			defer c.Close()
			c.Open()
			synctest.Wait()

			// A call is declined at its deadline if it could not be sent, which shows that the stream is full.
			for sent := true; sent; {
				ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
				start := time.Now()
				r, _ := startCall(ctx, t, c, strings.Repeat("x", size)).Wait(ctx)
				cancel()
				want(t, "duration", time.Since(start), time.Millisecond)
				sent = r.Sent
			}
		})
	}
}
