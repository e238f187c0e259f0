package target

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/peer"
)

// peerTimeout limits a request to the peer port of a node.
const peerTimeout = 30 * time.Second

func nodeID(o *lianav1.GetClusterResponse, node *lianaServer) string {
	for _, n := range o.GetNodes() {
		if n.GetPeerAddr() == node.peer {
			return n.GetId()
		}
	}
	return ""
}

// GatherLeaders transfers the leadership of all shards and of the catalog to a node. It returns an error until
// that node itself reports that it leads them all, and then returns its terms.
func (c *Cluster) GatherLeaders(ctx context.Context, node int) (map[uint32]uint64, error) {
	o, err := c.overview(ctx)
	if err != nil {
		return nil, err
	}

	id := nodeID(o, c.nodes[node])
	for _, s := range o.GetShards() {
		from := slices.IndexFunc(c.nodes, func(n *lianaServer) bool { return nodeID(o, n) == s.GetLeader() })
		to := slices.IndexFunc(s.GetReplicas(), func(r *lianav1.ClusterReplica) bool { return r.GetNode() == id })
		if from < 0 || to < 0 {
			return nil, fmt.Errorf("shard %d has no leader, or no replica on the node", s.GetId())
		}
		if from == node {
			continue
		}
		if err := c.nodes[from].transferLeadership(ctx, s.GetId(), s.GetReplicas()[to].GetReplica()); err != nil {
			return nil, err
		}
	}

	terms, err := c.LeaderTerms(ctx, node)
	if err != nil {
		return nil, err
	}
	if len(terms) == 0 || len(terms) != len(o.GetShards()) {
		return nil, fmt.Errorf("the node leads %d of %d Raft groups", len(terms), len(o.GetShards()))
	}
	return terms, nil
}

// LeaderTerms asks a node which Raft groups it leads, and returns their terms by shard ID.
func (c *Cluster) LeaderTerms(ctx context.Context, node int) (map[uint32]uint64, error) {
	replicas, err := c.nodes[node].listReplicas(ctx)
	if err != nil {
		return nil, err
	}

	terms := map[uint32]uint64{}
	for _, r := range replicas {
		if r.GetLeader() {
			terms[r.GetShard()] = r.GetTerm()
		}
	}
	return terms, nil
}

// listReplicas asks the node itself, so it needs no quorum.
func (s *lianaServer) listReplicas(ctx context.Context) ([]*peerv1.Replica, error) {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	conn, err := peer.DialClient(s.peer, nil, nil)
	if err != nil {
		return nil, err
	}

	status, err := conn.GetReplicas(ctx)
	return status.GetReplicas(), errors.Join(err, conn.Close())
}

// transferLeadership chooses any other voter if replica is empty.
func (s *lianaServer) transferLeadership(ctx context.Context, shard uint32, replica string) error {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	conn, err := peer.DialClient(s.peer, nil, nil)
	if err != nil {
		return err
	}

	_, err = conn.ChangeMembers(ctx, &peerv1.ChangeMembersRequest{
		Shard:   shard,
		Change:  peerv1.ChangeMembersRequest_CHANGE_TRANSFER_LEADERSHIP,
		Replica: replica,
	})
	return errors.Join(err, conn.Close())
}
