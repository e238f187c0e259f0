package pagecache

// A doorkeeper remembers the hashes that it has seen recently. It is a Bloom filter that is cleared when it is full,
// as in Einziger, Friedman and Manes, "TinyLFU: A Highly Efficient Cache Admission Policy" (2017). It mistakes about
// one new hash in 200 for an old one. The zero value is empty.
type doorkeeper struct {
	words []uint64
	room  int // the number of hashes that it accepts before it is cleared
}

// hashesPerWord gives each hash 16 bits.
const hashesPerWord = 4

// testAndAdd reports whether d has a hash, and adds it otherwise. After about capacity additions, d forgets them all.
func (d *doorkeeper) testAndAdd(hash uint32, capacity int) bool {
	if d.room == 0 {
		d.words = append(d.words[:0], make([]uint64, capacity/hashesPerWord+1)...)
		d.room = len(d.words) * hashesPerWord
	}

	word := &d.words[uint64(hash)*uint64(len(d.words))>>32]
	bits := uint64(1)<<(hash%64) | 1<<(hash/64%64)
	if *word&bits == bits {
		return true
	}

	*word |= bits
	d.room--
	return false
}
