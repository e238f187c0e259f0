package server

import (
	"context"
	"fmt"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/internal/backend"
)

// clusterService is liana.v1.Cluster.
type clusterService struct {
	pb.UnimplementedClusterServer
	*interceptor
}

func (s *clusterService) cluster() (backend.Cluster, error) {
	if c := s.attached.Load().Cluster; c != nil {
		return c, nil
	}
	return nil, backend.ErrNoCluster
}

func (s *clusterService) GetCluster(ctx context.Context, _ *pb.GetClusterRequest) (*pb.GetClusterResponse, error) {
	c, err := s.cluster()
	if err != nil {
		return nil, err
	}
	overview, polled := c.Overview(ctx)
	addHealth(overview, health.Evaluate(s.attached.Load().NodeHealth(), polled))
	return overview, nil
}

// updateNode makes a change that concerns one node.
func (s *clusterService) updateNode(ctx context.Context, node string, change func(backend.Cluster, context.Context, string) error) error {
	if node == "" {
		return invalidField("node", "the id of a node of the cluster", "is empty")
	}
	c, err := s.cluster()
	if err != nil {
		return err
	}
	return change(c, ctx, node)
}

func (s *clusterService) DrainNode(ctx context.Context, req *pb.DrainNodeRequest) (*pb.DrainNodeResponse, error) {
	return &pb.DrainNodeResponse{}, s.updateNode(ctx, req.GetNode(), backend.Cluster.Drain)
}

func (s *clusterService) ActivateNode(ctx context.Context, req *pb.ActivateNodeRequest) (*pb.ActivateNodeResponse, error) {
	return &pb.ActivateNodeResponse{}, s.updateNode(ctx, req.GetNode(), backend.Cluster.Activate)
}

func (s *clusterService) RemoveNode(ctx context.Context, req *pb.RemoveNodeRequest) (*pb.RemoveNodeResponse, error) {
	return &pb.RemoveNodeResponse{}, s.updateNode(ctx, req.GetNode(), backend.Cluster.Remove)
}

func (s *clusterService) SplitShard(req *pb.SplitShardRequest, stream grpc.ServerStreamingServer[pb.SplitShardResponse]) error {
	c, err := s.cluster()
	if err != nil {
		return err
	}
	if at := req.GetAt(); at >= graph.NumSlots {
		return &graph.InvalidError{
			Field: "at", Limit: fmt.Sprintf("1 to %d, or 0 for the middle", graph.NumSlots-1), Msg: fmt.Sprint(at),
		}
	}
	return c.SplitShard(stream.Context(), req.GetShard(), uint16(req.GetAt()), stream.Send)
}

func (s *clusterService) Rebalance(req *pb.RebalanceRequest, stream grpc.ServerStreamingServer[pb.RebalanceResponse]) error {
	c, err := s.cluster()
	if err != nil {
		return err
	}
	return c.Rebalance(stream.Context(), req.GetDryRun(), stream.Send)
}

func (s *clusterService) SetReplication(ctx context.Context, req *pb.SetReplicationRequest) (*pb.SetReplicationResponse, error) {
	n := req.GetReplicas()
	if n == 0 || n > 7 || n%2 == 0 {
		return nil, invalidField("replicas", "1, 3, 5 or 7", "%d", n)
	}
	c, err := s.cluster()
	if err != nil {
		return nil, err
	}
	return &pb.SetReplicationResponse{}, c.SetReplication(ctx, int(n))
}
