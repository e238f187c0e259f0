package kv

// NumSlots is the number of hash slots. Each key belongs to one slot, and each shard owns a
// contiguous range of slots. The value is part of the storage format.
const NumSlots = 4096
