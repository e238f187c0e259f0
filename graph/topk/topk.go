// Package topk finds the most frequent items of a stream in bounded memory.
//
// It runs the Space-Saving algorithm (Metwally et al., 2005) within each bucket of a hash table. A
// new item replaces the item with the smallest count and inherits that count as its overestimate.
// Items are identified by 64-bit hashes alone.
package topk

import "iter"

// Table counts items and stores a value of type V for each. It is not safe for concurrent use.
type Table[V any] struct {
	ways     int
	mask     uint64
	counters []counter // separate from items, so that searching a bucket reads few cache lines
	items    []item[V]
}

type counter struct{ hash, count uint64 }

type item[V any] struct {
	overestimate uint64
	value        V
}

// New returns a table whose buckets hold ways items each. The number of buckets must be a power of two.
func New[V any](buckets, ways int) *Table[V] {
	return &Table[V]{ways, uint64(buckets - 1), make([]counter, buckets*ways), make([]item[V], buckets*ways)}
}

// find returns the index of an item, or else the index of the item that it would replace.
func (t *Table[V]) find(hash uint64) (index int, found bool) {
	index = int(hash&t.mask) * t.ways
	for i, end := index, index+t.ways; i < end; i++ {
		if c := t.counters[i]; c.hash == hash && c.count > 0 {
			return i, true
		} else if c.count < t.counters[index].count {
			index = i
		}
	}
	return index, false
}

// Add counts n occurrences of an item and returns its value. If isNew is true, the value belongs to
// the replaced item and the caller must overwrite it.
func (t *Table[V]) Add(hash, n uint64) (value *V, isNew bool) {
	i, found := t.find(hash)
	if !found {
		t.counters[i].hash = hash
		t.items[i].overestimate = t.counters[i].count
	}
	t.counters[i].count += n
	return &t.items[i].value, !found
}

// All returns the value of each item and a lower bound on its occurrences. It omits the items whose bound is 0.
func (t *Table[V]) All() iter.Seq2[V, uint64] {
	return func(yield func(V, uint64) bool) {
		for i, item := range t.items {
			if n := t.counters[i].count - item.overestimate; n > 0 && !yield(item.value, n) {
				return
			}
		}
	}
}

// Halve halves all counts the given number of times.
func (t *Table[V]) Halve(times uint64) {
	for i := range t.counters {
		t.counters[i].count >>= times
		t.items[i].overestimate >>= times
	}
}
