package peer

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/shard"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// compatibilityNode is a member that echoes Raft connections. Its pool knows one other member.
type compatibilityNode struct {
	fence  Fence
	server *Server
	pool   *Pool
}

func startCompatibilityNode(t *testing.T, otherAddr string, survey bool) *compatibilityNode {
	n := new(compatibilityNode)
	n.fence.Enter("c", epoch.Epoch{}, func(epoch.Epoch) {})

	cfg := PoolConfig{Address: func(string) string { return otherAddr }, Fence: &n.fence}
	if survey {
		cfg.Members = func() []string { return []string{otherAddr} }
	}
	n.pool = NewPool(cfg)
	t.Cleanup(n.pool.Close)

	var err error
	if n.server, err = Listen(net.Listen, "127.0.0.1:0", nil, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.server.Stop)

	n.server.SetFence(&n.fence)
	n.server.Serve(Services{Cluster: noCluster{}, Pool: n.pool, AcceptRaft: func(conn net.Conn) {
		defer conn.Close()
		defer closeOnDone(t.Context(), conn)()
		_, _ = io.Copy(conn, conn)
	}})
	return n
}

// startFakePort serves each connection with handle, and returns its address.
func startFakePort(t *testing.T, handle func(net.Conn)) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	var handlers sync.WaitGroup
	t.Cleanup(func() {
		_ = listener.Close()
		handlers.Wait()
	})
	handlers.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			closeOnDone(t.Context(), conn)
			handlers.Go(func() { handle(conn) })
		}
	})
	return listener.Addr().String()
}

// rejectingCalls answers every call with an error.
type rejectingCalls struct {
	peerv1.UnimplementedCallsServer
	err error
}

func (c rejectingCalls) Call(context.Context, *peerv1.Request) (*peerv1.Response, error) {
	return nil, toStatus(c.err)
}

// startUnversionedNode imitates the port of a node that knows no offers, and returns its address.
func startUnversionedNode(t *testing.T, decodesLookups bool) string {
	calls := rejectingCalls{err: graph.Invalidf("lookups", "a well-formed batch", "2 unexpected trailing bytes")}
	if decodesLookups {
		calls.err = graph.Invalidf("type", "a declared type", "unknown type")
	}

	grpcConns := make(chan net.Conn)
	server := grpc.NewServer()
	peerv1.RegisterCallsServer(server, calls)
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(connListener{grpcConns, t.Context()}) })
	t.Cleanup(serving.Wait)
	t.Cleanup(server.Stop)

	var fence Fence
	fence.Enter("c", epoch.Epoch{}, nil)
	return startFakePort(t, func(conn net.Conn) {
		peeked, err := peek(conn)
		if err == nil && peeked.peeked[0] == greetingMagic[0] {
			if fence.answer(peeked) != nil {
				return
			}
			peeked, err = peek(conn)
		}

		switch {
		case err != nil:
		case peeked.peeked[0] == shard.HandshakeMagic[0]:
			_, _ = io.Copy(peeked, peeked)
		default:
			select {
			case grpcConns <- peeked:
			case <-t.Context().Done():
			}
		}
	})
}

// connListener accepts the connections from a channel until ctx ends.
type connListener struct {
	conns <-chan net.Conn
	ctx   context.Context
}

func (l connListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}

func (connListener) Close() error   { return nil }
func (connListener) Addr() net.Addr { return new(net.TCPAddr) }

// dialAsMember opens a Raft connection to addr, and reports whether the node has accepted it.
func dialAsMember(t *testing.T, addr string, withOffer bool) (conn net.Conn, accepted bool) {
	var fence Fence
	fence.Enter("c", epoch.Epoch{}, nil)
	conn, err := NewPool(PoolConfig{Fence: &fence}).dialAndGreet(testCtx(t), addr, withOffer)
	if err != nil {
		t.Fatal(err)
	}
	closeOnDone(t.Context(), conn)

	if _, err = io.WriteString(conn, shard.HandshakeMagic); err == nil {
		_, err = io.ReadFull(conn, make([]byte, len(shard.HandshakeMagic)))
	}
	return conn, err == nil
}

func TestUnversionedNodesAreTested(t *testing.T) {
	for _, compatible := range []bool{true, false} {
		addr := startUnversionedNode(t, compatible)
		n := startCompatibilityNode(t, addr, true)

		// The other node connects before this one has a reason to dial it.
		if _, accepted := dialAsMember(t, n.server.Addr(), false); accepted != compatible {
			t.Errorf("compatible = %t: a connection without an offer was accepted: %t", compatible, accepted)
		}
		if _, accepted := dialAsMember(t, n.server.Addr(), true); !accepted {
			t.Errorf("compatible = %t: a connection with an offer was refused", compatible)
		}

		err := echoOverRaft(testCtx(t), n.pool)
		if (err == nil) != compatible || errors.Is(err, graph.ErrUnreachable) == compatible {
			t.Errorf("compatible = %t: a dial returned %v", compatible, err)
		}
		if got := strings.Join(n.fence.Incompatible(), "\n"); strings.Contains(got, addr) == compatible {
			t.Errorf("compatible = %t: Incompatible returned %q", compatible, got)
		}
	}
}

func TestFailedTestClosesUnversionedConnections(t *testing.T) {
	n := startCompatibilityNode(t, startUnversionedNode(t, false), false)
	conn, accepted := dialAsMember(t, n.server.Addr(), false)
	if !accepted {
		t.Fatal("the connection was refused before any node had failed its test")
	}

	if err := echoOverRaft(testCtx(t), n.pool); err == nil {
		t.Fatal("the incompatible node was accepted")
	}
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("the earlier connection returned %v, want io.EOF", err)
	}
}

func TestNodesNeedACommonProtocolVersion(t *testing.T) {
	hello := greeting{clusterID: "c"}.encode()
	for other, compatible := range map[offer]bool{
		{newestProtocol, newestProtocol + 1}:     true,
		{newestProtocol + 1, newestProtocol + 2}: false,
		{0, oldestProtocol - 1}:                  false,
	} {
		n := startCompatibilityNode(t, startFakePort(t, func(conn net.Conn) {
			_, _ = io.CopyN(io.Discard, conn, int64(len(other.encode())+len(hello)))
			_, _ = conn.Write(append(other.encode(), hello...))
			_, _ = io.Copy(conn, conn)
		}), false)

		if err := echoOverRaft(testCtx(t), n.pool); (err == nil) != compatible {
			t.Errorf("%v: a dial returned %v", other, err)
		}
		if got := n.fence.Incompatible(); (len(got) == 0) != compatible {
			t.Errorf("%v: Incompatible returned %q", other, got)
		}

		conn, err := net.Dial("tcp", n.server.Addr())
		if err != nil {
			t.Fatal(err)
		}
		closeOnDone(t.Context(), conn)
		if _, err := conn.Write(append(other.encode(), hello...)); err != nil {
			t.Fatal(err)
		}
		if got, err := readOffer(conn); err != nil || got != ownOffer() {
			t.Errorf("%v: the node answered with the offer %v, %v", other, got, err)
		}
		if _, err := readGreeting(conn); (err == nil) != compatible {
			t.Errorf("%v: reading the node's greeting returned %v", other, err)
		}
	}
}
