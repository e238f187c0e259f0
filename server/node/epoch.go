package node

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/kv/wait"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/node/internal/quorum"
	"github.com/lianadb/liana/server/node/internal/storage"
	"github.com/lianadb/liana/server/peer"
)

// enterEpoch finishes any change of the epoch, loads the cluster map, and limits the node's connections to the
// nodes of its epoch. It returns an error if the data directory does not allow the node to run.
func (n *instance) enterEpoch(ctx context.Context) (err error) {
	d := n.discovery
	if err := d.loadMap(n.dir); err != nil {
		return err
	}

	n.listenForFormerPeers()
	if err := n.guardPeerPortAtStart(); err != nil {
		return err
	}

	n.agent, err = quorum.NewAgent(quorum.Config{
		State:    n.promotions,
		Dir:      n.dir,
		Map:      func() *catalog.Map { return d.maps.Map() },
		Endpoint: n.endpoint,
		Restart:  func() { n.cancel(errRestart) },
		Log:      n.log,
	})
	if err != nil {
		return err
	}

	switch {
	case n.agent.HasWork():
		err = n.resolvePromotion(ctx)
	case n.mustFollow():
		err = n.followCluster(ctx)
	}
	if err != nil {
		return err
	}

	id := n.dir.Identity()
	if err := id.EpochState.Check(); err != nil {
		return err
	}
	if err := d.checkMap(); err != nil {
		return err
	}
	if !id.Epoch.IsZero() {
		n.log.Info("the cluster has been recovered from a lost quorum", "epoch", id.Epoch.String())
	}

	var once sync.Once
	d.fence.Enter(id.ClusterID, id.Epoch, func(later epoch.Epoch) {
		once.Do(func() { n.supersede(later) })
	})
	return nil
}

// supersede ends the instance because the cluster has moved on to a later epoch.
func (n *instance) supersede(later epoch.Epoch) {
	err := n.agent.Supersede(later)
	if n.agent.HasWork() || n.mustFollow() {
		err = errors.Join(errRestart, err)
	}
	n.cancel(err)
}

func (n *instance) endpoint(node string) peer.Endpoint {
	return peer.Endpoint{
		Node: node,
		Addr: n.discovery.resolve(node),
		Dial: n.cfg.Host.Dial,
		TLS:  n.peerCerts.ClientConfig,
	}
}

// overview implements quorum.Running.Overview.
func (n *instance) overview(ctx context.Context) (_ *pb.GetClusterResponse, shardsToRepair int) {
	overview, polled := n.member.Admin().Overview(ctx)
	if polled == nil {
		return overview, 0
	}
	return overview, polled.Checks.ShardsToRepair
}

// resolvePromotion lets the agent work on the stores while no replica is running.
func (n *instance) resolvePromotion(ctx context.Context) error {
	stores, err := n.openEngines()
	if err != nil {
		return storage.WithRemedy(err, n.dir, n.discovery.maps.Map())
	}
	if n.peerPort != nil {
		defer n.peerPort.ServePromotion(n.discovery.self.ID, n.agent)()
	}

	if err = stores.OpenShards(shard.NodeConfig{}); err == nil {
		err = n.agent.Resolve(ctx, stores)
	}
	if err := errors.Join(err, stores.Close()); err != nil {
		return err
	}

	return n.discovery.loadMap(n.dir)
}

// mustFollow reports whether the node is a gateway that has met a later epoch. It has no data that could conflict
// with that epoch.
func (n *instance) mustFollow() bool {
	d := n.discovery
	if listed := d.maps.Map().Node(d.self.ID); listed != nil && listed.Storage {
		return false
	}
	return !d.self.Storage && !n.dir.Identity().SupersededBy.IsZero()
}

// followCluster moves a gateway to the later epoch that it has met. It waits until a node of that epoch responds.
func (n *instance) followCluster(ctx context.Context) error {
	d := n.discovery
	id := n.dir.Identity()
	n.log.Warn("the cluster has been recovered; waiting to join its new epoch", "epoch", id.SupersededBy.String())

	addrs := slices.Clone(d.seeds)
	for _, other := range d.maps.Map().Nodes {
		if other.IsStorageMember() {
			addrs = append(addrs, d.resolve(other.ID))
		}
	}

	attempts, cancel := context.WithCancel(ctx)
	defer cancel()
	found := make(chan *membership, len(addrs))
	var joins sync.WaitGroup
	for _, addr := range addrs {
		joins.Go(func() {
			for ; attempts.Err() == nil; _ = wait.Sleep(attempts, followInterval) {
				joined, _, _ := d.registerVia(attempts, addr, d.joinRequest(id.NodeID, id.ClusterID))
				if joined != nil && !id.SupersededBy.After(joined.Epoch) {
					found <- joined
					cancel()
				}
			}
		})
	}
	<-attempts.Done()
	joins.Wait()
	if err := ctx.Err(); err != nil {
		return err
	}

	// The map comes first, so that the node never runs in the new epoch with the API keys of the old one.
	joined := <-found
	if err := catalog.NewFile(n.dir.MapPath()).Save(joined.Map); err != nil {
		return err
	}
	if err := n.dir.SaveEpochState(datadir.EpochState{Epoch: joined.Epoch}); err != nil {
		return err
	}

	d.inherited = joined.Map
	return d.loadMap(n.dir)
}

// epochConflict describes an independent recovery of this cluster that the node has recently met, if any.
func (n *instance) epochConflict() string {
	other := n.discovery.fence.Conflict()
	if other.IsZero() {
		return ""
	}
	return "this node is in epoch " + n.dir.Identity().Epoch.String() + ", but a separate recovery has put other " +
		"nodes in epoch " + other.String() + "; both sides accept writes, so stop the nodes of one side"
}
