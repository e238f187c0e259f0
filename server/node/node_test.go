package node_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func testContext(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func testConfig(t testing.TB) node.Config {
	const anyPort = "127.0.0.1:0"
	cfg := node.DefaultConfig()
	cfg.DataDir = t.TempDir()
	cfg.Cluster.SpreadLeaders = true // Forwards and deliveries must cross the network.
	cfg.GRPCAddr, cfg.HTTPAddr, cfg.RESPAddr, cfg.PeerAddr = anyPort, anyPort, anyPort, anyPort
	cfg.RESP.RequestTimeout = testenv.RESPTimeout
	cfg.Cache.RedisTimeout = testenv.RedisTimeout
	cfg.Host.Logger = node.NewLogger(cfg, t.Output())
	return cfg
}

func startNode(t testing.TB, cfg node.Config) *node.Node {
	t.Helper()
	n, err := node.Start(testContext(t), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { closeNode(t, n) })
	return n
}

func closeNode(t testing.TB, n *node.Node) {
	t.Helper()
	if err := n.Close(); err != nil {
		t.Errorf("Close: %v", err)
	}
}

// dialPlain returns a connection to n without the Go client and its headers. It is closed when the test ends.
func dialPlain(t testing.TB, n *node.Node) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient(n.Info().GRPCAddr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// connect returns n with gRPC clients, which are closed when the test ends.
func connect(t testing.TB, n *node.Node) feedNode {
	t.Helper()
	conn := dialPlain(t, n)
	return feedNode{n, pb.NewGraphClient(conn), pb.NewCountersClient(conn)}
}

// increment waits until n is ready, increments a counter through it and checks the new value. It
// retries with the same request ID, because leaders may be moving.
func (n feedNode) increment(t *testing.T, requestID string, want int64) {
	t.Helper()
	ctx := testContext(t)
	if err := n.WaitReady(ctx); err != nil {
		t.Fatal(err)
	}

	req := &pb.IncrByRequest{
		Increment: &pb.Increment{Counter: &pb.CounterRef{Key: "k"}, Delta: 1}, RequestId: requestID,
	}
	resp, err := n.counters.IncrBy(ctx, req)
	for ; err != nil && ctx.Err() == nil; resp, err = n.counters.IncrBy(ctx, req) {
		t.Logf("retrying after %v", err)
		time.Sleep(100 * time.Millisecond)
	}
	if err != nil || resp.GetValue() != want {
		t.Fatalf("got %d, %v; want %d", resp.GetValue(), err, want)
	}
}

func TestNodeKeepsDataAcrossRestart(t *testing.T) {
	cfg := testConfig(t)
	n := startNode(t, cfg)
	connect(t, n).increment(t, "first", 1)
	closeNode(t, n)
	if err := n.Wait(testContext(t)); !errors.Is(err, node.ErrClosed) {
		t.Errorf("Wait after Close: got %v, want ErrClosed", err)
	}
	connect(t, startNode(t, cfg)).increment(t, "second", 2)
}

// Some of these errors are found only after the stores are open. The final start checks that a
// failed start releases the data directory.
func TestStartReturnsConfigError(t *testing.T) {
	t.Parallel()
	valid := testConfig(t)
	for name, change := range map[string]func(*node.Config){
		"invalid value":  func(c *node.Config) { c.Shards = -1 },
		"missing schema": func(c *node.Config) { c.Schema = "missing" },
		"missing certificate": func(c *node.Config) {
			c.Cluster.TLS = node.PeerTLSConfig{Cert: "a", Key: "b", CA: "c"}
		},
		"missing password file": func(c *node.Config) {
			c.Redis = node.RedisConfig{Addrs: "127.0.0.1:1", PasswordFile: "missing"}
		},
	} {
		cfg := valid
		change(&cfg)
		if _, err := node.Start(testContext(t), cfg); !errors.As(err, new(node.ConfigError)) {
			t.Fatalf("%s: got %v, want a ConfigError", name, err)
		}
	}
	connect(t, startNode(t, valid)).increment(t, "first", 1)
}

// A node that first ran without --join has its own cluster, and adding --join later does not move it.
func TestStandaloneNodeWarnsThatJoinHasNoEffect(t *testing.T) {
	cfg := testConfig(t)
	for _, test := range []struct {
		join string
		want bool
	}{{"", false}, {"127.0.0.1:1", true}, {"", false}} {
		var log bytes.Buffer
		cfg.Cluster.Join, cfg.Host.Logger = test.join, node.NewLogger(cfg, &log)
		n := startNode(t, cfg)
		if err := n.WaitReady(testContext(t)); err != nil {
			t.Fatal(err)
		}
		closeNode(t, n)
		if got := strings.Contains(log.String(), "will not join"); got != test.want {
			t.Errorf("--join %q: warning = %v, want %v; log:\n%s", test.join, got, test.want, &log)
		}
	}
}

// The identity file alone must not allow the node to create its cluster again.
func TestNodeThatKeptOnlyItsIdentityDoesNotStart(t *testing.T) {
	cfg := testConfig(t)
	n := startNode(t, cfg)
	connect(t, n).increment(t, "first", 1)
	closeNode(t, n)

	for _, name := range []string{"MAP", "log", "raft.db", "state"} {
		if err := os.RemoveAll(filepath.Join(cfg.DataDir, name)); err != nil {
			t.Fatal(err)
		}
	}

	n, err := node.Start(testContext(t), cfg)
	if err == nil {
		closeNode(t, n)
	}
	if err == nil || !strings.Contains(err.Error(), "restore a backup") {
		t.Errorf("got the error %v, want one that advises a restore", err)
	}
}

func TestNodeFailsIfDataDirectoryDisappears(t *testing.T) {
	cfg := testConfig(t)
	n := startNode(t, cfg)
	connect(t, n).increment(t, "first", 1)

	// The stores keep their files, so that they cannot fail first.
	if err := os.Remove(filepath.Join(cfg.DataDir, "LIANA")); err != nil {
		t.Fatal(err)
	}
	if err := n.Wait(testContext(t)); !strings.Contains(err.Error(), "deleted or moved") {
		t.Errorf("got the error %v, want one about the data directory", err)
	}
}
