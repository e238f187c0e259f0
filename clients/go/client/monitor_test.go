package client

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/test/bufconn"

	"github.com/lianadb/liana/proto/callmux"
	"github.com/lianadb/liana/proto/clocktest"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// faultyNode is a server on the fake clock whose connections and health checks can fail.
type faultyNode struct {
	pb.UnimplementedGraphServer
	pb.UnimplementedChangesServer
	pausedUntil     atomic.Int64 // in Unix nanoseconds
	dials, deadUpTo atomic.Int64 // connections are numbered from 1
	refusing        atomic.Bool
	losingProbes    atomic.Bool // every third probe gets no answer, as behind a proxy with a paused node
	probes, toggles atomic.Int64
}

// ToggleEdge takes as long as the edge type says.
func (n *faultyNode) ToggleEdge(ctx context.Context, req *pb.ToggleEdgeRequest) (*pb.ToggleEdgeResponse, error) {
	n.toggles.Add(1)
	delay, _ := time.ParseDuration(req.Edge.GetType())
	return &pb.ToggleEdgeResponse{}, sleep(ctx, delay)
}

// Watch sends one response and no heartbeats.
func (n *faultyNode) Watch(req *pb.WatchRequest, s pb.Changes_WatchServer) error {
	_ = s.Send(&pb.WatchResponse{ResumeToken: req.ResumeToken + "+"})
	return sleep(s.Context(), time.Hour)
}

func (n *faultyNode) loseProbes(
	ctx context.Context, req any, _ *grpc.UnaryServerInfo, h grpc.UnaryHandler,
) (any, error) {
	_, isProbe := req.(*healthpb.HealthCheckRequest)
	if isProbe && n.losingProbes.Load() && n.probes.Add(1)%3 == 0 {
		return nil, sleep(ctx, time.Hour)
	}
	return h(ctx, req)
}

type faultyConn struct {
	net.Conn
	node   *faultyNode
	number int64
}

func (c faultyConn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		if err != nil {
			return n, err
		}
		time.Sleep(time.Until(time.Unix(0, c.node.pausedUntil.Load())))
		if c.number > c.node.deadUpTo.Load() {
			return n, nil
		}
	}
}

func withFaultyNode(t *testing.T, cfg Config, test func(*testing.T, *faultyNode, *Client)) {
	clocktest.Run(t, func(t *testing.T) {
		defer time.Sleep(time.Minute) // gRPC closes connections in the background.
		n := &faultyNode{}
		srv, mux := grpc.NewServer(grpc.UnaryInterceptor(n.loseProbes)), callmux.NewServer(callmux.ServerConfig{})
		pb.RegisterGraphServer(srv, n)
		pb.RegisterGraphServer(mux, n)
		pb.RegisterChangesServer(srv, n)
		pb.RegisterMultiplexerServer(srv, mux)
		healthpb.RegisterHealthServer(srv, health.NewServer())
		listener := bufconn.Listen(1 << 16)
		go func() { _ = srv.Serve(listener) }()
		defer srv.Stop()
		cfg.Addrs = []string{"127.0.0.1:1"}
		cfg.Dial = func(ctx context.Context, _ string) (net.Conn, error) {
			if n.refusing.Load() {
				return nil, errors.New("refused")
			}
			conn, err := listener.DialContext(ctx)
			return faultyConn{conn, n, n.dials.Add(1)}, err
		}
		c, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		test(t, n, c)
	})
}

func toggle(c *Client, delay string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	_, err := c.ToggleEdge(ctx, Edge{Type: delay})
	return err
}

func TestAttemptsOfOneWrite(t *testing.T) {
	pause := func(n *faultyNode) { n.pausedUntil.Store(time.Now().Add(8 * time.Second).UnixNano()) }
	drop := func(n *faultyNode) { n.deadUpTo.Store(n.dials.Load()) }
	loseProbes := func(n *faultyNode) { n.losingProbes.Store(true) }
	for _, tc := range []struct {
		name     string
		cfg      Config
		fault    func(*faultyNode)
		delay    string
		timeout  time.Duration
		attempts int64
	}{
		{"a paused node keeps its connection", Config{}, pause, "10s", time.Minute, 1},
		{"a dead connection is replaced", Config{}, drop, "0s", 2 * time.Second, 2},
		{"a slow direct call is not abandoned", Config{}, func(*faultyNode) {}, "10s", time.Minute, 1},
		{"a slow proxied call finishes", Config{}, loseProbes, "3s", time.Minute, quickAttempts + 3},
		{"so does a unary one", Config{DisableMultiplexing: true}, loseProbes, "3s", time.Minute, quickAttempts + 3},
		{"a write without an ID is not abandoned", Config{DisableWriterIDs: true}, loseProbes, "3s", time.Minute, 1},
	} {
		withFaultyNode(t, tc.cfg, func(t *testing.T, n *faultyNode, c *Client) {
			// The second call opens the multiplexed stream.
			if err := errors.Join(toggle(c, "1ms", time.Second), toggle(c, "1ms", time.Second)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Second)
			n.toggles.Store(0)
			tc.fault(n)
			if err := toggle(c, tc.delay, tc.timeout); err != nil || n.toggles.Load() != tc.attempts {
				t.Errorf("%s: got %d attempts and error %v, want %d", tc.name, n.toggles.Load(), err, tc.attempts)
			}
		})
	}
}

func TestStuckWatchResumesBehindAProxy(t *testing.T) {
	withFaultyNode(t, Config{}, func(t *testing.T, n *faultyNode, c *Client) {
		n.losingProbes.Store(true)
		// The first lost probe restarts the watch, and then a missing heartbeat does.
		ctx, cancel := context.WithTimeout(t.Context(), 2*defaultHeartbeat)
		defer cancel()
		var token string
		for batch := range c.Watch(ctx, WatchQuery{}) {
			token = batch.ResumeToken
		}
		if token != "+++" {
			t.Errorf("the watch started %d times, want 3", len(token))
		}
	})
}

func TestWaitingCallsEnd(t *testing.T) {
	withFaultyNode(t, Config{RetryTimeout: time.Second}, func(t *testing.T, n *faultyNode, c *Client) {
		n.refusing.Store(true)
		var bounded, patient sync.WaitGroup
		start := time.Now()
		for range 50 {
			bounded.Go(func() {
				_, err := c.ToggleEdge(t.Context(), Edge{})
				for _, err := range []error{err, toggle(c, "0s", 1010*time.Millisecond)} {
					if !errors.Is(err, ErrUnavailable) {
						t.Errorf("got error %v, want ErrUnavailable", err)
					}
				}
			})
			patient.Go(func() { _ = toggle(c, "0s", time.Hour) })
		}
		bounded.Wait()
		_ = c.Close()
		patient.Wait()
		if took := time.Since(start); took > 3*time.Second || c.conn.limit.pending.Load() != 0 {
			t.Errorf("the calls took %v, and %d are still pending", took, c.conn.limit.pending.Load())
		}
	})
}
