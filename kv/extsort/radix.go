package extsort

import "math/bits"

const (
	maxDigitBits     = 8
	maxInsertionSort = 16 // largest number of entries for which insertion sort is used
)

// radixSort is a stable most-significant-digit radix sort. Each digit starts at the first bit in
// which the keys differ, so a long common prefix costs nothing. scratch must be as long as entries.
func radixSort(entries, scratch []entry) {
	if len(entries) <= maxInsertionSort {
		insertionSort(entries)
		return
	}

	word, length := firstDifference(entries)
	if length == 0 {
		return
	}

	width := min(maxDigitBits, length, bits.Len(uint(len(entries))))
	shift := uint(length - width)
	mask := uint8(1<<width - 1)

	var offsets [1 << maxDigitBits]uint32
	for i := range entries {
		offsets[uint8(entries[i].key[word]>>shift)&mask]++
	}

	// Convert the count of each digit to the offset at which its bucket starts.
	var start uint32
	for digit, n := range offsets[:1<<width] {
		offsets[digit] = start
		start += n
	}

	for i := range entries {
		next := &offsets[uint8(entries[i].key[word]>>shift)&mask]
		scratch[*next] = entries[i]
		*next++
	}
	copy(entries, scratch)

	start = 0
	for _, end := range offsets[:1<<width] {
		if end-start > 1 {
			radixSort(entries[start:end], scratch)
		}
		start = end
	}
}

// firstDifference returns the index of the first 64-bit word that is not the same in all keys.
// length is the number of bits of that word that remain after the keys' common prefix. It is 0 if
// all keys are equal.
func firstDifference(entries []entry) (word, length int) {
	for word, first := range entries[0].key {
		var differing uint64
		for i := range entries {
			differing |= entries[i].key[word] ^ first
		}
		if differing != 0 {
			return word, bits.Len64(differing)
		}
	}
	return 0, 0
}

func insertionSort(entries []entry) {
	for i := 1; i < len(entries); i++ {
		e := entries[i]
		j := i
		for ; j > 0 && e.key.less(&entries[j-1].key); j-- {
			entries[j] = entries[j-1]
		}
		entries[j] = e
	}
}
