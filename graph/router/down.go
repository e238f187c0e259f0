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

// isDown reports whether a shard has lost its quorum while another shard still has one. If no shard has one,
// this node may be the one that is cut off, and waiting delays no call that could succeed.
func (r *Router) isDown(shard uint32) bool {
	if r.cfg.IsDown == nil || !r.hasLostQuorum(shard) {
		return false
	}
	return slices.ContainsFunc(r.meta.Owners(), func(d graph.ShardDescriptor) bool { return !r.hasLostQuorum(d.Shard) })
}

// outageOf returns an error if no election can give a shard a leader, because it has stopped or is down.
func (r *Router) outageOf(shard uint32) error {
	if err := r.cfg.Stopped(shard); err != nil {
		return err
	}
	if r.isDown(shard) {
		return graph.ErrShardDown
	}
	return nil
}

// outageOfAll returns the outage of one of the given items if each of them has one, and otherwise nil.
func (r *Router) outageOfAll(indexes []int, slotAt func(i int) graph.Slot) (err error) {
	for _, i := range indexes {
		if err = r.outageOf(r.meta.ShardOf(slotAt(i))); err == nil {
			return nil
		}
	}
	return err
}

// checkDestinations returns an error if the inverse edge of a mutation belongs to a shard that has an outage.
func (r *Router) checkDestinations(s *graph.Schema, ms []graph.Mutation) error {
	if r.cfg.IsDown == nil || len(r.meta.Owners()) == 1 {
		return nil
	}

	hasQuorum := func(shard uint32) bool { return !r.hasLostQuorum(shard) && r.cfg.Stopped(shard) == nil }
	if r.allShards(&r.haveQuorum, hasQuorum) {
		return nil
	}

	for i := range ms {
		if err := r.outageOf(r.meta.ShardOf(graph.SlotOf(destination(s, &ms[i])))); err != nil {
			return err
		}
	}
	return nil
}
