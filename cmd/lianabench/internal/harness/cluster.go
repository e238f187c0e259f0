package harness

import (
	"cmp"
	"context"
	"errors"
	"os"

	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

// defaultClusterShards is how many shards a cluster has where nothing else is said: one number, so that
// what is compared differs in its voters and nodes only.
const defaultClusterShards = 4

// StartCluster starts a cluster that the lab looks after.
func (h *Harness) StartCluster(ctx context.Context, name string, nodes, replication, shards int) (*System, *target.Cluster, error) {
	dir, err := h.NewDir(name)
	if err != nil {
		return nil, nil, err
	}
	o := h.Config.Liana
	o.Shards = cmp.Or(shards, defaultClusterShards)
	h.Progress.Logf("starting %s: %d nodes, %d voters a shard, %d shards", name, nodes, replication, o.Shards)
	c, err := target.StartCluster(ctx, name, dir, nodes, replication, o)
	if err != nil {
		return nil, nil, errors.Join(err, os.RemoveAll(dir))
	}
	return h.Register(c, dir), c, nil
}
