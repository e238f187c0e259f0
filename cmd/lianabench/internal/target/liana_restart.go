package target

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/cenkalti/backoff/v5"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/peer"
)

// StopNode shuts a node down gracefully.
func (c *Cluster) StopNode(node int) error { return c.nodes[node].Stop() }

// AddNode starts another storage node and returns its index. The cluster's sessions do not use it.
func (c *Cluster) AddNode(ctx context.Context) (int, error) {
	name := strconv.Itoa(len(c.nodes) + 1)
	n := &lianaServer{name: c.name + "-" + name, dir: filepath.Join(c.dir, name), opts: c.opts}
	n.opts.Shards = 0
	n.opts.Args = append([]string{"--join", c.nodes[0].peer}, c.opts.Args...)
	c.nodes = append(c.nodes, n)

	if err := n.Restart(ctx); err != nil {
		return 0, err
	}
	return len(c.nodes) - 1, c.Prepare(ctx)
}

// RemoveLastNode undoes AddNode.
func (c *Cluster) RemoveLastNode(ctx context.Context) error {
	last := c.nodes[len(c.nodes)-1]
	o, err := c.overview(ctx)
	if err != nil {
		return err
	}
	id := nodeID(o, last)

	admin := lianav1.NewClusterClient(c.conns[0].Conn())
	if _, err := admin.DrainNode(ctx, &lianav1.DrainNodeRequest{Node: id}); err != nil {
		return err
	}
	err = Poll(ctx, time.Second, bootstrapTimeout, func(ctx context.Context) error {
		_, err := admin.RemoveNode(ctx, &lianav1.RemoveNodeRequest{Node: id})
		return err
	})
	if err != nil {
		return err
	}

	if err := last.Crash(); err != nil {
		return err
	}
	c.nodes = c.nodes[:len(c.nodes)-1]
	return c.Prepare(ctx)
}

func nodeID(o *lianav1.GetClusterResponse, node *lianaServer) string {
	for _, n := range o.GetNodes() {
		if n.GetPeerAddr() == node.peer {
			return n.GetId()
		}
	}
	return ""
}

// HasOnlyReadReplicas reports whether a node has read replicas, and votes in no shard and not in the catalog.
func (c *Cluster) HasOnlyReadReplicas(ctx context.Context, node int) (bool, error) {
	o, err := c.overview(ctx)
	if err != nil {
		return false, err
	}

	id := nodeID(o, c.nodes[node])
	found := false
	isOnNode := func(r *lianav1.ClusterReplica) bool { return r.GetNode() == id }
	for _, s := range o.GetShards() {
		if slices.ContainsFunc(s.GetReplicas(), isOnNode) {
			return false, nil
		}
		found = found || slices.ContainsFunc(s.GetReadReplicas(), isOnNode)
	}
	return found, nil
}

// ChangeLeaders hands the leadership of every data shard to another running voter.
func (c *Cluster) ChangeLeaders(ctx context.Context) error {
	o, err := c.overview(ctx)
	if err != nil {
		return err
	}

	for _, s := range o.GetShards() {
		if s.GetCatalog() {
			continue
		}
		i := slices.IndexFunc(c.nodes, func(n *lianaServer) bool { return nodeID(o, n) == s.GetLeader() })
		if i < 0 {
			return fmt.Errorf("shard %d has no leader", s.GetId())
		}
		if err := c.nodes[i].transferLeadership(ctx, s.GetId()); err != nil {
			return err
		}
	}
	return nil
}

func (s *lianaServer) transferLeadership(ctx context.Context, shard uint32) error {
	conn, err := peer.DialClient(s.peer, nil, nil)
	if err != nil {
		return err
	}

	_, err = conn.ChangeMembers(ctx, &peerv1.ChangeMembersRequest{
		Shard:  shard,
		Change: peerv1.ChangeMembersRequest_CHANGE_TRANSFER_LEADERSHIP,
	})
	return errors.Join(err, conn.Close())
}

// AwaitCaughtUp waits until a restarted node passes the probe for rollouts.
func (c *Cluster) AwaitCaughtUp(ctx context.Context, node int, timeout time.Duration) error {
	n := c.nodes[node]
	return Poll(ctx, 200*time.Millisecond, timeout, func(ctx context.Context) error {
		if err := n.proc.checkRunning(n.name); err != nil {
			return backoff.Permanent(err)
		}
		_, err := n.get(ctx, "/readyz?caught_up")
		return err
	})
}
