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

	"github.com/lianadb/liana/kv/polltest"
	"github.com/lianadb/liana/kv/shard"
)

var poll = polltest.Poller{Interval: 20 * time.Millisecond, Timeout: time.Minute}

// testMesh is a set of nodes with TLS, some of which cannot dial each other. Their Raft handlers respond
// with the node's ID.
type testMesh struct {
	t       *testing.T
	pools   map[string]*Pool
	servers map[string]*Server
	blocked sync.Map // keyed by the dialing node's ID followed by the target's ID
}

func newTestMesh(t *testing.T, nodes []string, blocked ...string) *testMesh {
	m := &testMesh{t: t, pools: map[string]*Pool{}, servers: map[string]*Server{}}
	for _, pair := range blocked {
		m.blocked.Store(pair, true)
	}
	log := slog.New(slog.DiscardHandler)
	config := mustConfig(t, newTestCA(t).files("node", CertificateName, time.Now().Add(time.Hour)))
	addrs, ids := map[string]string{}, map[string]string{}
	for _, id := range nodes {
		server, err := Listen(net.Listen, "127.0.0.1:0", config, log)
		if err != nil {
			t.Fatal(err)
		}
		m.servers[id], addrs[id], ids[server.Addr()] = server, server.Addr(), id
	}
	for _, id := range nodes {
		m.pools[id] = NewPool(PoolConfig{
			Address: func(node string) string { return addrs[node] },
			Dial: func(ctx context.Context, addr string) (net.Conn, error) {
				if _, blocked := m.blocked.Load(id + ids[addr]); blocked {
					return nil, syscall.EHOSTUNREACH
				}
				return new(net.Dialer).DialContext(ctx, "tcp", addr)
			},
			TLS: func() *tls.Config { return config }, Self: func() string { return id }, Log: log,
			Relays: func(target string) []string {
				return slices.DeleteFunc(slices.Clone(nodes), func(n string) bool { return n == id || n == target })
			},
		})
		m.servers[id].Serve(Services{
			NodeID: id, Local: &fakeNode{}, Cluster: noCluster{}, Pool: m.pools[id], AcceptRaft: func(c net.Conn) {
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
	t.Parallel()
	m := newTestMesh(t, []string{"a", "b"}, "ab")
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
}

func TestBrokenLinkIsRelayedByAnyNode(t *testing.T) {
	t.Parallel()
	m := newTestMesh(t, []string{"a", "b", "c", "d"}, "ab", "ba", "ad", "da")
	m.awaitPath("a", "b", Path{Relay: "c"})
	m.awaitPath("b", "a", Path{Relay: "c"})
	m.blocked.Delete("ad")
	m.servers["c"].Stop()
	m.awaitPath("a", "b", Path{Relay: "d"})
	m.awaitPath("b", "a", Path{Relay: "d"}) // The half from d to a is a reverse connection.
}

func TestRelayRejectsUnknownTargetsAndSecondHops(t *testing.T) {
	t.Parallel()
	m := newTestMesh(t, []string{"a", "b", "c", "d"}, "ac", "ca", "ad", "da", "bd", "db") // a line from a to d
	m.awaitPath("b", "d", Path{Relay: "c"})
	for target, want := range map[string]string{"d": "node d", m.servers["c"].Addr(): "address unknown"} {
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
}

func TestPingRejectsAnotherNodeAtTheAddress(t *testing.T) {
	m := newTestMesh(t, []string{"a", "b"})
	conn, err := m.pools["a"].dialPath(testCtx(t), "b", Path{})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	err = (linkRequest{opPing, "a", "c"}).send(testCtx(t), conn)
	if err == nil || !strings.Contains(err.Error(), "belongs to node b") {
		t.Errorf("got %v, want a rejection", err)
	}
}
