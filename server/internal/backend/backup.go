package backend

import (
	"context"

	"github.com/lianadb/liana/graph/store"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// Backup reads the state of a cluster for backups and exports, and puts that of a backup in
// its place. The calls are those of liana.v1.Backup.
type Backup interface {
	// Export hands on edges or counters of all shards, as they were at one moment after the
	// call began, and how much was read (0 to 1).
	Export(ctx context.Context, q store.ExportQuery, visit func(part store.Exported, done float64) error) error
	BeginBackup(ctx context.Context) (*pb.BeginBackupResponse, error)
	ReadBackup(ctx context.Context, req *pb.ReadBackupRequest) (*pb.ReadBackupResponse, error)
	KeepBackup(ctx context.Context, req *pb.KeepBackupRequest) error
	BeginRestore(ctx context.Context, req *pb.BeginRestoreRequest) (*pb.BeginRestoreResponse, error)
	StageRestore(ctx context.Context, req *pb.StageRestoreRequest) error
	CommitRestore(ctx context.Context, req *pb.CommitRestoreRequest) error
	GetRestore(ctx context.Context, restore uint64) (*pb.GetRestoreResponse, error)
	DropRestore(ctx context.Context, restore uint64) error
}
