package counter

import (
	"bytes"
	"hash/maphash"
	"math/bits"
	"sync/atomic"
)

// A rowTable is a hash table of rows with linear probing. One goroutine may add rows while any number of others
// look rows up. Nobody takes a lock, because a row is never removed and a cell is written only once.
type rowTable struct {
	seed maphash.Seed
	// cells has a length that is a power of two. When it is replaced, a reader can finish with the old array,
	// which has every row that was added before the lookup began.
	cells atomic.Pointer[[]rowCell]
}

// A rowCell is free while its hash is 0. The hash is stored last, which makes the row visible to readers.
type rowCell struct {
	hash atomic.Uint64
	row  *bufferedRow
}

// init gives t room for the given number of rows. It must be called before any other method.
func (t *rowTable) init(rows int) {
	const minRows = 4
	t.seed = maphash.MakeSeed()
	t.cells.Store(new(make([]rowCell, 1<<bits.Len(uint(max(rows, minRows)*3/2)))))
}

func (t *rowTable) hash(key []byte) uint64 { return maphash.Bytes(t.seed, key) | 1<<63 }

// find returns the row that has a key, or nil.
func (t *rowTable) find(key []byte, hash uint64) *bufferedRow {
	cells := *t.cells.Load()
	for i := hash; ; i++ {
		cell := &cells[i&uint64(len(cells)-1)]
		switch cell.hash.Load() {
		case 0:
			return nil
		case hash:
			if bytes.Equal(cell.row.key, key) {
				return cell.row
			}
		}
	}
}

// add adds a row whose key is not in t. count is the number of rows that t has so far.
func (t *rowTable) add(r *bufferedRow, hash uint64, count int) {
	cells := *t.cells.Load()
	if count >= len(cells)/4*3 {
		cells = t.grow(cells)
	}
	place(cells, r, hash)
}

func (t *rowTable) grow(old []rowCell) []rowCell {
	cells := make([]rowCell, 2*len(old))
	for i := range old {
		if hash := old[i].hash.Load(); hash != 0 {
			place(cells, old[i].row, hash)
		}
	}

	t.cells.Store(&cells)
	return cells
}

// place puts a row into the first free cell for its hash.
func place(cells []rowCell, r *bufferedRow, hash uint64) {
	for i := hash; ; i++ {
		if cell := &cells[i&uint64(len(cells)-1)]; cell.row == nil {
			cell.row = r
			cell.hash.Store(hash)
			return
		}
	}
}
