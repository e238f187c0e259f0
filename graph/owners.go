package graph

import (
	"fmt"
	"slices"

	"github.com/lianadb/liana/kv"
)

// ShardDescriptor says that a shard owns a range of slots. Gen counts the splits that led to
// it: of two claims to a slot the one with the higher generation is the newer, and
// there are no two of one generation. So claims may come from anywhere, in any order.
type ShardDescriptor struct {
	First, Last Slot // both included
	Shard       uint32
	Gen         uint32 // 0 at the founding
}

func (d *ShardDescriptor) Owns(s Slot) bool { return d != nil && s >= d.First && s <= d.Last }

// Owners are the claims to all slots, ascending. A value that others can see is never
// changed.
//
//	row: version [1] | n × (first slot, shard, generation) (uvarint)
type Owners []ShardDescriptor

// slotRange is the range of slots of shard id of n of a cluster that is being founded.
func slotRange(id, n uint32) (first, last Slot) {
	return Slot((id*NumSlots + n - 1) / n), Slot(((id+1)*NumSlots+n-1)/n - 1)
}

func InitialOwners(shards int) Owners {
	o := make(Owners, shards)
	for i := range o {
		o[i].Shard = uint32(i)
		o[i].First, o[i].Last = slotRange(uint32(i), uint32(shards))
	}
	return o
}

// OfSlot returns the claim to a slot.
func (o Owners) OfSlot(s Slot) *ShardDescriptor {
	i, found := slices.BinarySearchFunc(o, s, func(d ShardDescriptor, s Slot) int { return int(d.First) - int(s) })
	if !found {
		i--
	}
	return &o[i]
}

// OfShard returns the claim of a shard, nil where it has none.
func (o Owners) OfShard(shard uint32) *ShardDescriptor {
	i := slices.IndexFunc(o, func(d ShardDescriptor) bool { return d.Shard == shard })
	if i < 0 {
		return nil
	}
	return &o[i]
}

// Merge returns the owners that o become with newer claims; o itself where none is.
func (o Owners) Merge(descriptors []ShardDescriptor) Owners {
	if !o.OlderThan(descriptors) {
		return o
	}
	var all [NumSlots]*ShardDescriptor
	put := func(d *ShardDescriptor) {
		for s := d.First; s <= d.Last; s++ {
			if all[s] == nil || all[s].Gen < d.Gen {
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
		if n := len(out); n > 0 && out[n-1].Shard == d.Shard && out[n-1].Gen == d.Gen {
			out[n-1].Last = Slot(s)
			continue
		}
		out = append(out, ShardDescriptor{First: Slot(s), Last: Slot(s), Shard: d.Shard, Gen: d.Gen})
	}
	return out
}

// OlderThan reports whether one of the claims is newer than what o has.
func (o Owners) OlderThan(descriptors []ShardDescriptor) bool {
	for i := range descriptors {
		d := &descriptors[i]
		for s := int(d.First); s <= int(d.Last); {
			have := o.OfSlot(Slot(s))
			if have.Gen < d.Gen {
				return true
			}
			s = int(have.Last) + 1
		}
	}
	return false
}

// validateDescriptors says what is wrong with claims that come from elsewhere.
func validateDescriptors(descriptors []ShardDescriptor) error {
	for _, d := range descriptors {
		if d.First > d.Last || d.Last >= NumSlots || d.Shard >= MaxShards {
			return fmt.Errorf("claim of shard %d to slots %d to %d: %w", d.Shard, d.First, d.Last, kv.ErrCorruption)
		}
	}
	return nil
}

// SplitOrigin says of which shard a shard was split off, and up to which position changes of
// its slots are told by the log of that one.
//
//	row: version [1] | parent, base (uvarint)
type SplitOrigin struct {
	Parent uint32
	Base   uint64
}

// Fraction is the part of all slots that is claimed.
func (d *ShardDescriptor) Fraction() float64 { return float64(int(d.Last)-int(d.First)+1) / NumSlots }
