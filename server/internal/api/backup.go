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

func (s *backupService) BeginRestore(ctx context.Context, req *pb.BeginRestoreRequest) (*pb.BeginRestoreResponse, error) {
	resp, err := s.backup.BeginRestore(ctx, req)
	if err == nil {
		resp.SchemaChanges = abbreviate(resp.GetSchemaChanges(), maxListedChanges)
	}
	return resp, err
}

func (s *backupService) StageRestore(ctx context.Context, req *pb.StageRestoreRequest) (*pb.StageRestoreResponse, error) {
	return &pb.StageRestoreResponse{}, s.backup.StageRestore(ctx, req)
}

func (s *backupService) CommitRestore(ctx context.Context, req *pb.CommitRestoreRequest) (*pb.CommitRestoreResponse, error) {
	return &pb.CommitRestoreResponse{}, s.backup.CommitRestore(ctx, req)
}

func (s *backupService) GetRestore(ctx context.Context, req *pb.GetRestoreRequest) (*pb.GetRestoreResponse, error) {
	return s.backup.GetRestore(ctx, req.GetRestore())
}

func (s *backupService) DropRestore(ctx context.Context, req *pb.DropRestoreRequest) (*pb.DropRestoreResponse, error) {
	return &pb.DropRestoreResponse{}, s.backup.DropRestore(ctx, req.GetRestore())
}
