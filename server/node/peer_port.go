package node

import (
	"cmp"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/server"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/cluster"
	"github.com/lianadb/liana/server/peer"
)

// defaultPeerAddr is the peer address of a node that needs one, but has none in its settings.
const defaultPeerAddr = "127.0.0.1:7403"

// listenForPeers binds the peer port, if the settings ask for one, and creates the discovery.
func (n *instance) listenForPeers() (err error) {
	if n.peerCerts, err = n.cfg.Cluster.TLS.Load(n.log); err != nil {
		return err
	}

	self := catalog.Node{
		GRPCAddr: n.server.GRPCAddr(),
		Zone:     n.cfg.Cluster.Zone,
		Region:   n.cfg.Cluster.Region,
		Level:    graph.CurrentFeatureLevel,
		Gateway:  n.cfg.Cluster.HasRole(RoleGateway),
		Storage:  n.cfg.Cluster.HasRole(RoleStorage),
	}
	if n.cfg.PeerAddr != "" || n.cfg.expectsPeers() {
		if self.PeerAddr, err = n.bindPeerPort(); err != nil {
			return fmt.Errorf("peer_addr: %w; free the port or choose another address", err)
		}
	}

	n.discovery = newDiscovery(self, server.SplitList(n.cfg.Cluster.Join), n.cfg.Host, n.peerCerts, n.log)
	if n.previous != nil {
		n.discovery.inherit(n.previous)
		n.previous = nil
	}
	if n.peerPort != nil {
		n.peerPort.SetFence(&n.discovery.fence)
	}
	return nil
}

// listenForFormerPeers binds the peer port of a node whose settings are those of a standalone node, but which others
// have joined. A node that has lost its map must assume that they have.
func (n *instance) listenForFormerPeers() {
	d := n.discovery
	m := d.maps.Map()
	hasLostMap := m.Version == 0 && n.dir.Identity().Joined
	mayHavePeers := d.hasPeers(m) || hasLostMap
	if n.peerPort != nil || !mayHavePeers {
		return
	}

	addr, err := n.bindPeerPort()
	if err != nil {
		n.log.Warn("cannot listen for peers; choose another address with --peer-addr", "error", err)
		return // checkMap fails if the node has peers.
	}
	d.self.PeerAddr = addr
	n.peerPort.SetFence(&d.fence)
}

// bindPeerPort sets n.peerPort, and returns the address that other nodes use.
func (n *instance) bindPeerPort() (advertised string, err error) {
	addr := cmp.Or(n.cfg.PeerAddr, defaultPeerAddr)
	if n.peerPort, err = peer.Listen(n.cfg.Host.listen, addr, n.peerCerts.ServerConfig(), n.log); err != nil {
		return "", err
	}

	// A configured host name is kept, because it identifies the node even if its IP address changes.
	if cluster.HasHostName(addr) {
		return withPortOf(addr, n.peerPort.Addr()), nil
	}
	return n.peerPort.Addr(), nil
}
