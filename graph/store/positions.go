package store

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// LastChanges tells how far slots of a shard that this node leads have come: in at, one for
// each of slots, the position of its last change, or a later one. It is as a linearizable
// read: what was acknowledged before the call lies at or before these positions.
func (g *Store) LastChanges(ctx context.Context, id uint32, slots []graph.Slot, at []uint64) (timeline uint64, err error) {
	mb, err := g.memberAt(id)
	if err != nil {
		return 0, err
	}
	for _, s := range slots {
		if s >= graph.NumSlots {
			return 0, graph.Invalidf("slots", "slots", "%d", s)
		}
		if err := mb.views.WaitReadable(ctx, s); err != nil {
			return 0, err
		}
	}
	if err := mb.confirm(ctx); err != nil {
		return 0, g.moved(id, err)
	}
	v, err := mb.views.Acquire()
	if err != nil {
		return 0, fmt.Errorf("shard %d: %w", id, err)
	}
	defer v.Release()
	for i, s := range slots {
		if !v.Serves(s) {
			return 0, v.WithOwners(s, g.moved(id, fmt.Errorf("shard %d: slot %d: %w", id, s, kv.ErrNotLeader)))
		}
		at[i] = mb.views.LastChange(s)
	}
	return v.Timeline, nil
}

// LeaderShards returns the claims of the shards that this node leads.
func (g *Store) LeaderShards() []graph.ShardDescriptor {
	var out []graph.ShardDescriptor
	for _, mb := range g.replicas() {
		if !mb.views.IsLeader() {
			continue
		}
		v, err := mb.views.Acquire()
		if err != nil {
			continue
		}
		if v.Descriptor != nil && v.Schema != nil {
			out = append(out, *v.Descriptor)
		}
		v.Release()
	}
	return out
}
