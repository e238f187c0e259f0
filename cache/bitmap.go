package cache

// A Bitmap covers a range of BitmapNeighbors vertex IDs. Its size, BitmapBytes, is small
// enough that fetching the whole bitmap to test one bit is cheap. A Bitmap with fewer than
// MinBitmapEdges bits set is not worth caching.
const (
	BitmapNeighbors = 2048
	BitmapBytes     = BitmapNeighbors / 8
	MinBitmapEdges  = 20
)

// Bitmap records which vertex IDs in a fixed range appear in an edge list. Bit i,
// counted from the most significant bit of the first byte, represents ID Key.Block*BitmapNeighbors + i.
// Its length is BitmapBytes.
type Bitmap []byte

func (b Bitmap) has(neighbor uint64) bool {
	i := neighbor % BitmapNeighbors
	return b[i/8]&(0x80>>(i%8)) != 0
}

// Set adds a neighbor to a bitmap that is being built.
func (b Bitmap) Set(neighbor uint64) {
	i := neighbor % BitmapNeighbors
	b[i/8] |= 0x80 >> (i % 8)
}
