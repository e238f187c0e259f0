package edgelist

import (
	"bytes"
	"fmt"
	"slices"
)

// Writer modifies a list. A list must have at most one Writer at a time, and a Writer is not safe
// for concurrent use. Reads through the embedded List see the writer's changes. After any error
// other than ErrPropsTooLarge, all modifications and Flush return that error, and the caller must
// discard the writer's pages.
//
// A Writer retains modified pages after Flush, so its reads do not depend on when the flushed pages
// become visible in the Source.
type Writer struct {
	List
	base       Source
	opt        Options
	pages      map[uint64]*pageState // modified tree pages, keyed by PageID.pack
	changed    []PageID              // tree pages modified since the last Publish or Flush; may contain duplicates
	headState  pageState
	headStored bool
	storedTree *treeHead // the fields of the stored head, if it is that of a tree
	err        error     // first error; later modifications return it
	deleted    uint64    // see DeletedBytes
	duplicates []uint64  // see TakeDuplicates
	*Scratch
}

// Scratch holds buffers that writers and merges on the same goroutine can share to avoid allocations.
// The zero value is ready to use.
type Scratch struct {
	path        []pathStep // from the root to the leaf being modified
	rows        table      // entries of pages being rewritten
	puts, drops table      // rows to write and keys to delete in the merge operand being built
	buf         []byte     // encoded bytes
	edits       edits      // merge operands being applied or combined
}

// pageState tracks a page that a Writer has modified.
type pageState struct {
	page     *Page
	mutable  bool // page is a private copy that may be modified in place
	dirty    bool // the next Flush must write or remove the page
	needsPut bool // the page is new or restructured, so a merge operand cannot be used
	unstored bool // the page does not exist in the store
	removed  bool
}

// OpenWriter opens a list for modification. opt must be valid, or nil for the defaults.
// The writer uses the buffers in s.
func (s *Scratch) OpenWriter(src Source, opt *Options) (*Writer, error) {
	w := &Writer{base: src, Scratch: s}
	if opt != nil {
		w.opt = *opt
	} else {
		w.opt = DefaultOptions()
	}
	var err error
	if w.head, w.headStored, err = readHead(src); err != nil {
		return nil, err
	}
	w.src = w
	w.storedTree = w.head.tree
	w.headState = pageState{page: w.head, mutable: !w.headStored, needsPut: !w.headStored}
	return w, nil
}

// Page implements Source. The result includes the writer's changes.
func (w *Writer) Page(id PageID) (*Page, error) {
	if id == (PageID{}) {
		return w.head, nil
	}
	if s := w.pages[id.pack()]; s != nil {
		if s.removed {
			return nil, nil
		}
		return s.page, nil
	}
	return w.base.Page(id)
}

// HeadMemSize returns the approximate number of bytes of memory that the list's head page retains.
func (w *Writer) HeadMemSize() int { return w.head.MemSize() }

// Insert adds e and returns true, or returns false if an edge to e.Neighbor exists. It copies e.Props.
func (w *Writer) Insert(e Edge) (bool, error) {
	if err := w.checkEdge(e); err != nil {
		return false, err
	}
	r := newRow(e)
	if !w.belongsInHead(r.id) {
		ok, err := w.treeInsert(r)
		return ok, w.fail(err)
	}
	return w.headInsert(r)
}

func (w *Writer) headInsert(r row) (bool, error) {
	at := w.head.find(Key{ID: r.id})
	if _, ok := w.head.get(at); ok {
		return false, nil
	}
	return true, w.fail(w.putInHead(at, r))
}

// putInHead inserts or replaces an edge of the head page.
func (w *Writer) putInHead(at location, r row) error {
	head := w.mutableHead()
	if head.tree != nil {
		return w.putInTail(at, r)
	}
	head.put(at, r)
	if w.isOverfull(head) {
		return w.promote()
	}
	return nil
}

// Delete removes the edge to neighbor and returns it. If there is no such edge, ok is false.
func (w *Writer) Delete(neighbor uint64) (old Edge, ok bool, err error) {
	if w.err != nil {
		return old, false, w.err
	}

	var r row
	copies := w.propCopies()
	if !w.belongsInHead(neighbor) {
		r, ok, err = w.treeDelete(neighbor)
		w.fail(err)
	} else {
		k := Key{ID: neighbor}
		at := w.head.find(k)
		if r, ok = w.head.get(at); ok {
			w.mutableHead().drop(at, k)
			err = w.fail(w.finishHeadDelete(neighbor))
		}
	}
	if err != nil {
		return Edge{}, false, err
	}
	if !ok {
		return Edge{}, false, nil
	}

	w.deleted += edgeBytes + copies*uint64(len(r.props))
	return Edge{Neighbor: neighbor, Time: r.time, Props: r.props}, true, nil
}

// finishHeadDelete is called after an edge has left the head. It deletes any older copy from the trees, which would
// otherwise reappear.
func (w *Writer) finishHeadDelete(neighbor uint64) error {
	if !w.IsTree() {
		return nil
	}

	_, found, err := w.treeDelete(neighbor)
	if err != nil {
		return err
	}
	if found {
		w.duplicates = append(w.duplicates, neighbor)
		return nil
	}
	return w.demote()
}

// edgeBytes is the unencoded size of an edge's neighbor and time.
const edgeBytes = 16

// propCopies returns how often the list stores the properties of an edge. It ignores the few edges in the tail.
func (w *Writer) propCopies() uint64 {
	if w.IsTree() {
		return 2 // Each tree has a copy.
	}
	return 1
}

// DeletedBytes returns the unencoded size of the edges that the writer has deleted, plus the bytes
// by which updates have shortened properties. It counts each stored copy of the properties.
func (w *Writer) DeletedBytes() uint64 { return w.deleted }

// Update replaces the time and properties of the edge to e.Neighbor and returns the previous edge. If
// there is no such edge, ok is false and the list is unchanged. Update copies e.Props.
func (w *Writer) Update(e Edge) (old Edge, ok bool, err error) {
	if err := w.checkEdge(e); err != nil {
		return old, false, err
	}

	n := newRow(e)
	var r row
	copies := w.propCopies()
	if !w.belongsInHead(n.id) {
		r, ok, err = w.treeUpdate(n)
		if err == nil && ok {
			err = w.demote()
		}
		w.fail(err)
	} else {
		at := w.head.find(Key{ID: e.Neighbor})
		if r, ok = w.head.get(at); ok {
			err = w.fail(w.putInHead(at, n))
		}
	}
	if err != nil {
		return Edge{}, false, err
	}
	if !ok {
		return Edge{}, false, nil
	}

	w.deleted += copies * uint64(max(0, len(r.props)-len(e.Props)))
	return Edge{Neighbor: e.Neighbor, Time: r.time, Props: r.props}, true, nil
}

// SetVersion records the position of the list's last change. An empty list has no stored
// pages, so Publish and Flush reset its version to zero.
func (w *Writer) SetVersion(v uint64) {
	if v == w.Version() {
		return
	}
	w.mutableHead().version = v
}

func (w *Writer) checkEdge(e Edge) error {
	if w.err == nil && len(e.Props) > MaxProps {
		return fmt.Errorf("%w: %d bytes exceeds the limit of %d", ErrPropsTooLarge, len(e.Props), MaxProps)
	}
	return w.err
}

// newRow returns the row that stores e. It copies the properties, because the caller may reuse them.
func newRow(e Edge) row {
	return row{id: e.Neighbor, time: e.Time, props: cloneProps(e.Props)}
}

func cloneProps(b []byte) []byte {
	if len(b) == 0 {
		return nil
	}
	return bytes.Clone(b)
}

// fail records the first error. The writer is then unusable, because pages may be partly modified.
func (w *Writer) fail(err error) error {
	if err != nil && w.err == nil {
		w.err = err
	}
	return err
}

// isOverfull reports whether p must be split.
func (w *Writer) isOverfull(p *Page) bool { return w.exceedsLimits(p.kind, p.live, p.propBytes) }

// exceedsLimits reports whether n rows with propBytes of properties are too large for a page.
func (w *Writer) exceedsLimits(k kind, n, propBytes int) bool {
	if k.isBranch() {
		return n > w.opt.MaxChildren
	}
	return n > w.maxEdges(k) || sizeBound(k, n, propBytes) > w.opt.MaxPageBytes
}

// maxEdges returns the number of edges that a leaf or a packed head may hold.
func (w *Writer) maxEdges(k kind) int {
	if k == kindPacked && w.parent != nil {
		return min(w.opt.SplitEntries, maxInlineEdges)
	}
	return w.opt.SplitEntries
}

// mutableHead marks the head dirty and returns a modifiable version of it.
func (w *Writer) mutableHead() *Page {
	if !w.headState.mutable {
		w.headState.page = w.headState.page.clone()
		w.headState.mutable = true
		w.head = w.headState.page
	}
	w.headState.dirty = true
	return w.head
}

func (w *Writer) setHead(p *Page) {
	w.head = p
	w.headState = pageState{page: p, mutable: true, dirty: true, needsPut: true}
}

// mutablePage marks a B+ tree page dirty and returns a version of it that may be modified. p must
// be the page that w currently returns for id.
func (w *Writer) mutablePage(id PageID, p *Page) *Page {
	s := w.pages[id.pack()]
	if s == nil {
		s = &pageState{page: p}
		w.track(id, s)
	}
	if !s.mutable {
		s.page = s.page.clone()
		s.mutable = true
		w.changed = append(w.changed, id)
	}
	s.dirty = true
	return s.page
}

func (w *Writer) track(id PageID, s *pageState) {
	if w.pages == nil {
		w.pages = make(map[uint64]*pageState, 8)
	}
	w.pages[id.pack()] = s
}

// rewrite replaces the content of a tree page with rows.
func (w *Writer) rewrite(id PageID, rows *table) error {
	p, err := w.encode(0, rows, nil)
	if err != nil {
		return err
	}
	s := w.pages[id.pack()]
	if s == nil {
		s = new(pageState)
		w.track(id, s)
	}
	s.page = p
	s.mutable = true
	s.dirty = true
	s.needsPut = true
	s.removed = false
	w.changed = append(w.changed, id)
	return nil
}

// encode builds a fully compacted page from rows. tree is nil unless the page is the head of a tree.
func (w *Writer) encode(version uint64, rows *table, tree *treeHead) (*Page, error) {
	w.buf = appendPage(w.buf[:0], 0, version, rows)
	w.buf = tree.append(w.buf)
	p, err := DecodePage(bytes.Clone(w.buf))
	if err != nil {
		return nil, fmt.Errorf("edgelist: cannot decode a newly encoded page: %w", err)
	}
	return p, nil
}

// compact returns a page that has the content of p and no deltas.
func (w *Writer) compact(p *Page) (*Page, error) { return w.encode(p.version, w.loadRows(p), p.tree) }

// remove deletes a tree page.
func (w *Writer) remove(id PageID) {
	s := w.pages[id.pack()]
	if s == nil {
		s = new(pageState)
		w.track(id, s)
	}
	*s = pageState{removed: true, dirty: !s.unstored, unstored: s.unstored}
	w.changed = append(w.changed, id)
}

// Publish calls fn for each page that was modified since the last Publish or Flush. It passes nil
// for a deleted page. The pages become immutable, so readers can use them before they are stored.
// The next Flush still writes them.
func (w *Writer) Publish(fn func(PageID, *Page)) error {
	if w.err != nil {
		return w.err
	}

	if s := &w.headState; s.mutable && s.dirty {
		if s.page.tree == nil && s.page.live == 0 {
			s.page.version = 0 // Readers must see what Flush will leave.
		}
		if err := w.freeze(s); err != nil {
			return err
		}
		w.head = s.page
		fn(PageID{}, s.page)
	}

	for _, id := range w.changed {
		if s := w.pages[id.pack()]; s.removed {
			fn(id, nil)
		} else if s.mutable {
			if err := w.freeze(s); err != nil {
				return err
			}
			fn(id, s.page)
		}
	}
	w.changed = w.changed[:0]
	return nil
}

// freeze makes a page immutable. The next modification must then copy the page's deltas, which are
// the changes since the page was encoded. To keep that copy small, freeze re-encodes a page that
// has many deltas.
func (w *Writer) freeze(s *pageState) (err error) {
	s.mutable = false
	if p := s.page; len(p.deltas) >= w.opt.MaxDeltas {
		s.needsPut = true
		s.page, err = w.compact(p)
	} else if len(p.props) > len(p.deltas) {
		p.compactProps(len(p.deltas))
	}
	return w.fail(err)
}

// private returns the page, or a copy of it if readers may be using it.
func (s *pageState) private() *Page {
	if s.mutable {
		return s.page
	}
	return s.page.clone()
}

// Flush passes every modified page to sink once, in PageID order. Those pages become immutable, and later
// modifications work on copies. Flush normally writes only a page's changes, as a merge operand. It writes
// the whole page if the page is small, was restructured, or has accumulated MaxDeltas changes.
func (w *Writer) Flush(sink Sink) error {
	if w.err != nil {
		return w.err
	}

	if w.headState.dirty {
		if err := w.flushHead(sink); err != nil {
			return w.fail(fmt.Errorf("edgelist: head page: %w", err))
		}
	}

	w.changed = w.changed[:0]
	var dirty []uint64
	for v, s := range w.pages {
		if s.dirty {
			dirty = append(dirty, v)
		}
	}
	slices.Sort(dirty)

	for _, v := range dirty {
		if err := w.flushPage(sink, unpack(v), w.pages[v]); err != nil {
			return w.fail(fmt.Errorf("edgelist: page %s: %w", unpack(v), err))
		}
	}
	return nil
}

func (w *Writer) flushHead(sink Sink) error {
	s := &w.headState
	switch p := s.page; {
	case p.tree != nil:
		// A merge operand can change only the tail and the version.
		s.needsPut = s.needsPut || *p.tree != *w.storedTree
	case p.live == 0:
		w.head = &Page{kind: kindPacked}
		w.headState = pageState{page: w.head, mutable: true, needsPut: true}
		if !w.headStored {
			return nil
		}
		w.headStored = false
		return sink.Remove(PageID{})
	}

	w.headStored = true
	err := w.flushChanged(sink, PageID{}, s)
	w.head = s.page
	w.storedTree = w.head.tree
	return err
}

func (w *Writer) flushPage(sink Sink, id PageID, s *pageState) error {
	if s.removed {
		*s = pageState{removed: true, unstored: true}
		return sink.Remove(id)
	}
	if !s.needsPut && s.page.countUnflushed() == 0 {
		s.page = s.private()
		s.page.markFlushed()
		s.mutable = false
		s.dirty = false
		return nil
	}
	return w.flushChanged(sink, id, s)
}

// flushChanged writes a modified page, either as a merge operand or in full.
func (w *Writer) flushChanged(sink Sink, id PageID, s *pageState) error {
	before := *s
	p := s.page
	needsPut := s.needsPut
	*s = pageState{page: p}

	if !needsPut && p.sizeBound() > smallPage && p.weight+p.countUnflushed() < w.opt.MaxDeltas {
		weight := w.collectChanges(p)
		w.buf = appendOperand(w.buf[:0], p.kind.operandKind(), weight, p.version, &w.puts, &w.drops)
		if putRatio*len(w.buf) < p.sizeBound() {
			p = before.private()
			s.page = p
			p.weight += weight
			p.markFlushed()
			return sink.Merge(id, p, bytes.Clone(w.buf))
		}
	}

	if needsPut && len(p.deltas) == 0 && p.buf != nil && !p.kind.isHead() {
		return sink.Put(id, p, p.buf)
	}

	n, err := w.compact(p)
	if err != nil {
		return err
	}
	s.page = n
	return sink.Put(id, n, n.buf)
}

// loadRows fills w.rows with the entries of p.
func (w *Writer) loadRows(p *Page) *table {
	w.rows.reset(p.kind)
	p.appendRows(&w.rows)
	return &w.rows
}

// collectChanges fills w.puts and w.drops with the unflushed changes of p. It returns the number of
// changes, but at least 1, for use as the weight of the merge operand.
func (w *Writer) collectChanges(p *Page) int {
	w.puts.reset(p.kind)
	w.drops.reset(p.kind)
	o := p.kind.order()
	for i := range p.deltas {
		switch d := &p.deltas[i]; {
		case !d.has(flagUnflushed):
		case d.has(flagDrop):
			w.drops.appendKey(d.key(o))
		default:
			r := p.deltaRow(d)
			w.puts.append(&r)
		}
	}
	return max(1, w.puts.n+w.drops.n)
}

// A modified page is written in full, instead of as a merge operand, if the page is at most
// putRatio times as large as the operand. Full pages are cheaper to read. Pages of up to smallPage
// bytes are always written in full.
const (
	putRatio  = 2
	smallPage = pageOverhead + 2*leafRowBytes
)
