package api

import (
	"context"
	"fmt"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/internal/backend"
)

// clusterService implements liana.v1.Cluster.
type clusterService struct {
	pb.UnimplementedClusterServer
	cluster    backend.Cluster // may be nil
	nodeHealth func() health.Node
}

func (s *clusterService) GetCluster(ctx context.Context, _ *pb.GetClusterRequest) (*pb.GetClusterResponse, error) {
	if s.cluster == nil {
		return nil, backend.ErrNoCluster
	}
	overview, polled := s.cluster.Overview(ctx)
	addHealth(overview, health.Evaluate(s.nodeHealth(), polled))
	return overview, nil
}

func (s *clusterService) updateNode(
	ctx context.Context, node string, change func(backend.Cluster, context.Context, string) error,
) error {
	if node == "" {
		return invalidField("node", "the ID of a cluster node", "is empty")
	}
	if s.cluster == nil {
		return backend.ErrNoCluster
	}
	return change(s.cluster, ctx, node)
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
	if s.cluster == nil {
		return backend.ErrNoCluster
	}
	if at := req.GetAt(); at >= graph.NumSlots {
		return &graph.InvalidError{
			Field: "at", Limit: fmt.Sprintf("1 to %d, or 0 to split the data in half", graph.NumSlots-1), Msg: fmt.Sprint(at),
		}
	}
	return s.cluster.SplitShard(stream.Context(), req.GetShard(), uint16(req.GetAt()), stream.Send)
}

func (s *clusterService) Rebalance(req *pb.RebalanceRequest, stream grpc.ServerStreamingServer[pb.RebalanceResponse]) error {
	if s.cluster == nil {
		return backend.ErrNoCluster
	}
	return s.cluster.Rebalance(stream.Context(), req.GetDryRun(), stream.Send)
}

func (s *clusterService) SetReplication(ctx context.Context, req *pb.SetReplicationRequest) (*pb.SetReplicationResponse, error) {
	n := req.GetReplicas()
	if n == 0 || n > 7 || n%2 == 0 {
		return nil, invalidField("replicas", "1, 3, 5 or 7", "%d", n)
	}
	if s.cluster == nil {
		return nil, backend.ErrNoCluster
	}
	return &pb.SetReplicationResponse{}, s.cluster.SetReplication(ctx, int(n))
}

// addHealth adds a report to an overview of the cluster.
func addHealth(overview *pb.GetClusterResponse, report health.Report) {
	overview.Health = report.Proto()
	shards := map[string]map[uint32]bool{} // by node
	for _, s := range overview.GetShards() {
		for _, r := range s.GetReplicas() {
			if shards[r.GetNode()] == nil {
				shards[r.GetNode()] = map[uint32]bool{}
			}
			shards[r.GetNode()][s.GetId()] = true
		}
	}
	for _, n := range overview.GetNodes() {
		n.Health = health.Unknown.String()
		if n.GetReachable() {
			n.Health = report.NodeState(n.GetId(), shards[n.GetId()]).String()
		}
	}
}
