package edgelist

import (
	"encoding/binary"
	"slices"
)

// First returns the time and neighbor of the edge that Iter(q) would return first, and whether there is one. q must
// have the order ByTime and no Skip.
//
// It is for a reader that compares thousands of lists and reads few of them. Unless q excludes the newest edge, it
// usually allocates nothing and reads only the head page. Like Memoize, it must not be used on the list of a Writer.
func (l *List) First(q Query) (Key, bool, error) {
	if l.Count() == 0 {
		return Key{}, false, nil
	}
	if !q.Descending {
		return l.seekFirst(q)
	}

	newest, ok, err := l.newest()
	if !ok || err != nil {
		return Key{}, false, err
	}

	switch lo, hi := q.bounds(); {
	case precedesGap(newest, lo):
		return Key{}, false, nil
	case precedesGap(newest, hi):
		return newest, true, nil
	}
	return l.seekFirst(q)
}

// seekFirst implements First with an iterator.
func (l *List) seekFirst(q Query) (Key, bool, error) {
	it := l.Iter(q)
	ok := it.Next()
	return Key{Time: it.edge.Time, ID: it.edge.Neighbor}, ok, it.err
}

// newest returns the last key of a nonempty list in time order. It keeps the result in the memo of the head.
func (l *List) newest() (k Key, ok bool, err error) {
	newestFirst := Query{Order: ByTime, Descending: true}
	if l.parent != nil {
		return l.seekFirst(newestFirst) // The head of a label's list is not cached, and lacks its parent's tail.
	}

	if value, ok := l.Memoized(nil); ok {
		return Key{Time: int64(binary.LittleEndian.Uint64(value)), ID: binary.LittleEndian.Uint64(value[8:])}, true, nil
	}

	if l.head.tree == nil {
		k = l.head.newestKey()
	} else if k, ok, err = l.seekFirst(newestFirst); !ok {
		return k, false, err
	}

	var value [16]byte
	binary.LittleEndian.PutUint64(value[:], uint64(k.Time))
	binary.LittleEndian.PutUint64(value[8:], k.ID)
	l.Memoize(nil, value[:])
	return k, true, nil
}

// newestKey returns the last key of a nonempty head page in time order.
func (p *Page) newestKey() Key {
	if len(p.deltas) > 0 {
		return slices.MaxFunc(p.timeKeys(), ByTime.compare)
	}

	// The rows are sorted by neighbor, so the last of several equal times wins.
	newest, newestTime := 0, int64(p.block.at(colTime, 0))
	for i := 1; i < p.n; i++ {
		if t := int64(p.block.at(colTime, i)); t >= newestTime {
			newest, newestTime = i, t
		}
	}
	return p.keyAt(ByTime, newest)
}
