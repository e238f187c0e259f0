package edgelist

import (
	"cmp"
	"math"
)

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
	// OmitProps allows the iterator to skip properties, which cost an extra lookup per edge in ByTime order
	// and in the result of WithLabel.
	OmitProps bool

	includeFrom bool // From is inclusive
}

func (q *Query) windowed() bool { return q.Since != 0 || q.Until != 0 }

// contains reports whether t is in the time window.
func (q *Query) contains(t int64) bool {
	return !q.windowed() || t >= q.Since && (t < q.Until || q.Until == math.MaxInt64)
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
	from := gap{key: q.Order.key(q.From.Time, q.From.ID), after: q.Descending == q.includeFrom}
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
	list    *List
	q       Query
	lo, hi  gap
	path    []cursor // one per branch level, root first, each positioned past the current child
	leaf    cursor
	heap    timeHeap // used instead of path and leaf to read a single-page list ByTime
	packed  bool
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

// Edge returns the current edge. The caller must not modify its properties.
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
	if ok, it.err = it.step(); it.err != nil || !ok {
		it.done = true
		return false
	}
	return true
}

// start positions the iterator before the first edge to return. It seeks by key or, if the query
// skips edges, by index.
func (it *Iterator) start() error {
	if it.q.windowed() && it.q.Since >= it.q.Until && it.q.Until != math.MaxInt64 ||
		it.lo.compare(it.q.Order, it.hi) >= 0 || it.q.Skip >= it.list.Count() && it.q.Skip > 0 {
		it.done = true
		return nil
	}
	if it.packed {
		it.heap = it.list.head.timeOrder(it.lo, it.hi, it.q.Descending)
		for range it.q.Skip {
			it.heap.pop()
		}
		return nil
	}
	from := it.lo
	if it.q.Descending {
		from = it.hi
	}
	if it.q.Skip == 0 || it.q.Order == ByID && it.q.windowed() {
		return it.seek(from)
	}
	rank, err := it.list.rank(it.q.Order, from)
	if err != nil {
		return err
	}
	// Skip was checked above to be less than the list's edge count, so the sum cannot overflow.
	target := rank + it.q.Skip
	if it.q.Descending {
		target = rank - it.q.Skip
	}
	if it.q.Descending && it.q.Skip >= rank || target >= it.list.Count() && !it.q.Descending {
		it.done = true
		return nil
	}
	return it.seekRank(target)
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
	return it.skipFiltered()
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

// skipFiltered applies Query.Skip one edge at a time. This is needed for a ByID query with a time filter,
// because the subtree counts normally used for skipping include edges that the filter excludes.
func (it *Iterator) skipFiltered() error {
	for range it.q.Skip {
		if ok, err := it.step(); err != nil || !ok {
			it.done = true
			return err
		}
	}
	return nil
}

// step moves to the next edge of the query.
func (it *Iterator) step() (bool, error) {
	if it.packed {
		k, ok := it.heap.pop()
		if !ok {
			return false, nil
		}
		it.edge = Edge{Neighbor: k.ID, Time: k.Time}
		return true, it.fetchProps()
	}
	var r row
	for {
		ok, err := it.nextRow(&r)
		if err != nil || !ok {
			return false, err
		}
		at := gap{key: r.key(it.q.Order)}
		if it.q.Descending && at.compare(it.q.Order, it.lo) < 0 ||
			!it.q.Descending && at.compare(it.q.Order, it.hi) >= 0 {
			return false, nil
		}
		if it.q.Order == ByID && !it.q.contains(r.time) {
			continue
		}
		it.edge = Edge{Neighbor: r.id, Time: r.time, Props: r.props}
		if it.q.Order == ByTime || it.list.parent != nil {
			return true, it.fetchProps()
		}
		return true, nil
	}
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

// fetchProps looks up the current edge by neighbor ID to get its properties, because neither the
// by-time tree nor the label index stores them.
func (it *Iterator) fetchProps() (err error) {
	l := cmp.Or(it.list.parent, it.list)
	head := l.head
	if it.q.OmitProps || head.tree == nil && head.propBytes == 0 || head.tree != nil && head.tree.withProps == 0 {
		return nil
	}
	it.edge.Props, err = l.propsOf(it.edge.Neighbor, it.edge.Time)
	return err
}
