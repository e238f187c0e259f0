package edgelist

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// A Builder builds lists bottom-up from sorted edges. It holds one page per tree level in memory,
// regardless of the length of a list.
//
// To build a list, call Add for each edge in ascending order of neighbor ID. If IsTree then reports
// true, the list also needs a tree that is sorted by time, so call AddByTime for the same edges in
// ByTime order, and then StartLabel for each distinct label of the edges. Finish completes the list and
// prepares the Builder for the next one. After an error, the Builder must not be used.
type Builder struct {
	opt  Options
	emit func(PageID, []byte) error

	head   treeHead
	order  Order // sort order of the tree that is being built
	added  uint64
	last   Key
	levels [maxHeight + 1]builderLevel
	buf    []byte

	unindexed uint64        // labels of the added edges that are not in the label index yet
	index     *indexBuilder // nil until the list's first StartLabel
	parent    *Builder      // set if this Builder builds part of another's label index
}

// indexBuilder builds the label index of a list.
type indexBuilder struct {
	directory, edges *Builder
	label            []byte // the current label
	hash             [3]uint64
}

// builderLevel holds the entries of one tree level that are not in a page yet.
type builderLevel struct {
	rows      table
	propBytes int
	hasPages  bool
}

// NewBuilder returns a Builder that passes each encoded page to emit, which must not retain it.
// The tree pages of a list are emitted in ascending order of PageID, followed by the head page.
func NewBuilder(opt Options, emit func(id PageID, value []byte) error) *Builder {
	b := &Builder{opt: opt, emit: emit, head: treeHead{nextPage: 1}}
	b.startTree(ByID)
	return b
}

func (b *Builder) startTree(o Order) {
	b.order = o
	b.added = 0
	b.startLevel(0)
}

func (b *Builder) startLevel(height uint8) {
	l := &b.levels[height]
	l.rows.reset(nodeKind(b.order, height))
	l.propBytes = 0
	l.hasPages = false
}

// Add adds the next edge in ByID order. It copies e.Props.
func (b *Builder) Add(e Edge) error {
	if len(e.Props) > MaxProps {
		return fmt.Errorf("%w: %d bytes exceeds the limit of %d", ErrPropsTooLarge, len(e.Props), MaxProps)
	}
	b.head.count++
	b.head.countProps(nil, e.Props)
	for range labelsOf(e.Props).distinct {
		b.unindexed++
	}
	return b.addEdge(new(newRow(e)))
}

// IsTree reports whether the edges that were added so far need more than one page.
func (b *Builder) IsTree() bool {
	tooLongToInline := b.parent != nil && b.head.count > maxInlineEdges
	return b.head.nextPage > 1 || tooLongToInline
}

// AddByTime adds the next edge in ByTime order. It copies e.Props.
func (b *Builder) AddByTime(e Edge) error {
	if b.order == ByID {
		if err := b.finishTree(); err != nil {
			return err
		}
		b.startTree(ByTime)
	}
	return b.addEdge(new(newRow(e)))
}

// StartLabel returns a Builder for the edges that have label. The caller must use it to build one list
// of those edges, without properties and with version 0, before it uses b again. The labels must be in
// ascending order of LabelHash.
func (b *Builder) StartLabel(label []byte) (*Builder, error) {
	if b.index == nil {
		if err := b.finishByTime(); err != nil {
			return nil, err
		}
		emit := b.emitIndexPage
		b.index = &indexBuilder{directory: NewBuilder(b.opt, emit), edges: NewBuilder(b.opt, emit)}
		b.index.directory.parent, b.index.edges.parent = b, b
	}
	x := b.index
	hash := LabelHash(label)
	if slices.Compare(hash[:], x.hash[:]) <= 0 {
		return nil, fmt.Errorf("edgelist: label %q is a duplicate or is not in hash order", label)
	}
	x.label = append(x.label[:0], label...)
	x.hash = hash
	return x.edges, nil
}

// emitIndexPage emits a page of the label index. The head of a label's list becomes a directory entry.
func (b *Builder) emitIndexPage(id PageID, value []byte) error {
	if id != (PageID{}) {
		return b.emit(PageID{Order: labelIndex, Num: id.Num}, value)
	}
	count, err := DecodeCount(value)
	if err != nil {
		return err
	}
	b.unindexed -= count
	e := labelEntry{firstKey(b.index.label), count, b.index.label, value}
	directory := b.index.directory
	if directory.added > 0 && sameHash(directory.last.ID, e.key) {
		e.key = directory.last.ID + 1
	}
	r := e.row()
	return directory.addEdge(&r)
}

func (b *Builder) addEdge(r *row) error {
	k := r.key(b.order)
	if b.added > 0 && b.order.compare(b.last, k) >= 0 {
		return fmt.Errorf("edgelist: the edge to neighbor %d is a duplicate or is not in %s order", r.id, b.order)
	}
	b.last = k
	b.added++
	return b.addRow(0, r)
}

func (b *Builder) addRow(height uint8, r *row) error {
	l := &b.levels[height]
	l.rows.append(r)
	l.propBytes += len(r.props)
	limit := b.opt.SplitEntries
	if height > 0 {
		limit = b.opt.MaxChildren
	}
	for l.rows.n > limit || sizeBound(l.rows.kind, l.rows.n, l.propBytes) > b.opt.MaxPageBytes {
		// Fill only 7/8 of the page, so that the first insert does not split it. This also leaves
		// at least two entries for the next page, which is the minimum for a branch page.
		if err := b.addPage(height, (l.rows.n-1)*7/8); err != nil {
			return err
		}
	}
	return nil
}

// addPage turns the first n entries of a level into a page, and adds that page to the level above.
func (b *Builder) addPage(height uint8, n int) error {
	l := &b.levels[height]
	page := l.rows.slice(0, n)
	separator := page.keyAt(b.order, 0)
	if !l.hasPages {
		separator = minKey()
		l.hasPages = true
		b.startLevel(height + 1)
	}
	num, err := b.emitPage(&page)
	if err != nil {
		return err
	}
	parent := row{id: separator.ID, time: separator.Time, child: num, count: page.edgeCount()}
	l.propBytes -= page.propsLen()
	l.rows = l.rows.slice(n, l.rows.n)
	return b.addRow(height+1, &parent)
}

func (b *Builder) emitPage(rows *table) (num uint32, err error) {
	owner := &cmp.Or(b.parent, b).head
	if owner.nextPage >= 1<<32 {
		return 0, ErrFull
	}
	num = uint32(owner.nextPage)
	owner.nextPage++
	b.head.nextPage = owner.nextPage
	b.buf = appendPage(b.buf[:0], 0, 0, rows)
	return num, b.emit(PageID{Order: b.order, Num: num}, b.buf)
}

func (b *Builder) finishTree() error {
	var height uint8
	for ; b.levels[height].hasPages; height++ {
		if err := b.addPage(height, b.levels[height].rows.n); err != nil {
			return err
		}
	}
	num, err := b.emitPage(&b.levels[height].rows)
	b.head.roots[b.order] = root{num: num, height: height}
	return err
}

func (b *Builder) finishByTime() error {
	if b.order != ByTime || b.added != b.head.count {
		return fmt.Errorf("edgelist: AddByTime was not called once for each of the list's %d edges", b.head.count)
	}
	return b.finishTree()
}

// finishTrees finishes the last tree of the list, which is the label directory if there is one.
func (b *Builder) finishTrees() error {
	if b.unindexed != 0 {
		return errors.New("edgelist: the edges that were added with StartLabel do not match the list's labels")
	}
	if b.index == nil {
		return b.finishByTime()
	}
	err := b.index.directory.finishTree()
	b.head.labels = b.index.directory.head.roots[ByID]
	return err
}

// Finish emits the remaining pages of the list and gives the list a version (see Writer.SetVersion).
func (b *Builder) Finish(version uint64) error {
	if b.IsTree() {
		if err := b.finishTrees(); err != nil {
			return err
		}
		b.buf = appendPage(b.buf[:0], 0, version, &table{kind: kindTree})
		b.buf = b.head.append(b.buf)
	} else {
		rows := &b.levels[0].rows
		rows.kind = kindPacked
		b.buf = appendPage(b.buf[:0], 0, version, rows)
	}
	b.head = treeHead{nextPage: 1}
	b.unindexed = 0
	b.index = nil
	b.startTree(ByID)
	return b.emit(PageID{}, b.buf)
}

// InspectPage verifies that value is an encoded page that may be stored under the given ID, and that
// its entries are sorted. For a head page, it returns the list's length and whether the list is a
// tree. Use Check to verify that the pages of a tree fit together.
func InspectPage(id PageID, value []byte) (count uint64, isTree bool, err error) {
	var p Page
	if err := p.decode(value); err != nil {
		return 0, false, err
	}

	count, isHead := CountFromHead(&p)
	order := p.kind.order()
	inLabelIndex := !isHead && id.Order == labelIndex
	rightOrder := order == id.Order || inLabelIndex
	switch {
	case isHead != (id.Num == 0) || !rightOrder:
		return 0, false, corruptf("page %s cannot be of kind %d", id, p.kind)
	case len(value) > maxPageBytes:
		return 0, false, corruptf("page %s: size %d exceeds the limit of %d bytes", id, len(value), maxPageBytes)
	}

	for i := 1; i < p.n; i++ {
		if order.compare(p.block.keyAt(order, i-1), p.block.keyAt(order, i)) >= 0 {
			return 0, false, corruptf("page %s: entries %d and %d are out of order", id, i-1, i)
		}
	}

	if !isHead {
		return 0, false, nil
	}
	return count, p.kind == kindTree, nil
}
