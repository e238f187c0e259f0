package clusterbackup

import (
	"context"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	"github.com/lianadb/liana/server/catalog"
)

// Restorer begins a restore in all shards.
type Restorer interface {
	Schema() *graph.Schema
	ObserveFeatureLevel(level uint32)
	BeginRestore(ctx context.Context, position graph.Position, schema []byte) ([]graph.UploadShard, error)
}

// BeginRestore implements backend.Backup.
func (c *Coordinator) BeginRestore(ctx context.Context, req *toolsv1.BeginRestoreRequest) ([]graph.UploadShard, error) {
	if err := c.admin.Bootstrapped(); err != nil {
		return nil, err
	}
	if have, need := c.cluster.Map().Level, req.GetLevel(); have < need {
		return nil, fmt.Errorf(
			"%w: the backup requires feature level %d, but the cluster is at level %d: upgrade all nodes first",
			graph.ErrRestore, need, have)
	}

	schema, err := graph.DecodeSchema(req.GetSchema())
	if err != nil {
		return nil, err
	}
	encoded := c.shards.Schema().Restored(schema, time.Now().UnixMicro()).Encode()
	if len(encoded) > catalog.MaxSchema {
		return nil, fmt.Errorf("%w: the backup's schema takes %d bytes (allowed: at most %d)",
			graph.ErrRestore, len(encoded), catalog.MaxSchema)
	}

	if err := c.checkRestoreSpace(ctx, req.GetSlotBytes()); err != nil {
		return nil, err
	}

	c.shards.ObserveFeatureLevel(req.GetLevel()) // The shards must have the level before they get the rows.
	return c.shards.BeginRestore(ctx, graph.Position(req.GetPosition()), encoded)
}
