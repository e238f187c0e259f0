package node

import (
	"context"
	"errors"
	"fmt"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/internal/backend"
)

// Only mutual TLS guards the peer port, so a port without it would let any local process bypass the API keys. A node
// never has both keys and such a port, unless the operator has allowed that with --insecure:
//
//   - A node without peers closes the port.
//   - A node with peers needs the port. It refuses to create the first key, and stops if it finds keys anyway.

const peerPortRemedy = "configure cluster.tls on all nodes (docs/security.md), " +
	"or start them with --insecure if every process that can reach their peer ports is trusted"

var errUnguardedPeerPort = errors.New("peer_addr: without TLS, the peer port would bypass the API keys; " +
	peerPortRemedy)

// hasUnguardedPeerPort reports whether the peer port, if there is one, lacks both TLS and the operator's consent.
func (c Config) hasUnguardedPeerPort() bool { return !c.Insecure && c.Cluster.TLS == (PeerTLSConfig{}) }

func (c Config) hasKeyFiles() bool { return c.Auth.AdminKeyFile != "" || c.Auth.InitialKeysFile != "" }

func (n *instance) listensUnguarded() bool { return n.peerPort != nil && n.cfg.hasUnguardedPeerPort() }

// hasKeys reports whether clients need an API key. Keys that cannot be parsed reject all clients.
func (n *instance) hasKeys(m *catalog.Map) bool {
	keys, err := auth.Parse(m.Keys)
	return n.cfg.hasKeyFiles() || len(keys) > 0 || err != nil
}

// needsPeerPort reports whether the node has peers, or its settings say that it will.
func (n *instance) needsPeerPort(m *catalog.Map) bool {
	return n.cfg.expectsPeers() || n.discovery.hasPeers(m)
}

// guardPeerPort closes an unguarded peer port if the cluster has keys. It returns an error if the node cannot run
// without that port.
func (n *instance) guardPeerPort() error {
	m := n.discovery.maps.Map()
	if !n.listensUnguarded() || !n.hasKeys(m) {
		return nil
	}

	wasOpen := n.peerPort.Disconnect()
	if n.needsPeerPort(m) {
		return ConfigError{errUnguardedPeerPort}
	}
	if wasOpen {
		n.log.Warn("closed the peer port, because it would bypass the API keys; to add nodes, " + peerPortRemedy)
	}
	return nil
}

// guardPeerPortAtStart is guardPeerPort for a node that has not announced its address yet.
func (n *instance) guardPeerPortAtStart() error {
	if err := n.guardPeerPort(); err != nil {
		return err
	}

	if n.listensUnguarded() && n.hasKeys(n.discovery.maps.Map()) {
		n.peerPort.Stop()
		n.peerPort = nil
		n.discovery.self.PeerAddr = ""
	}
	return nil
}

// watchForKeys calls guardPeerPort for each version of the cluster map, because another node may create a key.
func (n *instance) watchForKeys() {
	for {
		changed := n.discovery.maps.NewerThan(n.discovery.maps.Map().Version)
		if err := n.guardPeerPort(); err != nil {
			n.cancel(err)
		}

		select {
		case <-changed:
		case <-n.lifetime.Done():
			return
		}
	}
}

// keyGuard applies the rules of the peer port to the keys that this node creates or restores, and reports
// their effect.
type keyGuard struct {
	backend.Cluster
	node *instance
}

// Overview implements backend.Cluster.
func (g keyGuard) Overview(ctx context.Context) (*pb.GetClusterResponse, *health.Cluster) {
	n := g.node
	overview, polled := g.Cluster.Overview(ctx)
	overview.InsecurePeers = n.cfg.Insecure && n.cfg.Cluster.TLS == (PeerTLSConfig{})

	// The map keeps the address of a port that the first key has closed until the node restarts.
	if n.listensUnguarded() && n.hasKeys(n.discovery.maps.Map()) {
		for _, member := range overview.GetNodes() {
			if member.GetId() == n.dir.Identity().NodeID {
				member.PeerAddr = ""
			}
		}
	}
	return overview, polled
}

// EditKeys implements backend.Cluster.
func (g keyGuard) EditKeys(ctx context.Context, edit func(auth.KeySet) (auth.KeySet, error)) error {
	n := g.node
	err := g.Cluster.EditKeys(ctx, func(old auth.KeySet) (auth.KeySet, error) {
		keys, err := edit(old)
		if err != nil {
			return keys, err
		}
		if len(keys.Keys) > 0 && n.listensUnguarded() && n.needsPeerPort(n.discovery.maps.Map()) {
			return keys, fmt.Errorf("%w: without TLS, the peer ports would bypass the API keys; %s",
				backend.ErrOperationRejected, peerPortRemedy)
		}
		return keys, nil
	})
	if err != nil {
		return err
	}

	// The port must be closed before the caller relies on the key. watchForKeys handles the error.
	_ = n.guardPeerPort()
	return nil
}
