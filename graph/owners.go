package graph

import (
	"fmt"
	"slices"

	"github.com/lianadb/liana/kv"
)

// ShardDescriptor assigns a range of slots to a shard. A split gives both halves the parent's
// version plus one. Of two descriptors for a slot, the higher version is thus the newer one,
// and descriptors can be merged in any order without a clock or the catalog.
type ShardDescriptor struct {
	First, Last Slot // inclusive
	Shard       uint32
	Version     uint32 // version; 0 at bootstrap, incremented by each split
}

// Owns reports whether d contains the slot. A nil descriptor contains none.
func (d *ShardDescriptor) Owns(s Slot) bool { return d != nil && s >= d.First && s <= d.Last }

// Fraction returns the fraction of all slots that d covers.
func (d *ShardDescriptor) Fraction() float64 { return float64(int(d.Last)-int(d.First)+1) / NumSlots }

// Owners maps every slot to the shard that owns it. It is sorted by slot and must not be modified
// once shared.
type Owners []ShardDescriptor

// slotRange returns the inclusive range of slots that the given shard owns in a new cluster with n shards.
func slotRange(id, n uint32) (first, last Slot) {
	return Slot((id*NumSlots + n - 1) / n), Slot(((id+1)*NumSlots+n-1)/n - 1)
}

// InitialOwners divides the slots evenly among the shards of a new cluster.
func InitialOwners(shards int) Owners {
	o := make(Owners, shards)
	for i := range o {
		o[i].Shard = uint32(i)
		o[i].First, o[i].Last = slotRange(uint32(i), uint32(shards))
	}
	return o
}

// OfSlot returns the descriptor that contains a slot.
func (o Owners) OfSlot(s Slot) *ShardDescriptor {
	// This binary search uses a sign mask instead of a branch. Slots are random, so the CPU could
	// not predict the branch.
	i := 0
	for n := len(o); n > 1; n -= n / 2 {
		i += n / 2 &^ ((int(s) - int(o[i+n/2].First)) >> 31)
	}
	return &o[i]
}

// OfShard returns the descriptor of a shard, or nil.
func (o Owners) OfShard(shard uint32) *ShardDescriptor {
	i := slices.IndexFunc(o, func(d ShardDescriptor) bool { return d.Shard == shard })
	if i < 0 {
		return nil
	}
	return &o[i]
}

// Merge returns a copy of o updated with those descriptors that are newer than its own entries. If
// none is newer, it returns o itself.
func (o Owners) Merge(descriptors []ShardDescriptor) Owners {
	if !o.OlderThan(descriptors) {
		return o
	}

	var all [NumSlots]*ShardDescriptor
	put := func(d *ShardDescriptor) {
		for s := d.First; s <= d.Last; s++ {
			if all[s] == nil || all[s].Version < d.Version {
				all[s] = d
			}
		}
	}

	for i := range o {
		put(&o[i])
	}
	for i := range descriptors {
		put(&descriptors[i])
	}

	var out Owners
	for s, d := range all {
		if n := len(out); n > 0 && out[n-1].Shard == d.Shard && out[n-1].Version == d.Version {
			out[n-1].Last = Slot(s)
			continue
		}
		out = append(out, ShardDescriptor{First: Slot(s), Last: Slot(s), Shard: d.Shard, Version: d.Version})
	}

	return out
}

// OlderThan reports whether descriptors has newer ownership information than o for any slot.
func (o Owners) OlderThan(descriptors []ShardDescriptor) bool {
	for i := range descriptors {
		d := &descriptors[i]
		for s := int(d.First); s <= int(d.Last); {
			have := o.OfSlot(Slot(s))
			if have.Version < d.Version {
				return true
			}
			s = int(have.Last) + 1
		}
	}
	return false
}

func validateDescriptors(descriptors []ShardDescriptor) error {
	for _, d := range descriptors {
		if d.First > d.Last || d.Last >= NumSlots || d.Shard >= MaxShards {
			return fmt.Errorf("invalid descriptor for shard %d with slots %d to %d: %w",
				d.Shard, d.First, d.Last, kv.ErrCorruption)
		}
	}
	return nil
}

// SplitOrigin identifies the split that created a shard. Base is the parent shard's position
// at the time of the split. The new shard's history up to Base is in the parent's change log.
type SplitOrigin struct {
	Parent uint32
	Base   Position
}
