package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/kv/datadir"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/internal/backend"
)

// These errors end the wait of an empty node.
var (
	errJoined         = errors.New("the node has joined a cluster")
	errInitEmpty      = errors.New("the node must create an empty cluster")
	errInitForRestore = errors.New("the node must create a cluster for a restore")
)

// An emptyNode is a node without data that waits for a cluster. It implements server.EmptyNode.
//
// Empty disks do not show whether a cluster is new or has lost its data, so only an operator's request creates one.
// The node that gets the request asks all its seeds whether they are empty too. Before it does so, it starts to
// report that it is initializing. Of two nodes that get requests at once, at least one therefore sees the other and
// refuses.
type emptyNode struct {
	id        string
	cfg       Config
	discovery *discovery

	initializing atomic.Bool
	// The cause of waiting is the outcome of the wait. Only the first call of endWait has an effect.
	waiting context.Context
	endWait context.CancelCauseFunc
}

// awaitCluster joins a cluster and returns the identity for the data directory. It returns datadir.ErrNoCluster
// instead if an operator asks this node to create the cluster.
func (n *instance) awaitCluster(ctx context.Context, nodeID string) (datadir.Identity, error) {
	d := n.discovery
	e := &emptyNode{id: nodeID, cfg: n.cfg, discovery: d}
	e.waiting, e.endWait = context.WithCancelCause(ctx)
	defer e.endWait(nil)

	if err := e.checkCanStart(); err != nil {
		return datadir.Identity{}, err
	}

	// The node must stop reporting that it is empty before it writes its identity file.
	if n.peerPort != nil {
		defer n.peerPort.ServeWaiting(e.describe)()
	}
	defer n.server.AwaitInit(e)()

	joined, err := d.register(e.waiting, d.joinRequest(nodeID, ""), sync.OnceFunc(n.announceEmpty))
	if err == nil {
		e.endWait(errJoined)
	}

	if outcome := context.Cause(e.waiting); outcome == errInitEmpty || outcome == errInitForRestore {
		d.log.Info("creating a new cluster", "for_restore", outcome == errInitForRestore)
		return datadir.Identity{ForRestore: outcome == errInitForRestore}, datadir.ErrNoCluster
	}
	if err != nil {
		return datadir.Identity{}, fmt.Errorf("join %s: %w", strings.Join(d.seeds, ","), err)
	}

	m := joined.Map
	d.joinedMap = m
	d.log.Info("joined", "cluster", m.ClusterID, "node", nodeID)
	return datadir.Identity{
		ClusterID:  m.ClusterID,
		TokenKey:   m.PageKey,
		Shards:     len(m.Shards),
		EpochState: datadir.EpochState{Epoch: joined.Epoch},
	}, nil
}

// announceEmpty tells the operator that the node has found no cluster.
func (n *instance) announceEmpty() {
	n.log.Warn("node is not ready", "reason", backend.ErrNoCluster)
	if n.cfg.Host.OnEmpty != nil {
		n.cfg.Host.OnEmpty(n.info(n.cfg.DataDir, 0))
	}
}

func (e *emptyNode) describe() *peerv1.WaitingNode {
	return &peerv1.WaitingNode{NodeId: e.id, Initializing: e.initializing.Load()}
}

// InitialKeys implements server.EmptyNode.
func (e *emptyNode) InitialKeys() ([]byte, error) { return e.cfg.readInitialKeys() }

// Init implements server.EmptyNode.
func (e *emptyNode) Init(ctx context.Context, forRestore bool) error {
	if err := e.checkSettings(); err != nil {
		return fmt.Errorf("%w: %w", backend.ErrOperationRejected, err)
	}

	if !e.initializing.CompareAndSwap(false, true) {
		return fmt.Errorf("%w: this node is handling another request to create a cluster", backend.ErrPeerUnconfirmed)
	}
	if err := e.checkSeeds(ctx); err != nil {
		e.initializing.Store(false)
		return err
	}

	outcome := errInitEmpty
	if forRestore {
		outcome = errInitForRestore
	}
	e.endWait(outcome)
	if context.Cause(e.waiting) != outcome {
		return fmt.Errorf("%w: this node has stopped waiting for a cluster", backend.ErrPeerUnconfirmed)
	}
	return nil
}

// checkCanStart rejects settings with which the node would wait in vain, or that it would ignore.
func (e *emptyNode) checkCanStart() error {
	if canCreate := e.checkSettings() == nil; canCreate {
		_, err := e.InitialKeys()
		return err
	}

	switch {
	case e.cfg.Shards != 0:
		return configErrorf("shards: cannot be set on a node that joins an existing cluster")
	case len(e.discovery.seeds) == 0:
		return configErrorf("cluster.join: must contain the address of another node")
	}
	return nil
}

// checkSettings returns an error unless the node's settings describe a new cluster.
func (e *emptyNode) checkSettings() error {
	switch c := e.cfg.Cluster; {
	case !c.HasRole(RoleStorage):
		return errors.New("this node is a gateway; send the request to a storage node")
	case c.Join != "" && c.Replication == 0:
		return errors.New("this node has --join but no --replication, so it can only join a cluster; " +
			"send the request to another node, or restart this one with --replication 3")
	}

	schema, err := e.cfg.readSchema()
	if err != nil {
		return err
	}
	return e.cfg.checkFirstSchema(schema)
}

// checkSeeds returns an error unless all seeds are empty. A node that does not respond may have a cluster's data.
func (e *emptyNode) checkSeeds(ctx context.Context) error {
	seeds := e.discovery.seeds
	errs := make([]error, len(seeds))
	var wg sync.WaitGroup
	for i, seed := range seeds {
		wg.Go(func() { errs[i] = e.checkSeed(ctx, seed) })
	}
	wg.Wait()

	// A member's answer is final, so it takes precedence over the silence of another seed.
	for _, err := range errs {
		if errors.Is(err, backend.ErrClusterExists) {
			return err
		}
	}
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

func (e *emptyNode) checkSeed(ctx context.Context, seed string) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	client, err := e.discovery.pool.DialClient(seed)
	if err != nil {
		return fmt.Errorf("%w: %s: %v", backend.ErrPeerUnconfirmed, seed, err)
	}
	defer client.Close()

	// The error is not wrapped, because it would decide what the client sees.
	resp, err := client.Join(ctx, &peerv1.JoinRequest{ClockOnly: true})
	switch peer := resp.GetWaiting(); {
	case err != nil:
		return fmt.Errorf("%w: %s does not respond; start it, or remove it from --join: %v",
			backend.ErrPeerUnconfirmed, seed, err)
	case peer == nil:
		return fmt.Errorf("%w: %s belongs to one, which this node will join, and nothing was changed",
			backend.ErrClusterExists, seed)
	case peer.GetInitializing() && peer.GetNodeId() != e.id: // This node may be listed under another address.
		return fmt.Errorf("%w: %s is handling another request to create a cluster", backend.ErrPeerUnconfirmed, seed)
	}
	return nil
}
