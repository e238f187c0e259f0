package node

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/freeport"
)

// InitCluster creates an empty cluster at a node that waits for one.
func InitCluster(t testing.TB, info Info) {
	conn, err := client.Dial(client.Config{Addrs: []string{info.GRPCAddr}})
	if err != nil {
		t.Error(err)
		return
	}
	defer conn.Close()

	if _, err := pb.NewClusterClient(conn).InitCluster(t.Context(), &pb.InitClusterRequest{}); err != nil {
		t.Error(err)
	}
}

// The storage node is listed under a name that differs from its own address, so it must find itself
// through its peer port. The gateway timeout is too long to have any effect.
func TestGatewayWithoutDataDirLeavesOnClose(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	start := func(cfg Config) *Node {
		n, err := Start(ctx, cfg)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = n.Close() })
		if err := n.WaitReady(ctx); err != nil {
			t.Fatal(err)
		}
		return n
	}
	const anyPort = "127.0.0.1:0"
	cfg := DefaultConfig()
	cfg.DataDir = t.TempDir()
	cfg.GRPCAddr = anyPort
	cfg.HTTPAddr = anyPort
	cfg.RESPAddr = anyPort
	cfg.PeerAddr = freeport.Addr()
	_, port, _ := net.SplitHostPort(cfg.PeerAddr)
	cfg.Cluster.Join, cfg.Cluster.Replication, cfg.Cluster.GatewayTimeout = "localhost:"+port, 1, time.Hour
	cfg.Host.Logger = NewLogger(cfg, t.Output())
	cfg.Host.OnEmpty = func(info Info) { go InitCluster(t, info) }
	storage := newInstance(cfg)
	if err := storage.start(ctx, nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = errors.Join(storage.abort(), storage.dir.Close()) })
	maps := storage.discovery.maps

	cfg.Host.OnEmpty = nil
	cfg.DataDir, cfg.PeerAddr, cfg.Cluster.Roles = "", anyPort, RoleGateway
	gateway := start(cfg)
	if nodes := maps.Map().Nodes; len(nodes) != 2 {
		t.Fatalf("got %+v, want two nodes", nodes)
	}
	if err := gateway.Close(); err != nil {
		t.Fatal(err)
	}
	for m := maps.Map(); len(m.Nodes) != 1; m = maps.Map() {
		select {
		case <-maps.NewerThan(m.Version):
		case <-ctx.Done():
			t.Fatalf("the gateway is still listed: %+v", m.Nodes)
		}
	}
}
