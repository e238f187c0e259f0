package harness

import (
	"cmp"
	"context"
	"errors"
	"os"

	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

// defaultClusterShards is the same for all cluster sizes, so that the compared clusters differ only
// in their numbers of nodes and voters.
const defaultClusterShards = 4

// StartCluster starts and registers a Liana cluster. If shards is 0, the cluster has four shards.
func (h *Harness) StartCluster(
	ctx context.Context, name string, nodes, replication, shards int) (*System, *target.Cluster, error,
) {
	dir, err := h.NewDir(name)
	if err != nil {
		return nil, nil, err
	}
	o := h.Config.Liana
	o.Shards = cmp.Or(shards, defaultClusterShards)
	h.Progress.Logf("starting %s: %d nodes, %d voters per shard, %d shards", name, nodes, replication, o.Shards)
	c, err := target.StartCluster(ctx, name, dir, nodes, replication, o)
	if err != nil {
		return nil, nil, errors.Join(err, os.RemoveAll(dir))
	}
	return h.Register(c, dir), c, nil
}
