package cluster

import (
	"fmt"

	"github.com/lianadb/liana/kv/catalog"
	"github.com/lianadb/liana/server/internal/backend"
)

// Bootstrapped returns nil once every shard has had all its voters. Until then it returns
// backend.ErrBootstrapping with what the cluster is waiting for. The node must then report that it
// is not ready and reject data writes, which would be stored on too few nodes.
func (m *Member) Bootstrapped() error {
	mp := m.Map()
	if mp.Version == 0 {
		return fmt.Errorf("%w: the catalog is being created", backend.ErrBootstrapping)
	}
	if !mp.Bootstrapping {
		return nil
	}
	nodes := 0
	for _, n := range mp.Nodes {
		if n.Storage && n.State == catalog.Active {
			nodes++
		}
	}
	if nodes < mp.Replication {
		return fmt.Errorf("%w: %d of %d storage nodes have joined; start the others with --join, "+
			"or run `liana cluster replication --replicas 1`", backend.ErrBootstrapping, nodes, mp.Replication)
	}
	return fmt.Errorf("%w: not every shard has %d voters yet; `liana cluster status` shows the progress",
		backend.ErrBootstrapping, mp.Replication)
}
