package edgelist

import (
	"bytes"
	"encoding/binary"
	"slices"
	"sync/atomic"
	"unsafe"
)

// Page is one page of an edge list. It consists of encoded rows (the base rows), which are searched
// without being decoded, and a small sorted set of later changes (deltas). On disk, the deltas are
// stored as merge operands. A page is immutable once it has been passed to a Sink.
type Page struct {
	kind      kind
	block             // the base rows
	deltas    []delta // sorted by key, at most one per key
	props     [][]byte
	live      int       // number of entries after applying deltas
	propBytes int       // total size of properties after applying deltas
	weight    int       // number of changes since the page was last rewritten
	version   uint64    // the list's version; set only in a head
	tree      *treeHead // set only if kind is kindTree; the page's own entries are then the tail

	// These are the only fields that readers modify. Only a head uses them.
	sorted atomic.Pointer[sortedTail] // the last result of tailKeys
	memo   atomic.Pointer[[]byte]     // see List.Memoize
}

// treeHead holds the totals and tree roots of a list that is too large for a single page. The totals
// do not include the tail.
type treeHead struct {
	count     uint64 // number of edges
	withProps uint64 // edges that have properties
	propBytes uint64 // total size of properties
	nextPage  uint64 // next unused page number; 2^32 if they are exhausted
	roots     [2]root
	labels    root // root of the label directory; zero if no edge has a label
}

// root locates the root page of a tree. At height 0 the root is a leaf.
type root struct {
	num    uint32
	height uint8
}

// maxHeight limits the number of branch levels in a tree. A valid tree cannot be taller: even with
// only two children per branch, it would run out of 32-bit page numbers.
const maxHeight = 32

// maxEncodedBytes limits the size of a page or operand, so that offsets and row indexes fit in
// their fields.
const maxEncodedBytes = 1<<(32-numDeltaFlags) - 1

// IsOperand reports whether b is a merge operand rather than a page.
func IsOperand(b []byte) bool { return len(b) > 0 && b[0]&flagOperand != 0 }

// DecodePage parses an encoded page. The page retains b, which the caller must not modify. DecodePage
// returns ErrCorrupt for an invalid header or length. It does not verify key order; use Check for that.
func DecodePage(b []byte) (*Page, error) {
	p := new(Page)
	if err := p.decode(b); err != nil {
		return nil, err
	}
	return p, nil
}

func (p *Page) decode(b []byte) error {
	if len(b) == 0 || len(b) > maxEncodedBytes {
		return corruptf("invalid page size %d", len(b))
	}

	p.kind = kind(b[0] & kindMask)
	switch {
	case b[0]&flagOperand != 0:
		return corruptf("expected a page, found a merge operand (header %#x)", b[0])
	case p.kind < kindPacked || p.kind > kindTimeBranch:
		return corruptf("unknown page kind %#x", b[0])
	case b[0]&flagProps != 0 && !p.kind.hasProps():
		return corruptf("page kind %#x cannot have properties", b[0])
	}

	r := reader{buf: b, off: 1}
	if err := p.decodeBody(&r, b[0]); err != nil {
		return err
	}
	if r.failed || r.off != len(b) {
		return corruptf("page of kind %d has %d bytes, expected %d", p.kind, len(b), r.off)
	}
	return nil
}

func (p *Page) decodeBody(r *reader, first byte) (err error) {
	if first&flagWeight != 0 {
		p.weight = clampWeight(r.uvarint())
	}
	if p.kind.isHead() {
		p.version = r.uvarint()
	}
	if r.failed {
		return corruptf("truncated page header")
	}

	if p.block, err = r.readBlock(p.kind.columns(), p.kind.keyColumns(), first&flagProps != 0); err != nil {
		return err
	}
	p.live = p.block.n
	p.propBytes = p.block.propsLen()

	if p.kind == kindTree {
		p.tree = new(treeHead)
		return p.tree.decode(r)
	}
	return nil
}

// clampWeight caps a decoded weight (a count of changes) so that sums of weights cannot overflow.
func clampWeight(v uint64) int { return int(min(v, 1<<30)) }

func (t *treeHead) decode(r *reader) (err error) {
	t.count = r.uvarint()
	t.withProps = r.uvarint()
	t.propBytes = r.uvarint()
	t.nextPage = r.uvarint()

	for o := range t.roots {
		if t.roots[o], err = t.decodeRoot(r, Order(o)); err != nil {
			return err
		}
	}
	if r.off < len(r.buf) {
		if t.labels, err = t.decodeRoot(r, labelIndex); err != nil {
			return err
		}
	}

	if t.nextPage > 1<<32 || t.withProps > t.count {
		return corruptf(
			"head page has an invalid next page number (%d) or edge count (%d with properties, %d in total)",
			t.nextPage, t.withProps, t.count)
	}
	return nil
}

func (t *treeHead) decodeRoot(r *reader, o Order) (root, error) {
	num := r.uvarint()
	height := r.uvarint()
	if num == 0 || num >= t.nextPage || height > maxHeight {
		return root{}, corruptf("invalid root page %d at height %d in the %s tree", num, height, o)
	}
	return root{num: uint32(num), height: uint8(height)}, nil
}

func (r root) append(dst []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(dst, uint64(r.num)), uint64(r.height))
}

// append appends the fields that follow the tail of an encoded tree head. It appends nothing if t is nil.
func (t *treeHead) append(dst []byte) []byte {
	if t == nil {
		return dst
	}
	for _, v := range []uint64{t.count, t.withProps, t.propBytes, t.nextPage} {
		dst = binary.AppendUvarint(dst, v)
	}
	dst = t.roots[ByTime].append(t.roots[ByID].append(dst))
	if t.labels.num != 0 {
		dst = t.labels.append(dst)
	}
	return dst
}

// appendPage appends the encoding of t as a page. A tree head also needs treeHead.append.
func appendPage(dst []byte, weight int, version uint64, t *table) []byte {
	propBytes := t.propsLen()
	first := byte(t.kind)
	if propBytes > 0 {
		first |= flagProps
	}
	if weight > 0 {
		first |= flagWeight
	}

	dst = append(dst, first)
	if weight > 0 {
		dst = binary.AppendUvarint(dst, uint64(weight))
	}
	if t.kind.isHead() {
		dst = binary.AppendUvarint(dst, version)
	}

	dst = t.appendTo(dst, t.kind.columns())
	if propBytes > 0 {
		dst = t.appendPropsTo(dst)
	}
	return dst
}

// sizeBound returns the worst-case encoded size of a page. The bound depends only on the page's
// entries, not on their current encoding. A page therefore splits at the same point whether or not
// the storage engine has applied its merge operands yet.
func sizeBound(k kind, n, propBytes int) int {
	per := leafRowBytes
	if k.isBranch() {
		per = branchRowBytes
	}
	if propBytes > 0 {
		per += propsRowBytes
	}
	return pageOverhead + n*per + propBytes
}

func (p *Page) sizeBound() int { return sizeBound(p.kind, p.live, p.propBytes) }

// IsIDLeaf reports whether p is a leaf of a by-id tree. p may be nil.
func (p *Page) IsIDLeaf() bool { return p != nil && p.kind == kindIDLeaf }

// MemSize returns the approximate number of bytes of memory that p retains.
func (p *Page) MemSize() int {
	n := int(unsafe.Sizeof(*p)) + cap(p.buf) + cap(p.deltas)*int(unsafe.Sizeof(delta{}))
	for _, b := range p.props {
		n += cap(b)
	}
	n += cap(p.props) * int(unsafe.Sizeof([]byte(nil)))
	if p.tree != nil {
		n += int(unsafe.Sizeof(*p.tree))
		n += p.live * int(unsafe.Sizeof(Key{})) // The size must not change when a reader sorts the tail.
	}
	return n + p.memoLimit() // Nor must it change when a reader uses the memo.
}

// Equal reports whether two pages have the same entries and version, regardless of their encoding. A nil
// page equals only another nil page.
func (p *Page) Equal(q *Page) bool { return bytes.Equal(p.canonical(), q.canonical()) }

// canonical returns an encoding of p that depends only on its content.
func (p *Page) canonical() []byte {
	if p == nil {
		return nil
	}
	var t table
	t.reset(p.kind)
	p.appendRows(&t)
	return p.tree.append(appendPage(nil, 0, p.version, &t))
}

// clone returns a modifiable copy of p, without what readers have cached in p. The copy shares p's encoded rows,
// which are immutable.
func (p *Page) clone() *Page {
	c := &Page{
		kind:      p.kind,
		block:     p.block,
		deltas:    append(make([]delta, 0, len(p.deltas)+4), p.deltas...),
		props:     slices.Clip(p.props), // Clip so that appending to c.props cannot modify p's array.
		live:      p.live,
		propBytes: p.propBytes,
		weight:    p.weight,
		version:   p.version,
	}
	if p.tree != nil {
		c.tree = new(*p.tree)
	}
	return c
}
