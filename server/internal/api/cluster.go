package api

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/internal/backend"
)

// clusterService implements the methods of liana.v1.Cluster that need an existing cluster.
type clusterService struct {
	pb.UnimplementedClusterServer
	cluster    backend.Cluster
	promoter   backend.Promoter
	nodeHealth func() health.Node
}

func (s *clusterService) GetCluster(ctx context.Context, _ *pb.GetClusterRequest) (*pb.GetClusterResponse, error) {
	overview, polled := s.cluster.Overview(ctx)
	overview.LastBackupTime = s.cluster.LastBackup()
	addHealth(overview, health.Evaluate(s.nodeHealth(), polled))
	return overview, nil
}

func updateNode(ctx context.Context, node string, change func(context.Context, string) error) error {
	if node == "" {
		return graph.Invalidf("node", "the ID of a cluster node", "is empty")
	}
	return change(ctx, node)
}

func (s *clusterService) DrainNode(ctx context.Context, req *pb.DrainNodeRequest) (*pb.DrainNodeResponse, error) {
	return &pb.DrainNodeResponse{}, updateNode(ctx, req.GetNode(), s.cluster.Drain)
}

func (s *clusterService) ActivateNode(
	ctx context.Context, req *pb.ActivateNodeRequest,
) (*pb.ActivateNodeResponse, error) {
	return &pb.ActivateNodeResponse{}, updateNode(ctx, req.GetNode(), s.cluster.Activate)
}

func (s *clusterService) RemoveNode(ctx context.Context, req *pb.RemoveNodeRequest) (*pb.RemoveNodeResponse, error) {
	return &pb.RemoveNodeResponse{}, updateNode(ctx, req.GetNode(), s.cluster.Remove)
}

func (s *clusterService) SplitShard(
	req *pb.SplitShardRequest, stream grpc.ServerStreamingServer[pb.SplitShardResponse],
) error {
	if at := req.GetAt(); at >= graph.NumSlots {
		return graph.Invalidf("at", fmt.Sprintf("1 to %d, or 0 to split the data in half", graph.NumSlots-1),
			"slot %d is out of range", at)
	}
	return s.cluster.SplitShard(stream.Context(), req.GetShard(), uint16(req.GetAt()), stream.Send)
}

func (s *clusterService) Rebalance(
	req *pb.RebalanceRequest, stream grpc.ServerStreamingServer[pb.RebalanceResponse],
) error {
	return s.cluster.Rebalance(stream.Context(), req.GetDryRun(), stream.Send)
}

func (s *clusterService) SetReplication(
	ctx context.Context, req *pb.SetReplicationRequest,
) (*pb.SetReplicationResponse, error) {
	n := req.GetReplicas()
	if n == 0 || n > 7 || n%2 == 0 {
		return nil, graph.Invalidf("replicas", "1, 3, 5 or 7", "%d is not a supported number of replicas", n)
	}
	return &pb.SetReplicationResponse{}, s.cluster.SetReplication(ctx, int(n))
}

func (s *clusterService) SwitchRegion(
	ctx context.Context, req *pb.SwitchRegionRequest,
) (*pb.SwitchRegionResponse, error) {
	if req.GetRegion() == "" {
		return nil, graph.Invalidf("region", "the name of a standby region", "is empty")
	}
	return &pb.SwitchRegionResponse{}, s.cluster.SwitchRegion(ctx, req.GetRegion())
}

func (s *clusterService) PromoteRegion(
	ctx context.Context, req *pb.PromoteRegionRequest,
) (*pb.PromoteRegionResponse, error) {
	return s.promoter.Promote(ctx, req)
}

func (s *clusterService) ResetClock(ctx context.Context, req *pb.ResetClockRequest) (*pb.ResetClockResponse, error) {
	if req.GetCallerTime() == 0 {
		return nil, graph.Invalidf("caller_time", "the current time in microseconds since 1970", "is missing")
	}
	if err := graph.ValidateTimeUnit("caller_time", req.GetCallerTime(), true); err != nil {
		return nil, err
	}
	return s.cluster.ResetClock(ctx, time.UnixMicro(req.GetCallerTime()))
}

// addHealth sets the health of the cluster and of each node in overview.
func addHealth(overview *pb.GetClusterResponse, report health.Report) {
	overview.Health = report.Proto()
	shards := map[string]map[uint32]bool{} // node ID to the shards that it hosts
	for _, s := range overview.GetShards() {
		for _, r := range slices.Concat(s.GetReplicas(), s.GetReadReplicas()) {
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
