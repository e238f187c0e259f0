package graph

// ReplicaHealth holds the facts about a local replica that health checks need.
type ReplicaHealth struct {
	Shard uint32
	// NotServing, if non-nil, says why the replica does not serve. It is nil for a new replica that
	// is still being copied, because no request depends on that one.
	NotServing error
	// Failed is true if NotServing is a fault that waiting does not resolve.
	Failed bool
	// SlowDisk describes a slow or stalled disk. It is empty otherwise.
	SlowDisk string
	// Stuck is one of the replica's stuck outbox streams, or nil.
	Stuck *StuckOutbox
}

// ReplicaHealth returns the health of the local replicas, ordered by shard. Unlike Status, it does
// not read the store.
func (g *Store) ReplicaHealth() []ReplicaHealth {
	var out []ReplicaHealth
	slowDisk := g.cfg.Node.DiskProblem()
	for id := range g.members {
		if mb := g.members[id].Load(); mb != nil {
			state, err := mb.state()
			out = append(out, ReplicaHealth{
				Shard: uint32(id), NotServing: err, Failed: state == stateFailed, SlowDisk: slowDisk, Stuck: mb.outbox.stuck(),
			})
		} else if err := g.broken[id].Load(); err != nil {
			out = append(out, ReplicaHealth{Shard: uint32(id), NotServing: *err, Failed: true})
		}
	}
	return out
}
