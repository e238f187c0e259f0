package store

import "github.com/lianadb/liana/graph"

// ReplicaHealth returns the health of the local replicas, ordered by shard. Unlike Status, it does
// not read the store.
func (g *Store) ReplicaHealth() []graph.ReplicaHealth {
	var out []graph.ReplicaHealth
	slowDisk := g.cfg.Node.DiskProblem()
	for id := range g.members {
		if mb := g.members[id].Load(); mb != nil {
			state, err := mb.state()
			out = append(out, graph.ReplicaHealth{
				Shard: uint32(id), NotServing: err, Failed: state == stateFailed, SlowDisk: slowDisk, Stuck: mb.outbox.Stuck(),
			})
		} else if err := g.broken[id].Load(); err != nil {
			out = append(out, graph.ReplicaHealth{Shard: uint32(id), NotServing: *err, Failed: true})
		}
	}
	return out
}
