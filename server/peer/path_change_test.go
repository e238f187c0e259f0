package peer

import (
	"context"
	"io"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/test/bufconn"

	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/kv/wait"
	"github.com/lianadb/liana/proto/clocktest"
)

// testPair is the nodes a and b on an in-memory network, for tests on the fake clock.
type testPair struct {
	t *testing.T
	a *Pool

	dialDelay   atomic.Int64 // how long the dials from a take, except those of dialRaft
	dialsByB    atomic.Int64
	silentFromB atomic.Bool // whether the connections that b has dialed drop all data
	raftOpen    atomic.Int64
}

// raftDelayKey is the context key for the duration of a dial.
type raftDelayKey struct{}

type droppingConn struct {
	net.Conn
	drop *atomic.Bool
}

func (c droppingConn) Write(b []byte) (int, error) {
	if c.drop.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func newTestPair(t *testing.T) *testPair {
	p := &testPair{t: t}
	toA, toB := bufconn.Listen(1<<16), bufconn.Listen(1<<16)

	p.a = p.startNode("a", toA, func(ctx context.Context, _ string) (net.Conn, error) {
		delay, ok := ctx.Value(raftDelayKey{}).(time.Duration)
		if !ok {
			delay = time.Duration(p.dialDelay.Load())
		}
		if err := wait.Sleep(ctx, delay); err != nil {
			return nil, err
		}
		return toB.DialContext(ctx)
	})
	b := p.startNode("b", toB, func(ctx context.Context, _ string) (net.Conn, error) {
		p.dialsByB.Add(1)
		conn, err := toA.DialContext(ctx)
		if err != nil {
			return nil, err
		}
		return droppingConn{conn, &p.silentFromB}, nil
	})

	_, _ = p.a.Client("b")
	_, _ = b.Client("a")
	time.Sleep(time.Second)
	return p
}

func (p *testPair) startNode(id string, l net.Listener, dial DialFunc) *Pool {
	log := slog.New(slog.DiscardHandler)
	server, err := Listen(func(_, _ string) (net.Listener, error) { return l, nil }, id, nil, log)
	if err != nil {
		p.t.Fatal(err)
	}

	pool := NewPool(PoolConfig{
		Address: func(node string) string { return node },
		Dial:    dial,
		Self:    func() string { return id },
		Relays:  func(string) []string { return nil },
		Log:     log,
	})
	server.Serve(Services{
		NodeID:  id,
		Local:   &fakeNode{},
		Cluster: noCluster{},
		Pool:    pool,
		AcceptRaft: func(conn net.Conn) {
			p.raftOpen.Add(1)
			go func() {
				_, _ = io.Copy(io.Discard, conn)
				p.raftOpen.Add(-1)
			}()
		},
	})
	p.t.Cleanup(pool.Close)
	p.t.Cleanup(server.Stop)
	return pool
}

// dialRaft opens a Raft connection from a to b. On the direct path, that takes the given time.
func (p *testPair) dialRaft(delay time.Duration) {
	conn, err := p.a.Dial(context.WithValue(p.t.Context(), raftDelayKey{}, delay), "b")
	if err == nil {
		_, err = io.WriteString(conn, shard.HandshakeMagic)
	}
	if err != nil {
		p.t.Fatal(err)
	}
}

// check requires the path from a to b and the number of open Raft connections.
func (p *testPair) check(when string, path Path, raftOpen int64) {
	p.t.Helper()
	synctest.Wait()

	l, err := p.a.link("b")
	if err != nil {
		p.t.Fatal(err)
	}
	if got := l.route.Load().path; got != path {
		p.t.Fatalf("%s: the path is %+v, want %+v", when, got, path)
	}
	if got := p.raftOpen.Load(); got != raftOpen {
		p.t.Fatalf("%s: %d Raft connections are open, want %d", when, got, raftOpen)
	}
}

// On a node that is short of CPU, some handshakes time out while others succeed.
func TestPathIsKeptWhileDialsSucceed(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		p := newTestPair(t)
		p.dialDelay.Store(int64(2 * pingTimeout))

		for n := range int64(32) {
			p.dialRaft(2 * slowDial)
			p.check("after a slow dial", Path{}, n+1)
		}
	})
}

func TestSlowDialStartsNoSearchIfAnotherSucceeds(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		p := newTestPair(t)
		before := p.dialsByB.Load()

		time.AfterFunc(slowDial/2, func() { p.dialRaft(0) })
		p.dialRaft(2 * slowDial)

		if n := p.dialsByB.Load() - before; n > 0 {
			t.Errorf("got %d tests of the reverse path, want none", n)
		}
	})
}

func TestPathChangeKeepsRaftConnectionsWhileTheyWork(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		p := newTestPair(t)
		p.dialRaft(0)

		p.dialDelay.Store(int64(time.Hour))
		time.Sleep(minCheckInterval + 3*pingTimeout)
		p.dialRaft(0)
		p.check("while new connections are blocked", Path{Reverse: true}, 2)

		p.dialDelay.Store(0)
		time.Sleep(pingTimeout + (pingsToRestore+2)*retryInterval)
		p.dialRaft(0)
		p.check("after the repair", Path{}, 3)

		p.silentFromB.Store(true)
		time.Sleep((probeIntervals+1)*probeInterval + recoveryInterval)
		p.check("after the reverse path has failed", Path{}, 2)

		p.silentFromB.Store(false)
		time.Sleep(retireTime)
		p.check("after the old routes were drained", Path{}, 1)
	})
}

// A path that passes its test must also carry calls, however slowly it connects.
func TestSlowPathCarriesCalls(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		listener := bufconn.Listen(1 << 16)
		p := &testPair{t: t}
		p.startNode("b", listener, func(context.Context, string) (net.Conn, error) { return nil, net.ErrClosed })
		a := p.startNode("a", bufconn.Listen(1<<16), func(ctx context.Context, _ string) (net.Conn, error) {
			if err := wait.Sleep(ctx, pingTimeout*9/10); err != nil {
				return nil, err
			}
			return listener.DialContext(ctx)
		})

		poll.UntilSuccess(t, "a call", func() error {
			client, err := a.Client("b")
			if err != nil {
				return err
			}
			_, err = client.Deliver(t.Context(), 1, nil)
			return err
		})
	})
}
