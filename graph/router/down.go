package router

import (
	"slices"

	"github.com/lianadb/liana/graph"
)

// downAttempts is the number of attempts after which a read of a shard that is down fails. They let it try each of
// five voters and as many read replicas, because a remaining copy may be recent enough.
const downAttempts = 12

// hasLostQuorum reports whether most voters of a shard are down. No election can then succeed.
func (r *Router) hasLostQuorum(shard uint32) bool {
	voters := r.cfg.Replicas(shard)

	down := 0
	for _, node := range voters {
		if node != r.cfg.Self && r.cfg.IsDown(node) {
			down++
		}
	}
	return 2*down > len(voters)
}

// isDown reports whether the shard of a slot has lost its quorum while another shard still has one. If no shard
// has one, this node may be the one that is cut off, and waiting delays no call that could succeed.
func (r *Router) isDown(slot graph.Slot) bool {
	if r.cfg.IsDown == nil || !r.hasLostQuorum(r.meta.ShardOf(slot)) {
		return false
	}
	return slices.ContainsFunc(r.meta.Owners(), func(d graph.ShardDescriptor) bool { return !r.hasLostQuorum(d.Shard) })
}

// allDown reports whether each of the given items belongs to a shard that is down.
func (r *Router) allDown(indexes []int, slotAt func(i int) graph.Slot) bool {
	return !slices.ContainsFunc(indexes, func(i int) bool { return !r.isDown(slotAt(i)) })
}

// checkDestinations returns graph.ErrShardDown if the inverse edge of a mutation belongs to a shard that is down.
func (r *Router) checkDestinations(s *graph.Schema, ms []graph.Mutation) error {
	if r.cfg.IsDown == nil || len(r.meta.Owners()) == 1 {
		return nil
	}
	if r.allShards(&r.haveQuorum, func(shard uint32) bool { return !r.hasLostQuorum(shard) }) {
		return nil
	}

	for i := range ms {
		if r.isDown(graph.SlotOf(destination(s, &ms[i]))) {
			return graph.ErrShardDown
		}
	}
	return nil
}
