package backend

import (
	"context"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/snapshot"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

// Backup exports, backs up and restores the data of a cluster. Its backup methods correspond to those
// of liana.tools.v1.Backup.
type Backup interface {
	// Export reads edges or counters from a snapshot of all shards taken after the call starts. It
	// calls visit with each page of data and the fraction of the export that is complete, from 0 to
	// 1.
	Export(ctx context.Context, q snapshot.ExportQuery, visit func(part snapshot.ExportPage, done float64) error) error
	BeginBackup(ctx context.Context) (*toolsv1.BeginBackupResponse, error)
	ReadBackup(ctx context.Context, req *toolsv1.ReadBackupRequest) (*toolsv1.ReadBackupResponse, error)
	RenewBackupLease(ctx context.Context, req *toolsv1.RenewBackupLeaseRequest) error
	// BeginRestore starts a restore and returns the status of the shards.
	BeginRestore(ctx context.Context, req *toolsv1.BeginRestoreRequest) ([]graph.UploadShard, error)
}
