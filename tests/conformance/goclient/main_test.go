// These tests of the Go client need the server or other libraries, which the client's module must not require.
//
// The file example_test.go is a symbolic link. The examples belong to the client's documentation, but
// they run here, where they have a node.
package client_test

import (
	"context"
	"errors"
	"log"
	"os"
	"testing"

	"go.uber.org/goleak"

	"github.com/lianadb/liana/server/node"
)

// TestMain starts a node for the examples, which cannot use lianatest because they have no testing.T.
func TestMain(m *testing.M) {
	check := func(err error) {
		if err != nil {
			log.Fatal(err)
		}
	}
	dir, err := os.MkdirTemp("", "liana-client")
	check(err)
	const anyPort = "127.0.0.1:0"
	cfg := node.DefaultConfig()
	cfg.DataDir, cfg.LogLevel = dir, "error"
	cfg.Shards = 2 // Some edges must cross shards.
	cfg.GRPCAddr, cfg.HTTPAddr, cfg.RESPAddr, cfg.PeerAddr = anyPort, anyPort, anyPort, anyPort
	cfg.Host.Logger = node.NewLogger(cfg, os.Stderr)
	n, err := node.Start(context.Background(), cfg)
	check(err)
	check(errors.Join(n.WaitReady(context.Background()), os.Setenv("LIANA_ADDR", n.Info().GRPCAddr)))
	m.Run()
	check(errors.Join(n.Close(), os.RemoveAll(dir), goleak.Find()))
}
