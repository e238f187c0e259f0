package rediscache

import (
	"math/bits"

	"github.com/lianadb/liana/cache"
)

// A keyIndex numbers distinct keys in the order in which they are added. It is a hash table with linear probing.
type keyIndex struct {
	keys  []cache.Key
	cells []int32 // an index into keys plus 1, or 0 if the cell is free
}

// reset empties the index and sizes it for at most n keys.
func (x *keyIndex) reset(n int) {
	x.keys = x.keys[:0]
	x.cells = append(x.cells[:0], make([]int32, 1<<bits.Len(uint(n+n/2)))...)
}

// findOrAdd returns the number of k.
func (x *keyIndex) findOrAdd(k *cache.Key) int {
	mask := uint64(len(x.cells) - 1)
	for at := k.Hash() & mask; ; at = (at + 1) & mask {
		if x.cells[at] == 0 {
			x.keys = append(x.keys, *k)
			x.cells[at] = int32(len(x.keys))
		}
		if i := int(x.cells[at]) - 1; x.keys[i] == *k {
			return i
		}
	}
}
