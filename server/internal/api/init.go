package api

import (
	"context"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// clusterServer implements liana.v1.Cluster. Its initService is separate, because it runs while Attach
// writes the clusterService.
type clusterServer struct {
	*clusterService
	*initService
}

// initService implements Cluster.InitCluster.
type initService struct {
	create func(ctx context.Context, forRestore bool) error
}

func (s *initService) InitCluster(ctx context.Context, req *pb.InitClusterRequest) (*pb.InitClusterResponse, error) {
	return &pb.InitClusterResponse{}, s.create(ctx, req.GetForRestore())
}
