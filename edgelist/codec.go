package edgelist

import (
	"encoding/binary"
	"math/bits"
)

// kind identifies the layout of a page. It is stored in the low bits of the first byte.
type kind uint8

const (
	kindPacked     kind = 1
	kindTree       kind = 2
	kindIDLeaf     kind = 3
	kindTimeLeaf   kind = 4
	kindIDBranch   kind = 5
	kindTimeBranch kind = 6
)

// These flags are stored in the first byte of an encoded page or merge operand.
const (
	flagOperand = 0x80
	flagProps   = 0x40
	flagWeight  = 0x20
	kindMask    = 0x1f
)

// Worst-case encoded sizes, in bytes.
const (
	leafRowBytes   = 8 + 8         // id, time
	branchRowBytes = 8 + 8 + 4 + 8 // id, time, child, count
	propsRowBytes  = 4             // end offset of an edge's properties
	// pageOverhead is the maximum size of a page's metadata: the kind byte, three varints (change count,
	// version and row count), four column headers and one byte for the width of the property offsets.
	pageOverhead = 1 + 3*binary.MaxVarintLen64 + 4*9 + 1
)

// These constants identify the columns in which a page stores its rows.
const (
	colID uint8 = iota
	colTime
	colChild
	colCount
	numCols
)

// columns lists column IDs in stored order. It is a string because a slice cannot be a constant.
type columns string

// columns returns the columns that a page of kind k stores. It returns none for unknown kinds.
func (k kind) columns() columns {
	switch k {
	case kindPacked, kindTree, kindIDLeaf:
		return "\x00\x01" // id, time
	case kindTimeLeaf:
		return "\x01\x00" // time, id
	case kindIDBranch:
		return "\x00\x02\x03" // id, child, count
	case kindTimeBranch:
		return "\x01\x00\x02\x03" // time, id, child, count
	}
	return ""
}

// keyColumns returns the columns that make up the sort key.
func (k kind) keyColumns() columns {
	if k.order() == ByTime {
		return kindTimeLeaf.columns()
	}
	return "\x00" // id
}

func (k kind) order() Order {
	if k == kindTimeLeaf || k == kindTimeBranch {
		return ByTime
	}
	return ByID
}

func (k kind) isHead() bool { return k == kindPacked || k == kindTree }

// operandKind returns the kind of the merge operands for a page of kind k. Both kinds of head take the same
// operands, so an edge can be added without knowing the form of its list.
func (k kind) operandKind() kind {
	if k.isHead() {
		return kindPacked
	}
	return k
}

func (k kind) isBranch() bool { return k == kindIDBranch || k == kindTimeBranch }

// hasProps reports whether entries of this kind can have properties.
func (k kind) hasProps() bool { return !k.isBranch() }

// row is a decoded page entry. Leaves use id, time and props. Branches use child and count, with id
// and time as the separator key.
type row struct {
	id    uint64
	time  int64
	count uint64
	child uint32
	props []byte
}

func (r *row) key(o Order) Key { return o.key(r.time, r.id) }

// col returns the value of column c as an unsigned integer.
func (r *row) col(c uint8) uint64 {
	switch c {
	case colID:
		return r.id
	case colTime:
		return uint64(r.time)
	case colChild:
		return uint64(r.child)
	}
	return r.count
}

// column describes how one column of a block is encoded. off is the byte offset of the first value,
// and width is the size of each value in bytes. Each value is stored as its difference from min.
type column struct {
	min   uint64
	off   uint32
	width uint8
}

// block provides in-place access to the n encoded rows in buf.
type block struct {
	buf      []byte
	n        int
	cols     [numCols]column
	propEnds column // end offset of each row's properties; width is 0 if there are none
	propsOff uint32 // offset of the property data in buf
}

// at returns the value of column c in row i.
func (b *block) at(c uint8, i int) uint64 { return b.read(&b.cols[c], i) }

func (b *block) read(col *column, i int) uint64 {
	w := int(col.width)
	off := int(col.off) + i*w
	if off+8 <= len(b.buf) {
		// If w is 8, the shift yields 0 and subtracting 1 gives a mask of all ones.
		return col.min + binary.LittleEndian.Uint64(b.buf[off:])&(1<<(8*w)-1)
	}
	return col.min + readUint(b.buf[off:off+w])
}

// readUint decodes a little-endian integer of up to eight bytes.
func readUint(b []byte) uint64 {
	var v uint64
	for i, x := range b {
		v |= uint64(x) << (8 * i)
	}
	return v
}

// keyAt returns the sort key of row i for sort order o.
func (b *block) keyAt(o Order, i int) Key {
	if o == ByID {
		return Key{ID: b.at(colID, i)}
	}
	return Key{Time: int64(b.at(colTime, i)), ID: b.at(colID, i)}
}

// rowAt decodes row i. Its properties alias the block.
func (b *block) rowAt(i int) row {
	return row{
		id:    b.at(colID, i),
		time:  int64(b.at(colTime, i)),
		child: uint32(b.at(colChild, i)),
		count: b.at(colCount, i),
		props: b.propsAt(i),
	}
}

// propsAt returns the properties of row i, or nil if it has none.
func (b *block) propsAt(i int) []byte {
	if b.propEnds.width == 0 {
		return nil
	}
	start, end := b.propsRange(i)
	if start == end {
		return nil
	}
	return b.buf[b.propsOff+start : b.propsOff+end : b.propsOff+end]
}

func (b *block) propsRange(i int) (start, end uint32) {
	if b.propEnds.width == 0 {
		return 0, 0
	}
	if i > 0 {
		start = uint32(b.read(&b.propEnds, i-1))
	}
	return start, uint32(b.read(&b.propEnds, i))
}

// propsLen returns the total size of the block's properties.
func (b *block) propsLen() int {
	if b.propEnds.width == 0 || b.n == 0 {
		return 0
	}
	return int(b.read(&b.propEnds, b.n-1))
}

// searchID returns the index of the first row whose ID is at least id, or b.n if there is none.
// The rows must be sorted by ID.
func (b *block) searchID(id uint64) int {
	col := &b.cols[colID]
	buf := b.buf
	width := int(col.width)
	mask := uint64(1)<<(8*width) - 1
	lo := 0
	for n := b.n; n > 0; n /= 2 {
		var v uint64
		if off := int(col.off) + (lo+n/2)*width; off+8 <= len(buf) {
			v = binary.LittleEndian.Uint64(buf[off:off+8]) & mask
		} else {
			v = readUint(buf[off : off+width])
		}
		// Use arithmetic instead of a branch, because the CPU cannot predict this comparison.
		_, less := bits.Sub64(col.min+v, id, 0)
		lo += (n - n/2) & -int(less)
	}
	return lo
}

// lowerBound returns the index of the first row with key >= k, or b.n if there is none.
func (b *block) lowerBound(o Order, k Key) int {
	if o == ByID {
		return b.searchID(k.ID)
	}

	lo, hi := 0, b.n
	for lo < hi {
		mid := int(uint(lo+hi) >> 1)
		t := int64(b.at(colTime, mid))
		less := t < k.Time
		if t == k.Time {
			less = b.at(colID, mid) < k.ID
		}

		if less {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	return lo
}

// reader decodes values from buf. Reading past the end sets the failed flag, which is never cleared.
type reader struct {
	buf    []byte
	off    int
	failed bool
}

func (r *reader) uvarint() uint64 {
	v, n := binary.Uvarint(r.buf[r.off:])
	if n <= 0 {
		r.failed = true
		return 0
	}
	r.off += n
	return v
}

func (r *reader) byte() byte {
	if r.off >= len(r.buf) {
		r.failed = true
		return 0
	}
	r.off++
	return r.buf[r.off-1]
}

func (r *reader) take(n int) []byte {
	if n > len(r.buf)-r.off {
		r.failed = true
		return nil
	}
	r.off += n
	return r.buf[r.off-n : r.off]
}

// readBlock parses a block with the given columns. It takes constant time unless the rows have
// properties.
func (r *reader) readBlock(cols, keys columns, props bool) (b block, err error) {
	n := r.uvarint()
	if r.failed {
		return b, corruptf("truncated entry count")
	}

	b.buf = r.buf
	if n == 0 {
		if props {
			return b, corruptf("block has no entries but is flagged as having edge properties")
		}
		return b, nil
	}

	// Rows have distinct keys, so each row takes at least one byte to encode. A larger row count
	// indicates corruption.
	if n > uint64(len(r.buf)) {
		return b, corruptf("%d entries cannot fit in %d bytes", n, len(r.buf))
	}
	b.n = int(n)

	for i := range len(cols) {
		c := cols[i]
		header := r.byte()
		minlen := int(header >> 4)
		width := header & 15
		maxWidth := 8
		if c == colChild {
			maxWidth = 4
		}
		if minlen > maxWidth || int(width) > maxWidth {
			return b, corruptf("invalid column header %#x", header)
		}

		b.cols[c] = column{min: readUint(r.take(minlen)), width: width}
		if c == colTime {
			b.cols[c].min = unzigzag(b.cols[c].min)
		}
	}

	for i := range len(cols) {
		c := cols[i]
		b.cols[c].off = uint32(r.off)
		r.take(b.n * int(b.cols[c].width))
	}

	keyWidth := 0
	for i := range len(keys) {
		keyWidth += int(b.cols[keys[i]].width)
	}
	keysRepeat := b.n > 1 && keyWidth == 0
	if r.failed || keysRepeat {
		return b, corruptf("page's column data is too short for %d entries", n)
	}

	if props {
		err = r.readProps(&b)
	}
	return b, err
}

func (r *reader) readProps(b *block) error {
	width := r.byte()
	if width < 1 || width > 4 {
		return corruptf("invalid property offset width %d", width)
	}

	b.propEnds = column{off: uint32(r.off), width: width}
	r.take(b.n * int(width))
	if r.failed {
		return corruptf("truncated property offsets")
	}

	b.propsOff = uint32(r.off)
	last := uint64(0)
	for i := range b.n {
		end := b.read(&b.propEnds, i)
		if end < last || end-last > MaxProps {
			return corruptf("entry %d has invalid property end offset %d (previous is %d)", i, end, last)
		}
		last = end
	}

	if last == 0 || last > uint64(len(r.buf)-r.off) {
		return corruptf("invalid property data length %d (%d bytes remain)", last, len(r.buf)-r.off)
	}
	r.take(int(last))
	return nil
}

// byteLen returns the number of bytes needed to store v. Zero needs none.
func byteLen(v uint64) uint8 { return uint8((bits.Len64(v) + 7) / 8) }

func appendUint(dst []byte, v uint64, width uint8) []byte {
	for range width {
		dst = append(dst, byte(v))
		v >>= 8
	}
	return dst
}

// zigzag maps signed integers of small magnitude to small unsigned ones. unzigzag reverses it.
func zigzag(v uint64) uint64   { return v<<1 ^ uint64(int64(v)>>63) }
func unzigzag(v uint64) uint64 { return v>>1 ^ -(v & 1) }
