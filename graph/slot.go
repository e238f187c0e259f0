package graph

import (
	"github.com/lianadb/liana/graph/consistency"
	"github.com/lianadb/liana/kv"
)

// NumSlots is the number of hash slots. It must not change, because stored keys contain slots.
const NumSlots = kv.NumSlots

// MaxShards is the maximum number of shards, one per slot. Shard IDs are less than MaxShards.
const MaxShards = NumSlots

// Slot is a hash slot: 0 to NumSlots-1.
type Slot = consistency.Slot

// SlotOf returns the slot of a vertex: the top 12 bits of a hash of its type and ID. The hash must
// not change, because stored keys contain the slot.
func SlotOf(v Vertex) Slot { return SlotOfHash(v.Hash()) }

// SlotOfHash returns the slot of a vertex, given the result of Vertex.Hash.
func SlotOfHash(hash uint64) Slot { return Slot(hash >> 52) }

// typeStride is mixed into the vertex hash, so that vertices with the same ID but different types
// hash differently.
const typeStride = 0x9E3779B97F4A7C15

// Hash returns the hash that determines the slot of v. No two vertices of a type have the same hash.
func (v Vertex) Hash() uint64 { return Mix64(v.ID + v.Type.HashSeed()) }

// HashSeed returns the number that Vertex.Hash adds to the IDs of type t.
func (t VertexType) HashSeed() uint64 { return uint64(t) * typeStride }

// SlotOfKey returns the slot of a counter that is identified by a string key. It hashes the key
// with FNV-1a and Mix64.
func SlotOfKey(key string) Slot {
	h := uint64(0xcbf29ce484222325)
	for i := 0; i < len(key); i++ {
		h = (h ^ uint64(key[i])) * 0x100000001b3
	}
	return Slot(Mix64(h) >> 52)
}

// Mix64 is the finalizer of the SplitMix64 generator. It must not change, because it determines the
// slots in stored keys.
func Mix64(x uint64) uint64 {
	x ^= x >> 30
	x *= 0xbf58476d1ce4e5b9
	x ^= x >> 27
	x *= 0x94d049bb133111eb
	return x ^ x>>31
}
