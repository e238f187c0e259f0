package cluster

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/epoch"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
)

// service implements the Cluster gRPC service that nodes call on each other.
type service struct {
	peerv1.UnimplementedClusterServer
	catalog  *catalogClient
	replicas *localReplicas
	reporter *reporter
	epoch    epoch.Epoch
	stopping atomic.Bool
}

// Join registers the calling node, unless it belongs to another cluster. The caller detects that
// case from the returned map.
func (s *service) Join(ctx context.Context, req *peerv1.JoinRequest) (*peerv1.JoinResponse, error) {
	if err := s.catalog.waitForInitialMap(ctx); err != nil {
		return nil, err
	}
	if req.GetClockOnly() {
		return &peerv1.JoinResponse{Clock: encodeReading(s.reporter.clock.Reading())}, nil
	}
	if id := req.GetClusterId(); id == "" || id == s.catalog.maps.Map().ClusterID {
		if err := s.register(ctx, req); err != nil {
			return nil, err
		}
	}
	// The returned cluster map may not list the joining node yet. That is harmless, because the node
	// can start without its own entry.
	return &peerv1.JoinResponse{Map: s.catalog.maps.Map().Encode(), Epoch: s.epoch.String()}, nil
}

// register adds the node to the cluster map and starts the removal of any node that it replaces. If
// the second step fails, the node repeats its request.
func (s *service) register(ctx context.Context, req *peerv1.JoinRequest) error {
	node := catalog.NodeFromProto(req.GetNode())
	err := s.catalog.edit(ctx, catalog.AnyVersion, catalog.NewRegisterNode(node))
	if err != nil {
		return err
	}
	if req.GetClusterId() != "" {
		return nil
	}

	return s.catalog.retryIfStale(ctx, func() error {
		mp := s.catalog.maps.Map()
		for _, id := range replacedNodes(mp, node) {
			if err := s.catalog.edit(ctx, mp.Version, catalog.NewSetNodeState(id, catalog.Leaving)); err != nil {
				return err
			}
			s.catalog.log.Info("removing a node that lost its data", "node", id, "replacement", node.ID,
				"addr", node.PeerAddr)
		}
		return nil
	})
}

// WatchMap streams cluster map updates. It fails if this node has no contact with the catalog
// leader. Otherwise, two nodes that are cut off from the leader could watch each other forever and
// never see an update.
func (s *service) WatchMap(req *peerv1.WatchMapRequest, stream peerv1.Cluster_WatchMapServer) error {
	have := req.GetHaveVersion()
	for {
		select {
		case <-s.catalog.maps.NewerThan(have):
		case <-time.After(livenessTimeout):
			if !s.catalog.replica.hasLeaderContact() {
				return fmt.Errorf("%w: the node has no contact with the catalog leader", graph.ErrUnreachable)
			}
			continue
		case <-stream.Context().Done():
			return stream.Context().Err()
		}

		m := s.catalog.maps.Map()
		if err := stream.Send(&peerv1.WatchMapResponse{Map: m.Since(have).Encode()}); err != nil {
			return err
		}
		have = m.Version
	}
}

func (s *service) Propose(ctx context.Context, req *peerv1.ProposeRequest) (*peerv1.ProposeResponse, error) {
	res, err := s.catalog.replica.propose(ctx, req.GetCommand())
	if err != nil {
		return nil, err
	}
	return resultToProto(res), nil
}

func (s *service) PrepareReplica(
	_ context.Context, req *peerv1.PrepareReplicaRequest,
) (*peerv1.PrepareReplicaResponse, error) {
	replica, err := s.replicas.prepare(req.GetShard())
	return &peerv1.PrepareReplicaResponse{Replica: replica}, err
}

func (s *service) DestroyReplica(
	_ context.Context, req *peerv1.DestroyReplicaRequest,
) (*peerv1.DestroyReplicaResponse, error) {
	return &peerv1.DestroyReplicaResponse{}, s.replicas.destroy(req.GetShard(), req.GetReplica())
}

func (s *service) ChangeMembers(
	ctx context.Context, req *peerv1.ChangeMembersRequest,
) (*peerv1.ChangeMembersResponse, error) {
	return &peerv1.ChangeMembersResponse{}, s.replicas.changeMembers(ctx, req)
}

func (s *service) SplitShard(ctx context.Context, req *peerv1.SplitShardRequest) (*peerv1.SplitShardResponse, error) {
	at, err := s.replicas.split(ctx, req)
	return &peerv1.SplitShardResponse{At: uint32(at)}, err
}

func (s *service) GetReplicas(context.Context, *peerv1.GetReplicasRequest) (*peerv1.GetReplicasResponse, error) {
	if s.stopping.Load() {
		return nil, fmt.Errorf("%w: the node is shutting down", graph.ErrUnreachable)
	}
	return s.reporter.report()
}
