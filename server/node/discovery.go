package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/clock"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/wait"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/cluster"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/peer"
)

const (
	probeTimeout  = 2 * time.Second
	probeInterval = time.Second
)

// discovery obtains the cluster map at startup and resolves node IDs to peer connections.
type discovery struct {
	self    catalog.Node // this node; its ID is set once the data directory is open
	seeds   []string     // cluster.join without this node's own address
	version string
	clock   clock.Source
	log     *slog.Logger

	maps       *catalog.MapCache
	pool       *peer.Pool
	fence      peer.Fence
	mapFile    *catalog.File
	joinedMap  *catalog.Map // the response to the join request, if the node is new
	inherited  *catalog.Map // the last map of the previous instance, if any
	mapCorrupt bool

	mu        sync.Mutex
	overrides map[string]addrOverride // by node ID
}

// addrOverride corrects an outdated peer address in the cluster map. While the map still lists the
// stale address, connections use the actual address, at which a probe found the node.
type addrOverride struct{ actual, stale string }

func newDiscovery(self catalog.Node, seeds []string, host Host, certs *auth.Certificates, log *slog.Logger) *discovery {
	d := &discovery{
		self:      self,
		version:   host.Version,
		clock:     host.clock(),
		log:       log,
		maps:      catalog.NewMapCache(nil),
		overrides: map[string]addrOverride{},
		seeds:     slices.DeleteFunc(seeds, func(addr string) bool { return addr == self.PeerAddr }),
	}

	d.pool = peer.NewPool(peer.PoolConfig{
		Address: d.resolve,
		Dial:    host.Dial,
		TLS:     certs.ClientConfig,
		Fence:   &d.fence,
		Members: d.memberAddrs,
		Self:    func() string { return d.self.ID },
		Relays:  d.relays,
		Log:     log,
	})
	return d
}

// inherit takes over what the discovery of a stopped instance has learned, and could not save.
func (d *discovery) inherit(previous *discovery) {
	d.overrides = maps.Clone(previous.overrides)
	d.inherited = previous.maps.Map()
}

// loadMap makes the saved cluster map the current one.
func (d *discovery) loadMap(dir *datadir.Dir) error {
	d.self.ID = dir.Identity().NodeID
	d.mapFile = catalog.NewFile(dir.MapPath())

	m, err := d.mapFile.Load()
	if errors.Is(err, kv.ErrCorruption) {
		d.log.Warn("the saved cluster map is corrupt and will be fetched again", "error", err)
		d.mapCorrupt = true
		m = &catalog.Map{}
		err = nil
	}
	if err == nil && d.joinedMap != nil {
		m, err = d.joinedMap, d.mapFile.Save(d.joinedMap)
	}
	if err != nil {
		return err
	}

	if d.inherited != nil && dir.IsInMemory() {
		m = d.inherited
	}
	d.maps = catalog.NewMapCache(m)
	return nil
}

// hasPeers reports whether m lists other nodes that have not been removed.
func (d *discovery) hasPeers(m *catalog.Map) bool {
	return slices.ContainsFunc(m.Nodes, func(n catalog.Node) bool {
		return n.ID != d.self.ID && n.State != catalog.Removed
	})
}

// checkMap returns an error unless the current map allows this node to run.
func (d *discovery) checkMap() error {
	m := d.maps.Map()
	if d.hasPeers(m) && d.self.PeerAddr == "" {
		return errors.New("peer_addr: a cluster member cannot run without its peer port; " +
			"free the port or choose another address")
	}
	if err := cluster.CheckMembership(m, d.self.ID, d.self.Level); err != nil {
		return err
	}
	if err := m.CheckRegion(d.self); err != nil && m.Version > 0 {
		return ConfigError{Err: err}
	}
	if len(m.Nodes) == 1 && len(d.seeds) > 0 && d.joinedMap == nil && !m.Bootstrapping {
		d.log.Warn("this node is the only member of its own cluster and will not join another; " +
			"only a node with an empty data directory can join the nodes in cluster.join")
	}
	return nil
}

// fetchMap requests the cluster map from the seeds after the local copy was lost.
func (d *discovery) fetchMap(ctx context.Context, clusterID string) error {
	if len(d.seeds) == 0 {
		return fmt.Errorf("this node has lost the map of cluster %s (its membership data) and cannot rebuild "+
			"it locally: start it with --join and the peer address of another node, "+
			"or empty its data directory and restore a backup", clusterID)
	}
	joined, err := d.register(ctx, d.joinRequest(d.self.ID, clusterID), func() {})
	if err != nil {
		return fmt.Errorf("fetch the cluster map from %s: %w", strings.Join(d.seeds, ","), err)
	}
	return d.maps.Apply(joined.Map.Since(0))
}

// resolve returns the peer address of a node, or "" if the node is unknown.
func (d *discovery) resolve(nodeID string) string {
	n := d.maps.Map().Node(nodeID)
	if n == nil {
		return ""
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if o, ok := d.overrides[nodeID]; ok && o.stale == n.PeerAddr {
		return o.actual
	}
	return n.PeerAddr
}

// memberAddrs returns the peer addresses of the other nodes.
func (d *discovery) memberAddrs() (addrs []string) {
	for _, n := range d.maps.Map().Nodes {
		if n.ID != d.self.ID && n.State != catalog.Removed {
			addrs = append(addrs, d.resolve(n.ID))
		}
	}
	return addrs
}

// relays returns the nodes that may relay connections to target. Gateways are excluded, because they come
// and go without being drained. Traffic within a region stays there if it can, so that no commit crosses a standby.
func (d *discovery) relays(target string) (ids []string) {
	mp := d.maps.Map()
	for _, n := range mp.Nodes {
		switch {
		case n.ID == target && n.State == catalog.Removed:
			return nil
		case n.ID != target && n.ID != d.self.ID && n.IsStorageMember():
			ids = append(ids, n.ID)
		}
	}

	region := mp.RegionOf(d.self.ID)
	local := slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return mp.RegionOf(id) != region })
	if mp.RegionOf(target) == region && len(local) > 0 {
		return local
	}
	return ids
}

// isStandby implements shard.NodeConfig.IsStandby.
func (d *discovery) isStandby(node string) bool { return d.maps.Map().IsNonVotingStandby(node) }

// brokenLinks returns the nodes that this node reaches only indirectly.
func (d *discovery) brokenLinks() (links []health.BrokenLink) {
	for _, l := range d.pool.BrokenLinks() {
		links = append(links, health.BrokenLink{Node: l.Node, Addr: l.Addr, Relay: l.Path.Relay})
	}
	return links
}

// probeSeeds repeatedly looks up which node is at each seed address, until the cluster map has this
// node's current address. This lets a cluster restart after the addresses of all its nodes have changed.
func (d *discovery) probeSeeds(ctx context.Context) {
	for ; ctx.Err() == nil; _ = wait.Sleep(ctx, probeInterval) {
		if n := d.maps.Map().Node(d.self.ID); n != nil && n.PeerAddr == d.self.PeerAddr {
			return
		}
		for _, seed := range d.seeds {
			if err := d.probe(ctx, seed); err != nil {
				d.log.Debug("join address is unreachable", "addr", seed, "error", err)
			}
		}
	}
}

func (d *discovery) probe(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	client, err := d.pool.DialClient(addr)
	if err != nil {
		return err
	}
	defer client.Close()
	resp, err := client.GetReplicas(ctx)
	if err != nil {
		return err
	}
	if n := d.maps.Map().Node(resp.GetNodeId()); n != nil && n.PeerAddr != addr {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.overrides[n.ID] = addrOverride{actual: addr, stale: n.PeerAddr}
	}
	return nil
}

// peerClients returns a function that lists a client of the given service for each of the other
// nodes, keyed by node ID.
func peerClients[C any](d *discovery, service func(*peer.Client) C) func() map[string]C {
	return func() map[string]C {
		clients := map[string]C{}
		for _, n := range d.maps.Map().Nodes {
			if n.ID == d.self.ID || n.State == catalog.Removed {
				continue
			}
			if c, err := d.pool.Client(n.ID); err == nil {
				clients[n.ID] = service(c)
			}
		}
		return clients
	}
}
