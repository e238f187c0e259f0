// Package lianatest starts a real Liana node inside a Go test.
//
//	c := lianatest.Start(t)
//	_, err := c.AddEdge(t.Context(), client.E(client.V("user", "42"), "like", client.V("note", "7")))
//
// The node runs the same code as lianad, without the Redis cache. It starts empty, listens on free
// loopback ports and stops when the test ends. Nodes are independent, so tests may run in parallel.
package lianatest

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/server/node"
)

// startTimeout is generous, so that an overloaded machine does not fail tests.
const startTimeout = time.Minute

// Server is a running node, with a client that is connected to it.
type Server struct {
	*client.Client
	// Addr, HTTPAddr and RESPAddr are the host:port addresses for gRPC, JSON and the Redis protocol.
	Addr, HTTPAddr, RESPAddr string
}

// An Option configures Start.
type Option func(*options)

type options struct{ schema string }

// WithSchema replaces the default schema with the given YAML text.
func WithSchema(yaml string) Option { return func(o *options) { o.schema = yaml } }

// Start starts a node and waits until it is ready. It fails the test if the node cannot start, for
// example because the schema is invalid. The node's errors appear in the test's log.
func Start(t testing.TB, opts ...Option) *Server {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("lianatest: %v", err)
		}
	}

	var o options
	for _, opt := range opts {
		opt(&o)
	}

	cfg := nodeConfig(t)
	if o.schema != "" {
		cfg.Schema = filepath.Join(t.TempDir(), "schema.yaml")
		check(os.WriteFile(cfg.Schema, []byte(o.schema), 0o600))
	}

	ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
	defer cancel()
	n, err := node.Start(ctx, cfg)
	check(err)
	t.Cleanup(func() { check(n.Close()) })
	check(n.WaitReady(ctx))

	info := n.Info()
	c, err := client.New(client.Config{Addrs: []string{info.GRPCAddr}})
	check(err)
	t.Cleanup(func() { _ = c.Close() }) // The test may have closed it already.

	return &Server{Client: c, Addr: info.GRPCAddr, HTTPAddr: info.HTTPAddr, RESPAddr: info.RESPAddr}
}

func nodeConfig(t testing.TB) node.Config {
	const anyPort = "127.0.0.1:0"
	cfg := node.DefaultConfig()
	cfg.DataDir = t.TempDir()
	cfg.GRPCAddr = anyPort
	cfg.HTTPAddr = anyPort
	cfg.RESPAddr = anyPort
	cfg.PeerAddr = anyPort
	cfg.Shards = 2            // With two shards, inverse edges are delivered asynchronously, as in a large cluster.
	cfg.Disk.ReserveBytes = 0 // Temporary file systems are often smaller than the default reserve.
	cfg.LogLevel = "error"
	cfg.Host.Logger = node.NewLogger(cfg, t.Output())
	return cfg
}
