package e2e

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand"
	"net"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// These tests verify that the harness really injects its faults.

// echoServer is registered with a fault proxy as node "b". Its clients connect as node "a".
type echoServer struct {
	t     *testing.T
	proxy *faultProxy
	addr  string
}

func startEchoServer(t *testing.T) *echoServer {
	t.Helper()
	p, err := newFaultProxy()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.close)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	t.Cleanup(func() { <-done })
	t.Cleanup(func() { l.Close() })
	go func() {
		defer close(done)
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				_, _ = io.Copy(conn, conn)
			}()
		}
	}()
	p.register("b", l.Addr().String())
	return &echoServer{t: t, proxy: p, addr: l.Addr().String()}
}

func (s *echoServer) dial(timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	injector := &faultInjector{proxyAddr: s.proxy.listener.Addr().String(), name: "a"}
	conn, err := injector.dial(ctx, s.addr)
	if err == nil {
		s.t.Cleanup(func() { conn.Close() })
	}
	return conn, err
}

func (s *echoServer) mustDial() net.Conn {
	s.t.Helper()
	conn, err := s.dial(time.Minute)
	if err != nil {
		s.t.Fatal(err)
	}
	return conn
}

// echo sends text and returns the round-trip time.
func echo(conn net.Conn, text string, timeout time.Duration) (time.Duration, error) {
	start := time.Now()
	_ = conn.SetDeadline(start.Add(timeout))
	if _, err := io.WriteString(conn, text); err != nil {
		return 0, err
	}
	got := make([]byte, len(text))
	if _, err := io.ReadFull(conn, got); err != nil {
		return 0, err
	}
	if !bytes.Equal(got, []byte(text)) {
		return 0, errors.New("the echo differs from the sent data")
	}
	return time.Since(start), nil
}

func TestFaultProxyBlocksEitherDirection(t *testing.T) {
	for _, path := range [][2]string{{"a", "b"}, {"b", "a"}} {
		s := startEchoServer(t)
		conn := s.mustDial()
		if _, err := echo(conn, "before", time.Minute); err != nil {
			t.Fatal(err)
		}
		s.proxy.set(path[0], path[1], linkFault{blocked: true})
		if _, err := echo(conn, "during", 200*time.Millisecond); err == nil {
			t.Errorf("%v blocked: the echo succeeded", path)
		}
		if _, err := s.dial(200 * time.Millisecond); err == nil {
			t.Errorf("%v blocked: a new connection succeeded", path)
		}
		s.proxy.heal()
		// The data that was held back arrives now.
		_ = conn.SetDeadline(time.Now().Add(time.Minute))
		late := make([]byte, len("during"))
		if _, err := io.ReadFull(conn, late); err != nil || string(late) != "during" {
			t.Errorf("%v unblocked: got %q, %v", path, late, err)
		}
		s.mustDial()
	}
}

func TestFaultProxyDelaysAndResets(t *testing.T) {
	s := startEchoServer(t)
	conn := s.mustDial()
	s.proxy.set("a", "b", linkFault{delay: 100 * time.Millisecond})
	if elapsed, err := echo(conn, "late", time.Minute); err != nil || elapsed < 100*time.Millisecond {
		t.Errorf("with a delay: %v, %v", elapsed, err)
	}
	s.proxy.set("a", "b", linkFault{rate: 100_000})
	elapsed, err := echo(conn, string(make([]byte, 50_000)), time.Minute)
	if err != nil || elapsed < 400*time.Millisecond {
		t.Errorf("50 kB at 100 kB/s: %v, %v", elapsed, err)
	}
	s.proxy.heal()
	s.proxy.reset("b", "a")
	if _, err := echo(conn, "gone", 5*time.Second); err == nil {
		t.Error("the echo succeeded after a reset")
	}
	s.mustDial()
}

// stallAndWait stalls a node's disk and waits until a write times out.
func (tc *testCluster) stallAndWait(i int) {
	tc.t.Helper()
	tc.stall(i, true)
	n := uint64(0)
	poll.Until(tc.t, "the disk stalls", func() bool {
		n++
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		_, err := tc.node(i).graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(2, n)})
		return err != nil
	})
}

// Disk stalls and clock skew take effect in the node's process.
func TestFaultsReachANode(t *testing.T) {
	t.Parallel()
	tc := newEmptyCluster(t)
	tc.addNode("--shards", "2")
	d := tc.node(0)
	d.addLike(1, 1)
	tc.stallAndWait(0)
	tc.stall(0, false)
	retryOnAnyNode(t, tc, rand.New(rand.NewSource(1)), func(ctx context.Context, d *daemon) error {
		_, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(2, 1)})
		return err
	})
	tc.skew(0, time.Hour)
	poll.Until(t, "the clock to be an hour ahead", func() bool {
		return tc.overview().GetNodes()[0].GetClockOffsetMs() > (55 * time.Minute).Milliseconds()
	})
}
