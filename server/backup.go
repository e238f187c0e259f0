package server

import (
	"context"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/backend"
)

// backupService is liana.v1.Backup.
type backupService struct {
	pb.UnimplementedBackupServer
	*interceptor
}

func (c *interceptor) backup() (backend.Backup, error) {
	if b := c.attached.Load().Backup; b != nil {
		return b, nil
	}
	return nil, backend.ErrNoCluster
}

func (s *backupService) BeginBackup(ctx context.Context, _ *pb.BeginBackupRequest) (*pb.BeginBackupResponse, error) {
	b, err := s.backup()
	if err != nil {
		return nil, err
	}
	return b.BeginBackup(ctx)
}

func (s *backupService) ReadBackup(ctx context.Context, req *pb.ReadBackupRequest) (*pb.ReadBackupResponse, error) {
	b, err := s.backup()
	if err != nil {
		return nil, err
	}
	return b.ReadBackup(ctx, req)
}

func (s *backupService) KeepBackup(ctx context.Context, req *pb.KeepBackupRequest) (*pb.KeepBackupResponse, error) {
	b, err := s.backup()
	if err != nil {
		return nil, err
	}
	return &pb.KeepBackupResponse{}, b.KeepBackup(ctx, req)
}

func (s *backupService) BeginRestore(ctx context.Context, req *pb.BeginRestoreRequest) (*pb.BeginRestoreResponse, error) {
	b, err := s.backup()
	if err != nil {
		return nil, err
	}
	return b.BeginRestore(ctx, req)
}

func (s *backupService) StageRestore(ctx context.Context, req *pb.StageRestoreRequest) (*pb.StageRestoreResponse, error) {
	b, err := s.backup()
	if err != nil {
		return nil, err
	}
	return &pb.StageRestoreResponse{}, b.StageRestore(ctx, req)
}

func (s *backupService) CommitRestore(ctx context.Context, req *pb.CommitRestoreRequest) (*pb.CommitRestoreResponse, error) {
	b, err := s.backup()
	if err != nil {
		return nil, err
	}
	return &pb.CommitRestoreResponse{}, b.CommitRestore(ctx, req)
}

func (s *backupService) GetRestore(ctx context.Context, req *pb.GetRestoreRequest) (*pb.GetRestoreResponse, error) {
	b, err := s.backup()
	if err != nil {
		return nil, err
	}
	return b.GetRestore(ctx, req.GetRestore())
}

func (s *backupService) DropRestore(ctx context.Context, req *pb.DropRestoreRequest) (*pb.DropRestoreResponse, error) {
	b, err := s.backup()
	if err != nil {
		return nil, err
	}
	return &pb.DropRestoreResponse{}, b.DropRestore(ctx, req.GetRestore())
}
