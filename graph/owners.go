package graph

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// ShardDescriptor says that a shard owns a range of slots. Gen counts the splits that led to
// it: of two claims to a slot the one with the higher generation is the newer, and
// there are no two of one generation. So claims may come from anywhere, in any order.
type ShardDescriptor struct {
	First, Last Slot // both included
	Shard       uint32
	Gen         uint32 // 0 at the founding
}

func (c *ShardDescriptor) owns(s Slot) bool { return c != nil && s >= c.First && s <= c.Last }

// Owners are the claims to all slots, ascending. A value that others can see is never
// changed.
//
//	row: version [1] | n × (first slot, shard, generation) (uvarint)
type Owners []ShardDescriptor

const ownersVersion = 1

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
	i, found := slices.BinarySearchFunc(o, s, func(c ShardDescriptor, s Slot) int { return int(c.First) - int(s) })
	if !found {
		i--
	}
	return &o[i]
}

// OfShard returns the claim of a shard, nil where it has none.
func (o Owners) OfShard(shard uint32) *ShardDescriptor {
	i := slices.IndexFunc(o, func(c ShardDescriptor) bool { return c.Shard == shard })
	if i < 0 {
		return nil
	}
	return &o[i]
}

// Merge returns the owners that o become with newer claims; o itself where none is.
func (o Owners) Merge(claims []ShardDescriptor) Owners {
	if !o.OlderThan(claims) {
		return o
	}
	var all [NumSlots]*ShardDescriptor
	put := func(c *ShardDescriptor) {
		for s := c.First; s <= c.Last; s++ {
			if all[s] == nil || all[s].Gen < c.Gen {
				all[s] = c
			}
		}
	}
	for i := range o {
		put(&o[i])
	}
	for i := range claims {
		put(&claims[i])
	}
	var out Owners
	for s, c := range all {
		if n := len(out); n > 0 && out[n-1].Shard == c.Shard && out[n-1].Gen == c.Gen {
			out[n-1].Last = Slot(s)
			continue
		}
		out = append(out, ShardDescriptor{First: Slot(s), Last: Slot(s), Shard: c.Shard, Gen: c.Gen})
	}
	return out
}

// OlderThan reports whether one of the claims is newer than what o has.
func (o Owners) OlderThan(claims []ShardDescriptor) bool {
	for i := range claims {
		c := &claims[i]
		for s := int(c.First); s <= int(c.Last); {
			have := o.OfSlot(Slot(s))
			if have.Gen < c.Gen {
				return true
			}
			s = int(have.Last) + 1
		}
	}
	return false
}

func encodeOwners(o Owners) []byte {
	b := []byte{ownersVersion}
	for _, c := range o {
		b = binary.AppendUvarint(b, uint64(c.First))
		b = binary.AppendUvarint(b, uint64(c.Shard))
		b = binary.AppendUvarint(b, uint64(c.Gen))
	}
	return b
}

// decodeOwners reads what encode wrote.
func decodeOwners(b []byte) (Owners, error) {
	d := wire.Decoder{Rest: b}
	if v := d.Byte(); v != ownersVersion && d.Err == nil {
		d.Failf("owners: version %d", v)
	}
	var o Owners
	for len(d.Rest) > 0 {
		c := ShardDescriptor{First: decodeSlot(&d), Last: NumSlots - 1, Shard: d.Uint32(), Gen: d.Uint32()}
		if n := len(o); d.Err == nil && n > 0 && o[n-1].First >= c.First || c.Shard >= MaxShards {
			d.Failf("owners: out of order, or of shard %d", c.Shard)
		} else if n > 0 {
			o[n-1].Last = c.First - 1
		}
		o = append(o, c)
	}
	if d.Err == nil && (len(o) == 0 || o[0].First != 0) {
		d.Failf("owners: not of all slots")
	}
	if d.Err != nil {
		return nil, d.Err
	}
	return o, nil
}

// validateDescriptors says what is wrong with claims that come from elsewhere.
func validateDescriptors(claims []ShardDescriptor) error {
	for _, c := range claims {
		if c.First > c.Last || c.Last >= NumSlots || c.Shard >= MaxShards {
			return fmt.Errorf("claim of shard %d to slots %d to %d: %w", c.Shard, c.First, c.Last, kv.ErrCorruption)
		}
	}
	return nil
}

// shardOf returns the shard that owns a slot, as far as this node knows.
func (md *Metadata) shardOf(s Slot) uint32 { return md.owners.Load().OfSlot(s).Shard }

// ObserveOwners is Learn for what a shard's state says.
func (md *Metadata) ObserveOwners(o Owners) {
	_ = md.ObserveDescriptors(o) // claims of a state are sound
}

// ObserveDescriptors tells this node who owns slots. Older claims than it knows change nothing.
func (md *Metadata) ObserveDescriptors(claims []ShardDescriptor) error {
	if err := validateDescriptors(claims); err != nil {
		return err
	}
	for {
		old := md.owners.Load()
		next := old.Merge(claims)
		if len(next) == len(*old) && &next[0] == &(*old)[0] || md.owners.CompareAndSwap(old, &next) {
			return nil
		}
	}
}

// found gives the shard its slots of the founding. A replica that joins a shard that was
// split is sent the state, and does not come here. Where it does, since its leader has not
// applied the split yet, and the child is on this node, it stops: what it would write is
// the child's.
func (m *Machine) found(shards int) error {
	o := InitialOwners(shards)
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
