package store

import (
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// found gives the shard its slots of the founding. A replica that joins a shard that was
// split is sent the state, and does not come here. Where it does, since its leader has not
// applied the split yet, and the child is on this node, it stops: what it would write is
// the child's.
func (m *Machine) found(shards int) error {
	o := graph.InitialOwners(shards)
	own := o.OfShard(m.cfg.ID)
	if own == nil {
		return kv.Corruptionf("shard %d at the founding of %d", m.cfg.ID, shards)
	}
	for _, c := range m.others() {
		if c.First <= own.Last && c.Last >= own.First {
			return fmt.Errorf("slots %d to %d are shard %d's on this node: the log begins before a split", c.First, c.Last, c.Shard)
		}
	}
	m.ownersNew = true
	return m.setOwners(o)
}
