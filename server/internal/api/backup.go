package api

import (
	"context"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/backend"
)

// backupService implements liana.v1.Backup.
type backupService struct {
	pb.UnimplementedBackupServer
	backup  backend.Backup
	cluster backend.Cluster
}

func (s *backupService) BeginBackup(ctx context.Context, _ *pb.BeginBackupRequest) (*pb.BeginBackupResponse, error) {
	return s.backup.BeginBackup(ctx)
}

func (s *backupService) ReadBackup(ctx context.Context, req *pb.ReadBackupRequest) (*pb.ReadBackupResponse, error) {
	return s.backup.ReadBackup(ctx, req)
}

func (s *backupService) KeepBackup(ctx context.Context, req *pb.KeepBackupRequest) (*pb.KeepBackupResponse, error) {
	return &pb.KeepBackupResponse{}, s.backup.KeepBackup(ctx, req)
}

func (s *backupService) RecordBackup(ctx context.Context, _ *pb.RecordBackupRequest) (*pb.RecordBackupResponse, error) {
	return &pb.RecordBackupResponse{}, s.cluster.RecordBackup(ctx)
}
