package peer

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/test/bufconn"

	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/proto/clocktest"
)

var poll = polltest.Poller{Interval: 20 * time.Millisecond, Timeout: time.Minute}

// testMesh is a set of nodes with TLS, some of which cannot dial each other. Their Raft handlers respond
// with the node's ID. The network is in memory, so that tests can use the fake clock. On the real clock,
// a busy machine would make healthy paths time out.
type testMesh struct {
	t       *testing.T
	pools   map[string]*Pool
	servers map[string]*Server
	blocked sync.Map // keyed by the dialing node's ID followed by the target's ID
}

// withMesh runs test on the fake clock. Each element of blocked is a key of testMesh.blocked.
func withMesh(t *testing.T, nodes, blocked []string, test func(*testing.T, *testMesh)) {
	clocktest.Run(t, func(t *testing.T) {
		test(t, newTestMesh(t, nodes, blocked, rejectDial))
	})
}

func meshAddr(node string) string { return node + ":7000" }

// These functions return the result of a blocked dial.
func rejectDial(context.Context) error { return syscall.EHOSTUNREACH }

func ignoreDial(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func newTestMesh(t *testing.T, nodes, blocked []string, blockedDial func(context.Context) error) *testMesh {
	m := &testMesh{t: t, pools: map[string]*Pool{}, servers: map[string]*Server{}}
	for _, pair := range blocked {
		m.blocked.Store(pair, true)
	}

	log := slog.New(slog.DiscardHandler)
	config := mustConfig(t, newTestCA(t).files("node", CertificateName, time.Now().Add(time.Hour)))
	addrs, ids := map[string]string{}, map[string]string{}
	listeners := map[string]*bufconn.Listener{}
	for _, id := range nodes {
		addr := meshAddr(id)
		listener := bufconn.Listen(1 << 16)
		server, err := Listen(func(_, _ string) (net.Listener, error) { return listener, nil }, addr, config, log)
		if err != nil {
			t.Fatal(err)
		}

		m.servers[id] = server
		addrs[id] = addr
		ids[addr] = id
		listeners[addr] = listener
	}

	for _, id := range nodes {
		m.pools[id] = NewPool(PoolConfig{
			Address: func(node string) string { return addrs[node] },
			Dial: func(ctx context.Context, addr string) (net.Conn, error) {
				if _, blocked := m.blocked.Load(id + ids[addr]); blocked {
					return nil, blockedDial(ctx)
				}
				return listeners[addr].DialContext(ctx)
			},
			TLS:  func() *tls.Config { return config },
			Self: func() string { return id },
			Log:  log,
			Relays: func(target string) []string {
				return slices.DeleteFunc(slices.Clone(nodes), func(n string) bool { return n == id || n == target })
			},
		})
		m.servers[id].Serve(Services{
			NodeID:  id,
			Local:   &fakeNode{},
			Cluster: noCluster{},
			Pool:    m.pools[id],
			AcceptRaft: func(c net.Conn) {
				defer c.Close()
				_, _ = io.ReadFull(c, make([]byte, len(shard.HandshakeMagic)))
				_, _ = io.WriteString(c, id)
			},
		})
		t.Cleanup(m.pools[id].Close)
		t.Cleanup(m.servers[id].Stop)
	}

	for _, from := range nodes {
		for _, to := range nodes {
			if from != to { // In a cluster, the health poller does this.
				_, _ = m.pools[from].Client(to)
			}
		}
	}
	return m
}

// reaches reports whether both a Raft connection and a gRPC call arrive at the right node.
func (m *testMesh) reaches(from, to string) bool {
	ctx, cancel := context.WithTimeout(m.t.Context(), 5*time.Second)
	defer cancel()
	conn, err := m.pools[from].Dial(ctx, to)
	if err != nil {
		return false
	}
	defer conn.Close()
	defer closeOnDone(ctx, conn)()
	_, _ = io.WriteString(conn, shard.HandshakeMagic)
	if got, _ := io.ReadAll(conn); string(got) != to {
		return false
	}
	client, err := m.pools[from].Client(to)
	if err == nil {
		_, err = client.Deliver(ctx, 1, nil)
	}
	return err == nil
}

// awaitPath waits until one node reaches another and reports the given path.
func (m *testMesh) awaitPath(from, to string, want Path) {
	m.t.Helper()
	poll.UntilSuccess(m.t, "a working path from "+from+" to "+to, func() error {
		var got Path
		for _, l := range m.pools[from].BrokenLinks() {
			if l.Node == to {
				got = l.Path
			}
		}
		if got != want || !m.reaches(from, to) {
			return fmt.Errorf("got %+v, want %+v", got, want)
		}
		return nil
	})
}

func TestBlockedDirectionUsesReverseConnections(t *testing.T) {
	blocked := []string{"ab"}
	withMesh(t, []string{"a", "b"}, blocked, func(t *testing.T, m *testMesh) {
		m.awaitPath("a", "b", Path{Reverse: true})
		m.awaitPath("b", "a", Path{})
		conn, err := m.pools["a"].Dial(testCtx(t), "b")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		m.blocked.Clear()
		m.awaitPath("a", "b", Path{})
		if _, err := io.WriteString(conn, shard.HandshakeMagic); err != nil {
			t.Errorf("the return to the direct path broke a Raft connection: %v", err)
		}
	})
}

// Calls fail as soon as a node misses its liveness probes, so the path must not wait for pingTimeout to change.
func TestSilentPathIsReplacedWhenProbesFail(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		m := newTestMesh(t, []string{"a", "b"}, []string{"ab"}, ignoreDial)
		time.Sleep(probeIntervals*probeInterval + recoveryInterval)

		links := m.pools["a"].BrokenLinks()
		if len(links) != 1 || links[0].Path != (Path{Reverse: true}) {
			t.Errorf("got broken links %+v, want one that uses reverse connections", links)
		}
	})
}

func TestBrokenLinkIsRelayedByAnyNode(t *testing.T) {
	blocked := []string{"ab", "ba", "ad", "da"}
	withMesh(t, []string{"a", "b", "c", "d"}, blocked, func(t *testing.T, m *testMesh) {
		m.awaitPath("a", "b", Path{Relay: "c"})
		m.awaitPath("b", "a", Path{Relay: "c"})
		m.blocked.Delete("ad")
		m.servers["c"].Stop()
		m.awaitPath("a", "b", Path{Relay: "d"})
		m.awaitPath("b", "a", Path{Relay: "d"}) // The half from d to a is a reverse connection.
	})
}

func TestRelayRejectsUnknownTargetsAndSecondHops(t *testing.T) {
	// The nodes form a line from a to d.
	blocked := []string{"ac", "ca", "ad", "da", "bd", "db"}
	withMesh(t, []string{"a", "b", "c", "d"}, blocked, func(t *testing.T, m *testMesh) {
		m.awaitPath("b", "d", Path{Relay: "c"})
		for target, want := range map[string]string{"d": "node d", meshAddr("c"): "address unknown"} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			conn, err := m.pools["a"].dialPath(ctx, target, Path{Relay: "b"})
			if err == nil {
				_ = conn.Close()
			}
			wrongError := err != nil && ctx.Err() == nil && !strings.Contains(err.Error(), want)
			if err == nil || wrongError {
				t.Errorf("relay to %s: got %v, want an error with %q", target, err, want)
			}
			cancel()
		}
	})
}

func TestPingRejectsAnotherNodeAtTheAddress(t *testing.T) {
	withMesh(t, []string{"a", "b"}, nil, func(t *testing.T, m *testMesh) {
		conn, err := m.pools["a"].dialPath(testCtx(t), "b", Path{})
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		err = (linkRequest{opPing, "a", "c"}).send(testCtx(t), conn)
		if err == nil || !strings.Contains(err.Error(), "belongs to node b") {
			t.Errorf("got %v, want a rejection", err)
		}
	})
}
