package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/testenv/freeport"
)

func TestBootstrapVoteMustBeUnanimous(t *testing.T) {
	empty := func(id string, addrs ...string) *peerv1.WaitingNode {
		if addrs == nil {
			addrs = []string{"a:1", "b:1", "c:1"}
		}
		return &peerv1.WaitingNode{NodeId: id, JoinAddrs: addrs}
	}
	type responses = map[string]*peerv1.WaitingNode
	for name, c := range map[string]struct {
		selfAddr string
		waiting  responses
		want     string
	}{
		"all are empty": {"a:1", responses{"b:1": empty("b"), "c:1": empty("c")}, "<nil>"},
		"listed under a name": {
			"10.0.0.1:1", responses{"a:1": empty("self"), "b:1": empty("b"), "c:1": empty("c")}, "<nil>",
		},
		"all others are down": {"a:1", nil, "b:1 has not confirmed"},
		"a majority is empty": {"a:1", responses{"b:1": empty("b")}, "c:1 has not confirmed"},
		"not the first":       {"b:1", responses{"a:1": empty("a"), "c:1": empty("c")}, "only the first node"},
		"not listed": {
			"d:1", responses{"a:1": empty("a"), "b:1": empty("b"), "c:1": empty("c")}, "only the first node",
		},
		"different order": {
			"a:1", responses{"b:1": empty("b", "b:1", "a:1", "c:1"), "c:1": empty("c")}, "different cluster.join",
		},
		"one node, two names": {"a:1", responses{"b:1": empty("b"), "c:1": empty("b")}, "lists only 2 nodes"},
	} {
		vote := bootstrapVote{self: empty("self"), selfAddr: c.selfAddr, replication: 3}
		if err := vote.check(c.waiting); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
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
	storage := newInstance(cfg)
	if err := storage.start(ctx, nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = errors.Join(storage.abort(), storage.dir.Close()) })
	maps := storage.discovery.maps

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
