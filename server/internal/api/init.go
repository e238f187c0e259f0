package api

import (
	"context"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// adminServer implements liana.v1.Admin. Its initService is separate, because it runs while Attach writes the other.
type adminServer struct {
	*adminService
	*initService
}

// initService implements Admin.InitCluster.
type initService struct {
	create func(ctx context.Context, forRestore bool) error
}

func (s *initService) InitCluster(ctx context.Context, req *pb.InitClusterRequest) (*pb.InitClusterResponse, error) {
	return &pb.InitClusterResponse{}, s.create(ctx, req.GetForRestore())
}
