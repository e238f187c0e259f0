package countcopy

import (
	"math/bits"
	"math/rand/v2"
	"sync/atomic"
)

// A key has the bits of graph.Vertex.Hash that its partition does not imply, and these flags.
const (
	hashMask = 1<<(64-partitionBits) - 1
	usedFlag = 1 << 63 // the cell is not free
	readFlag = 1 << 62 // the record was read or added since the last sweep
)

// records is a hash table of fixed size with linear probing. Records are never removed from it, only left out of its
// successor. Its readers take no lock, but its writers must exclude each other.
type records struct {
	keys  []atomic.Uint64
	words []atomic.Uint32 // width for each key
	// seed keeps clients from choosing IDs that share a cell.
	seed uint64
	// sequence is odd while a record is being overwritten. A reader can thus tell that it has seen a mix of two.
	sequence atomic.Uint32

	width int
	count int // used only by writers
}

// cellsFor returns the size of a table that has room for n records, and for about an eighth more. One cell is always
// free, and ends every search.
func cellsFor(n int) int { return (n*9+6)/7 + 1 }

// cellBytes returns the memory of a cell with a record of the given width.
func cellBytes(width int) int { return 8 + 4*width }

func newRecords(cells, width int) *records {
	return &records{
		keys:  make([]atomic.Uint64, cells),
		words: make([]atomic.Uint32, cells*width),
		seed:  rand.Uint64() | 1,
		width: width,
	}
}

// isFull reports whether another record would make searches too long.
func (r *records) isFull() bool { return r.count >= len(r.keys)*7/8 }

// firstCell returns the cell at which the search for a hash starts.
func (r *records) firstCell(hash uint64) int {
	cell, _ := bits.Mul64(hash&hashMask*r.seed, uint64(len(r.keys)))
	return int(cell)
}

// prefetch brings the memory where a hash probably is into the CPU's cache.
func (r *records) prefetch(hash uint64) {
	cell := r.firstCell(hash)
	r.keys[cell].Load()
	r.words[cell*r.width].Load()
}

// find returns the cell of a hash, or else the free cell for it.
func (r *records) find(hash uint64) (cell int, found bool) {
	for cell = r.firstCell(hash); ; cell++ {
		if cell == len(r.keys) {
			cell = 0
		}

		key := r.keys[cell].Load()
		if key == 0 || (key^hash)&hashMask == 0 {
			return cell, key != 0
		}
	}
}

// markRead protects a record from the next sweep. It rarely writes, so the cores can share the record's cache line.
func (r *records) markRead(cell int) {
	if r.keys[cell].Load()&readFlag == 0 {
		r.keys[cell].Or(readFlag)
	}
}

// read copies the record of a cell. It returns false if writers have interfered too often.
func (r *records) read(cell int, record []uint32) bool {
	const attempts = 4

	words := r.words[cell*r.width:][:len(record)]
	for range attempts {
		sequence := r.sequence.Load()
		for i := range record {
			record[i] = words[i].Load()
		}
		if sequence%2 == 0 && r.sequence.Load() == sequence {
			return true
		}
	}
	return false
}

// overwrite replaces the words of a cell's record from an offset on.
func (r *records) overwrite(cell, offset int, words []uint32) {
	r.sequence.Add(1)
	r.setWords(cell*r.width+offset, words)
	r.sequence.Add(1)
}

// insert adds a record, which must be absent. The key is stored last, so that no reader finds an incomplete record.
func (r *records) insert(key uint64, record []uint32) {
	cell, _ := r.find(key)
	r.setWords(cell*r.width, record)
	r.keys[cell].Store(key)
	r.count++
}

func (r *records) setWords(first int, words []uint32) {
	for i, word := range words {
		r.words[first+i].Store(word)
	}
}

// all iterates over the keys and their records. A record is valid until the next one.
func (r *records) all(yield func(key uint64, record []uint32) bool) {
	record := make([]uint32, r.width)
	for cell := range r.keys {
		key := r.keys[cell].Load()
		if key == 0 {
			continue
		}

		r.read(cell, record) // It cannot fail, because the caller excludes the writers.
		if !yield(key, record) {
			return
		}
	}
}
