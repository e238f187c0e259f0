package harness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

// PrepareCluster is like PrepareStore for a Liana cluster. It returns a directory with the data of all nodes.
func (h *Harness) PrepareCluster(ctx context.Context, nodes int, o target.LianaOptions, d Dataset) (string, error) {
	base := fmt.Sprintf("cluster-%d-%s-shards-%d-read-replicas-%s-hidden-%d",
		nodes, d.Name, o.Shards, cmp.Or(o.ReadReplicas, "auto"), h.Config.HiddenUsers)
	store, exists, err := h.findStore(base)
	if exists || err != nil {
		return store, err
	}

	dir, err := h.NewDir(base)
	if err != nil {
		return "", err
	}
	o.Cached = false
	o.MemoryMiB = max(o.MemoryMiB, defaultMemoryMiB)
	cluster, err := target.StartCluster(ctx, "store", dir, nodes, o)
	if err != nil {
		return "", err
	}

	_, err = h.Load(ctx, &System{Server: cluster}, d)
	if err := errors.Join(err, cluster.Stop()); err != nil {
		return "", err
	}

	return store, saveStore(dir, store)
}

// CloneCluster returns a copy of a directory from PrepareCluster. A cold copy shares no files with other copies,
// and none of it is in the file cache.
func (h *Harness) CloneCluster(store string, cold bool) (string, error) {
	parent, err := h.NewDir("cluster")
	if err != nil {
		return "", err
	}

	dir := filepath.Join(parent, "nodes")
	if err := clone(store, dir, !cold); err != nil {
		return "", fmt.Errorf("clone the prepared store (--store-dir and --work-dir need one file system): %w", err)
	}
	if cold {
		return dir, evict(dir)
	}
	return dir, nil
}
