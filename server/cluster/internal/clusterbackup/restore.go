package clusterbackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/catalog"
	"github.com/lianadb/liana/kv/wait"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
)

// Restorer sends the steps of a restore to the shard leaders.
type Restorer interface {
	Schema() *graph.Schema
	BeginRestore(ctx context.Context, id, position uint64, schema []byte) ([]graph.RestoreShard, error)
	StageRestore(ctx context.Context, id uint64, shard uint32, part uint64, last bool, rows []byte) error
	CommitRestore(ctx context.Context, id uint64) error
	RestoreStatus(ctx context.Context, id uint64) ([]graph.RestoreShard, error)
	DropRestore(ctx context.Context, id uint64) error
}

// BeginRestore starts a restore. See graph.Schema.Restored for its effect on the schema.
func (c *Coordinator) BeginRestore(ctx context.Context, req *pb.BeginRestoreRequest) (*pb.BeginRestoreResponse, error) {
	if err := c.admin.Bootstrapped(); err != nil {
		return nil, err
	}
	if have, need := c.cluster.Map().Level, req.GetLevel(); have < need {
		return nil, fmt.Errorf("%w: the backup requires feature level %d, but the cluster is at level %d: upgrade all nodes first",
			graph.ErrRestore, need, have)
	}
	backupSchema, err := graph.DecodeSchema(req.GetSchema())
	if err != nil {
		return nil, err
	}
	if err := c.checkRestoreSpace(ctx, req.GetSlotBytes(), copiesAtBegin); err != nil {
		return nil, err
	}
	for start := time.Now(); ; _ = wait.Sleep(ctx, restoreRetryDelay) {
		current := c.shards.Schema()
		restored := current.Restored(backupSchema)
		encoded := restored.Encode()
		if len(encoded) > catalog.MaxSchema {
			return nil, fmt.Errorf("%w: the backup's schema takes %d bytes (allowed: at most %d)", graph.ErrRestore, len(encoded), catalog.MaxSchema)
		}
		revoked, err := revokedGrants(c.cluster.Map(), current, restored)
		if err != nil {
			return nil, err
		}
		id := rand.Uint64() // Each attempt needs a new restore ID, because a rejected one cannot be reused.
		shards, err := c.shards.BeginRestore(ctx, id, req.GetPosition(), encoded)
		if err == nil {
			return &pb.BeginRestoreResponse{
				Restore: id, Shards: restoreShardsToProto(shards), SchemaChanges: restored.DiffByName(current), RevokedGrants: revoked,
			}, nil
		}
		if !errors.Is(err, graph.ErrRestore) || ctx.Err() != nil || time.Since(start) > restoreRetryTimeout {
			return nil, err
		}
	}
}

// revokedGrants describes the access that API keys lose if restored replaces current. The keys need
// no change, because they refer to edge types by identity.
func revokedGrants(mp *catalog.Map, current, restored *graph.Schema) (lines []string, err error) {
	keys, err := auth.Parse(mp.Keys)
	for _, k := range keys {
		for _, g := range k.Grants {
			if name := current.EdgeNameByIdentity(g.Identity); name != "" && restored.EdgeNameByIdentity(g.Identity) == "" {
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

func restoreShardsToProto(shards []graph.RestoreShard) []*pb.RestoreShard {
	out := make([]*pb.RestoreShard, len(shards))
	for i, s := range shards {
		out[i] = &pb.RestoreShard{Id: s.Shard, FirstSlot: uint32(s.First), LastSlot: uint32(s.Last), Phase: s.Phase.String(), Parts: s.Parts}
	}
	return out
}

// StageRestore writes one part of a backup to a shard's staging area.
func (c *Coordinator) StageRestore(ctx context.Context, req *pb.StageRestoreRequest) error {
	return c.shards.StageRestore(ctx, req.GetRestore(), req.GetShard(), req.GetPart(), req.GetLast(), req.GetRows())
}

// CommitRestore makes the staged data visible. If the commit is rejected, it aborts the restore,
// because a retry could not succeed.
func (c *Coordinator) CommitRestore(ctx context.Context, req *pb.CommitRestoreRequest) error {
	restore := req.GetRestore()
	if noSpace := c.checkRestoreSpace(ctx, req.GetSlotBytes(), copiesAtCommit); noSpace != nil {
		if !errors.Is(noSpace, graph.ErrRestore) {
			return noSpace
		}
		// Abort the restore. DropRestore returns ErrRestore if an earlier request has already committed it.
		if err := c.shards.DropRestore(ctx, restore); !errors.Is(err, graph.ErrRestore) {
			return cmp.Or(err, noSpace)
		}
	}
	err := c.shards.CommitRestore(ctx, restore)
	if errors.Is(err, graph.ErrRestore) {
		_ = c.shards.DropRestore(ctx, restore) // If this fails, the restore expires.
	}
	return err
}

// GetRestore returns the progress of a restore.
func (c *Coordinator) GetRestore(ctx context.Context, restore uint64) (*pb.GetRestoreResponse, error) {
	shards, err := c.shards.RestoreStatus(ctx, restore)
	if err != nil {
		return nil, err
	}
	res := &pb.GetRestoreResponse{Shards: restoreShardsToProto(shards), Done: true}
	for _, s := range shards {
		res.Done = res.Done && s.Phase == graph.RestoreEnded
	}
	return res, nil
}

// DropRestore aborts an uncommitted restore.
func (c *Coordinator) DropRestore(ctx context.Context, restore uint64) error {
	return c.shards.DropRestore(ctx, restore)
}
