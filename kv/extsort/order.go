package extsort

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"
)

// Order sorts n byte strings in memory, and returns their indexes in ascending order of the strings. Equal strings
// keep their order.
func Order(n int32, key func(index int32) []byte) []int32 {
	entries := make([]entry, 2*int(n))
	entries, scratch := entries[:n], entries[n:]
	for i := range n {
		entries[i] = entry{key: prefixOf(key(i)), value: uint64(i)}
	}
	radixSort(entries, scratch)

	order := make([]int32, n)
	for i := range entries {
		order[i] = int32(entries[i].value)
	}

	// Strings with the same prefix can still differ in their lengths and in their later bytes.
	compare := func(a, b int32) int { return cmp.Or(bytes.Compare(key(a), key(b)), cmp.Compare(a, b)) }
	for start, end := 0, 1; start < len(entries); end++ {
		if end < len(entries) && entries[end].key == entries[start].key {
			continue
		}
		if end-start > 1 {
			slices.SortFunc(order[start:end], compare)
		}
		start = end
	}
	return order
}

// prefixOf returns the first bytes of b as a Key. It pads a short string with zeros.
func prefixOf(b []byte) (k Key) {
	var padded [8 * len(k)]byte
	copy(padded[:], b)
	for i := range k {
		k[i] = binary.BigEndian.Uint64(padded[8*i:])
	}
	return k
}
