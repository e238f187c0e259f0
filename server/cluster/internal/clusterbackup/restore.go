package clusterbackup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/catalog"
)

// Restorer begins a restore in all shards.
type Restorer interface {
	Schema() *graph.Schema
	ObserveFeatureLevel(level uint32)
	BeginRestore(ctx context.Context, position graph.Position, schema []byte) ([]graph.UploadShard, error)
}

// BeginRestore starts a restore. See graph.Schema.Restored for its effect on the schema.
func (c *Coordinator) BeginRestore(
	ctx context.Context, req *pb.BeginRestoreRequest,
) (*pb.BeginRestoreResponse, []graph.UploadShard, error) {
	if err := c.admin.Bootstrapped(); err != nil {
		return nil, nil, err
	}
	if have, need := c.cluster.Map().Level, req.GetLevel(); have < need {
		return nil, nil, fmt.Errorf(
			"%w: the backup requires feature level %d, but the cluster is at level %d: upgrade all nodes first",
			graph.ErrRestore, need, have)
	}
	c.shards.ObserveFeatureLevel(req.GetLevel()) // The shards must have the level before they get the rows.
	backupSchema, err := graph.DecodeSchema(req.GetSchema())
	if err != nil {
		return nil, nil, err
	}
	short, err := c.checkRestoreSpace(ctx, req.GetSlotBytes(), copiesAtBegin)
	if err != nil {
		return nil, nil, err
	}
	for start := time.Now(); ; _ = wait.Sleep(ctx, restoreRetryDelay) {
		current := c.shards.Schema()
		restored := current.Restored(backupSchema)
		encoded := restored.Encode()
		if len(encoded) > catalog.MaxSchema {
			return nil, nil, fmt.Errorf("%w: the backup's schema takes %d bytes (allowed: at most %d)",
				graph.ErrRestore, len(encoded), catalog.MaxSchema)
		}
		revoked, err := revokedGrants(c.cluster.Map(), current, restored)
		if err != nil {
			return nil, nil, err
		}
		shards, err := c.shards.BeginRestore(ctx, graph.Position(req.GetPosition()), encoded)
		if err == nil {
			// The read replicas could return if they were dropped before the restore has begun.
			if err := c.admin.DropReadReplicas(ctx, short); err != nil {
				return nil, nil, err
			}

			res := &pb.BeginRestoreResponse{SchemaChanges: restored.DiffByName(current), RevokedGrants: revoked}
			return res, shards, nil
		}
		if !errors.Is(err, graph.ErrRestore) || ctx.Err() != nil || time.Since(start) > restoreRetryTimeout {
			return nil, nil, err
		}
	}
}

// revokedGrants describes the access that API keys lose if restored replaces current. The keys need
// no change, because they refer to edge types by identity.
func revokedGrants(mp *catalog.Map, current, restored *graph.Schema) (lines []string, err error) {
	keys, err := auth.Parse(mp.Keys)
	for _, k := range keys {
		for _, g := range k.Grants {
			name := current.EdgeNameByIdentity(g.Identity)
			if name != "" && restored.EdgeNameByIdentity(g.Identity) == "" {
				lines = append(lines, fmt.Sprintf("key %s (%s) loses access to edge type %s", k.Name, k.ID, name))
			}
		}
	}
	return lines, err
}

// The shards reject a restore that was planned with an outdated schema, or while they complete
// another one. BeginRestore retries with these settings.
const (
	restoreRetryTimeout = 5 * time.Second
	restoreRetryDelay   = 200 * time.Millisecond
)
