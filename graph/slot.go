package graph

import "github.com/lianadb/liana/kv"

// MaxShards is the largest number of shards: one a slot. Their numbers are below it.
const MaxShards = NumSlots

// Keys of the state store, all big-endian, so that they sort as their parts do:
//
//	data      slot [2] | vertex type [2] | vertex id [8] | family [1] | …
//	  0x10    … | edge type [2] | direction [1]                              list head
//	          (direction: OUT, IN, hidden, hidden IN)
//	  0x10    … | edge type [2] | direction [1] | order [1] | page number [4]  list page
//	  0x20    counter row of the vertex
//	  0x21    … | metric [2]                                                 expiry of a metric
//	          slot [2] | 0xFFFD | vertex type [2] | vertex id [8]            mark of a vertex
//	          slot [2] | 0xFFFE | …                                          dedupe rows (kv/counter)
//	          slot [2] | 0xFFFF | key                                        free-form counter
//	local     0xFFF0 [2] | shard [4] | family [1] | …
//	  'm'     meta: timeline, change counter
//	  'y'     schema
//	  'w'     owners of all slots
//	  'f'     family: the shards that this one was one with
//	  't'     totals of edges
//	  'r'     how often the shard was recovered; absent: never
//	  'h'     bounds of the change log, and marks in it; absent: none yet
//	  'k'     derived counters that do not count all vertices yet; absent: none
//	  'x'     the restore that the shard is in, or was in; absent: none ever
//	  'z'     … | key of a data row           row of a state that is to be restored
//	  'b'     … | key of a list head          IN lists in tree form
//	  'c'     … | position [8]                change rows, by the last position in each
//	  'o'     … | shard [4] | position [8]    outbox rows, likewise
//	  's'     … | shard [4]                   outgoing stream: epoch, trimmed
//	  'd'     … | shard [4]                   incoming stream: epoch, cursor
//
// A slot is below 0x1000, so data and local rows never mix, and the slots of a
// shard are one span. Vertex type numbers end at 0xFEFF.

// NumSlots is the number of hash slots. It is part of every data key.
const NumSlots = kv.NumSlots

// Slot is a hash slot: 0 to NumSlots-1.
type Slot uint16

// SlotOf returns the slot of a vertex: the top twelve bits of its mixed type
// and id (the finalizer of splitmix64). Stored keys depend on it.
func SlotOf(v Vertex) Slot {
	return Slot(Mix64(v.ID+uint64(v.Type)*0x9E3779B97F4A7C15) >> 52)
}

// SlotOfKey returns the slot of a free-form counter (FNV-1a, mixed).
func SlotOfKey(key string) Slot {
	h := uint64(0xcbf29ce484222325)
	for i := 0; i < len(key); i++ {
		h = (h ^ uint64(key[i])) * 0x100000001b3
	}
	return Slot(Mix64(h) >> 52)
}

func Mix64(x uint64) uint64 {
	x ^= x >> 30
	x *= 0xbf58476d1ce4e5b9
	x ^= x >> 27
	x *= 0x94d049bb133111eb
	return x ^ x>>31
}
