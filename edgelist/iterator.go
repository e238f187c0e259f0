package edgelist

import "math"

// Query selects and orders the edges that an Iterator returns. The zero value selects all edges in
// ascending order of neighbor.
type Query struct {
	Order      Order
	Descending bool
	// From, if non-nil, is the key after which iteration starts. The list need not have an edge with
	// that key.
	From *Key
	// Skip is the number of edges to skip. If the list has been split into B+ tree pages, skipping
	// costs O(log n), unless Order is ByID and Since or Until is set.
	Skip uint64
	// Since and Until select edges with Since <= Time < Until. If both are 0, edges are not filtered
	// by time. An Until of math.MaxInt64 means no upper bound. A query in ByTime order reads only the
	// matching range, whereas one in ByID order scans and filters the whole list.
	Since, Until int64

	// IncludeFrom makes From inclusive. Merge ignores it.
	IncludeFrom bool
}

func (q *Query) windowed() bool { return q.Since != 0 || q.Until != 0 }

// contains reports whether t is in the time window.
func (q *Query) contains(t int64) bool {
	if !q.windowed() {
		return true
	}
	return t >= q.Since && (t < q.Until || q.Until == math.MaxInt64)
}

// bounds returns the start and end of the key range that q selects.
func (q *Query) bounds() (lo, hi gap) {
	lo = gap{key: minKey()}
	hi = gap{key: Key{Time: math.MaxInt64, ID: math.MaxUint64}, after: true}
	if q.Order == ByTime && q.windowed() {
		lo.key.Time = q.Since
		if q.Until != math.MaxInt64 {
			hi = gap{key: Key{Time: q.Until}}
		}
	}

	if q.From == nil {
		return lo, hi
	}
	from := gap{key: q.Order.key(q.From.Time, q.From.ID), after: q.Descending == q.IncludeFrom}
	if q.Descending && from.compare(q.Order, hi) < 0 {
		hi = from
	}
	if !q.Descending && from.compare(q.Order, lo) > 0 {
		lo = from
	}
	return lo, hi
}

// Iterator iterates over the edges of a list, loading pages on demand. An iterator created from a
// Writer is valid until the writer's next modification.
type Iterator struct {
	list   *List
	q      Query
	lo, hi gap

	path    []cursor // one per branch level, root first, each positioned past the current child
	leaf    cursor
	peeked  bool // next and hasNext are valid
	hasNext bool
	next    row       // the next edge of the leaves
	tail    tailRange // merged with the leaves
	// superseded holds the neighbors that were skipped in the leaves because the tail has them too.
	superseded []uint64

	packed bool
	heap   timeHeap // used instead of the leaves to read a single-page list ByTime

	started bool
	done    bool
	edge    Edge
	err     error
}

// Iter returns an iterator positioned before the first edge that q selects.
func (l *List) Iter(q Query) *Iterator {
	it := &Iterator{list: l, q: q}
	it.lo, it.hi = q.bounds()
	it.packed = q.Order == ByTime && l.head.tree == nil
	return it
}

// Edge returns the current edge. The caller must not modify its properties. See also List.NeedsFetch.
func (it *Iterator) Edge() Edge { return it.edge }

// Err returns the error that stopped the iteration, if any.
func (it *Iterator) Err() error { return it.err }

// Next advances to the next edge. It returns false at the end or on an error.
func (it *Iterator) Next() bool {
	if !it.started {
		it.started = true
		it.err = it.start()
	}
	if it.done || it.err != nil {
		return false
	}
	var ok bool
	ok, it.err = it.step()
	it.done = !ok || it.err != nil
	return !it.done
}

// start positions the iterator before the first edge to return. It seeks by key or, if the query
// skips edges, by index.
func (it *Iterator) start() error {
	emptyWindow := it.q.windowed() && it.q.Since >= it.q.Until && it.q.Until != math.MaxInt64
	emptyRange := it.lo.compare(it.q.Order, it.hi) >= 0
	skipsAll := it.q.Skip > 0 && it.q.Skip >= it.list.Count()
	if emptyWindow || emptyRange || skipsAll {
		it.done = true
		return nil
	}

	head := it.list.head
	if it.list.TailLen() > 0 {
		it.tail = head.selectTail(&it.q)
	}

	from := it.lo
	if it.q.Descending {
		from = it.hi
	}

	// The counts of subtrees include the edges that a time filter excludes from a ByID query.
	filtered := it.q.Order == ByID && it.q.windowed()
	skip := it.q.Skip
	var err error
	switch {
	case it.packed:
		it.heap = head.timeOrder(it.lo, it.hi, it.q.Descending)
	case skip == 0 || filtered:
		err = it.seek(from)
	default:
		skip, err = it.skipByRank(from)
	}

	for more := true; more && err == nil && skip > 0; skip-- {
		more, err = it.step()
	}
	return err
}

// skipByRank applies most of Query.Skip in at most two seeks. It returns the number of edges that remain to be
// skipped, which is at most the length of the tail.
func (it *Iterator) skipByRank(from gap) (remaining uint64, err error) {
	skip := it.q.Skip
	rank, err := it.list.rank(it.q.Order, from)
	if err != nil {
		return 0, err
	}
	if err := it.seekOffset(rank, skip); err != nil {
		return 0, err
	}

	// Only the tail's edges before this point can be among the skipped ones.
	inTail := uint64(len(it.tail.keys))
	if it.hasNext {
		inTail = uint64(it.tail.countBefore(it.next.key(ByTime)))
	}
	switch {
	case inTail == 0:
		return 0, nil
	case inTail >= skip:
		return skip, it.seekOffset(rank, 0)
	}

	// The leaves thus have at least skip - inTail of the skipped edges. Skip everything up to the last of those.
	if err := it.seekOffset(rank, skip-inTail-1); err != nil {
		return 0, err
	}
	if !it.hasNext {
		it.done = true
		return 0, nil
	}

	it.peeked = false
	passed := it.tail.countBefore(it.next.key(ByTime))
	it.tail.skip(passed)
	return inTail - uint64(passed), nil
}

// seekOffset moves offset edges of the leaves beyond the given rank, in the direction of the query, and peeks.
func (it *Iterator) seekOffset(rank, offset uint64) error {
	// The offset is less than the list's length, so the sum cannot overflow.
	target := rank + offset
	exists := target < it.list.Count()-uint64(it.list.TailLen())
	if it.q.Descending {
		target = rank - offset
		exists = offset < rank
	}
	if !exists {
		it.peeked = true
		it.hasNext = false
		return nil
	}
	it.path = it.path[:0]
	if err := it.seekRank(target); err != nil {
		return err
	}
	return it.peek()
}

// seek positions the iterator at g.
func (it *Iterator) seek(g gap) error {
	p, level, err := it.root()
	for ; level > 0 && err == nil; level-- {
		var r row
		c := p.after(g.key)
		if !c.prev(&r) {
			return corruptf("%s tree: branch page at height %d has no child for id %d, time %d",
				it.q.Order, level, g.key.ID, g.key.Time)
		}
		if !it.q.Descending {
			c.next(&r)
		}

		it.path = append(it.path, c)
		p, err = it.list.loadNode(it.q.Order, r.child, level-1)
	}
	if err != nil {
		return err
	}

	it.leaf = p.at(g)
	return nil
}

// seekRank positions the iterator before the edge whose zero-based index in ascending order is rank.
func (it *Iterator) seekRank(rank uint64) error {
	p, level, err := it.root()
	for ; level > 0 && err == nil; level-- {
		var r row
		var c cursor
		c, rank = p.childAtRank(rank)
		if !c.next(&r) {
			return corruptf("%s tree: branch page at height %d has no child for the edge at index %d",
				it.q.Order, level, rank)
		}
		if it.q.Descending {
			c.prev(&r)
		}

		it.path = append(it.path, c)
		p, err = it.list.loadNode(it.q.Order, r.child, level-1)
	}
	if err != nil {
		return err
	}

	it.leaf = p.atRank(int(min(rank, math.MaxInt32)))
	return nil
}

func (it *Iterator) root() (*Page, uint8, error) {
	t := it.list.head.tree
	if t == nil {
		return it.list.head, 0, nil
	}
	root := t.roots[it.q.Order]
	p, err := it.list.loadNode(it.q.Order, root.num, root.height)
	return p, root.height, err
}

// step moves to the next edge of the query.
func (it *Iterator) step() (bool, error) {
	if it.packed {
		k, ok := it.heap.pop()
		it.edge = it.list.head.edgeOf(k)
		return ok, nil
	}

	if !it.peeked {
		if err := it.peek(); err != nil {
			return false, err
		}
	}

	if it.tailIsNext() {
		it.edge = it.list.head.edgeOf(it.tail.first())
		it.tail.skip(1)
		return true, nil
	}

	if it.hasNext {
		it.edge = Edge{Neighbor: it.next.id, Time: it.next.time, Props: it.next.props}
		it.peeked = false
	}
	return it.hasNext, nil
}

func (it *Iterator) tailIsNext() bool {
	if len(it.tail.keys) == 0 {
		return false
	}
	return !it.hasNext || it.tail.startsBefore(it.next.key(ByTime))
}

// peek reads the query's next edge in the leaves.
func (it *Iterator) peek() error {
	it.peeked = true
	it.hasNext = false
	for !it.hasNext {
		ok, err := it.nextRow(&it.next)
		if err != nil {
			return err
		}
		if !ok || it.isPastEnd(&it.next) {
			return nil
		}

		if it.list.hasInTail(it.next.id) {
			it.superseded = append(it.superseded, it.next.id)
			continue
		}
		it.hasNext = it.q.Order == ByTime || it.q.contains(it.next.time)
	}
	return nil
}

func (it *Iterator) isPastEnd(r *row) bool {
	at := gap{key: r.key(it.q.Order)}
	if it.q.Descending {
		return at.compare(it.q.Order, it.lo) < 0
	}
	return at.compare(it.q.Order, it.hi) >= 0
}

// nextRow reads the next entry into r, moving to the adjacent leaf if necessary.
func (it *Iterator) nextRow(r *row) (bool, error) {
	for !it.move(&it.leaf, r) {
		level := len(it.path)
		for level > 0 && !it.move(&it.path[level-1], r) {
			level--
		}
		if level == 0 {
			return false, nil
		}

		for ; level <= len(it.path); level++ {
			p, err := it.list.loadNode(it.q.Order, r.child, uint8(len(it.path)-level))
			if err != nil {
				return false, err
			}

			c := p.first()
			if it.q.Descending {
				c = p.last()
			}
			if level == len(it.path) {
				it.leaf = c
				break
			}

			if !it.move(&c, r) {
				return false, corruptf("%s tree: branch page has no children", it.q.Order)
			}
			it.path[level] = c
		}
	}
	return true, nil
}

// move advances c in the direction of iteration.
func (it *Iterator) move(c *cursor, r *row) bool {
	if it.q.Descending {
		return c.prev(r)
	}
	return c.next(r)
}
