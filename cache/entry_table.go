package cache

import (
	"math/bits"
	"slices"
	"sync/atomic"
	"time"
)

// copies are entries in memory, in a table in which each key has a few places. Reading one
// takes no lock and writes nothing shared but, now and then, that it was used.
type copies struct {
	most  int64 // bytes
	bytes atomic.Int64
	hand  atomic.Uint64 // how far the search for copies to let go has come
	table []atomic.Pointer[copied]
}

// copied is one copy.
type copied struct {
	key   Key
	entry Entry
	since time.Time
	size  int64
	used  atomic.Bool // since the hand came by
}

const (
	copyPlaces  = 4   // of a key
	copyTypical = 256 // bytes of a copy, for the size of the table
)

func newCopies(most uint64) *copies {
	places := uint64(1) << bits.Len64(min(most/copyTypical, 1<<20)|copyPlaces)
	return &copies{most: int64(min(most, 1<<62)), table: make([]atomic.Pointer[copied], places)}
}

func (c *copies) places(k *Key) []atomic.Pointer[copied] {
	first := k.hash() % uint64(len(c.table)) / copyPlaces * copyPlaces
	return c.table[first : first+copyPlaces]
}

// get returns the copy of a key; nil: there is none.
func (c *copies) get(k *Key) *copied {
	places := c.places(k)
	for i := range places {
		if have := places[i].Load(); have != nil && have.key == *k {
			if !have.used.Load() {
				have.used.Store(true)
			}
			return have
		}
	}
	return nil
}

// put keeps a copy, in the place of an older one, in a free one, or of one that was not used
// lately. Where others do the same at the same moment one of them wins.
func (c *copies) put(k Key, e Entry, now time.Time) {
	made := &copied{key: k, entry: e.own(), since: now, size: int64(e.size())}
	places := c.places(&k)
	rank := func(have *copied) int {
		switch {
		case have == nil:
			return 1
		case have.key == k:
			return 0
		case !have.used.Load():
			return 2
		}
		return 3
	}
	best, old := 0, places[0].Load()
	for i := range places {
		if have := places[i].Load(); rank(have) < rank(old) {
			best, old = i, have
		}
	}
	c.swap(&places[best], old, made)
	c.makeRoom()
}

func (c *copies) swap(place *atomic.Pointer[copied], old, made *copied) {
	if !place.CompareAndSwap(old, made) {
		return
	}
	if old != nil {
		c.bytes.Add(-old.size)
	}
	if made != nil {
		c.bytes.Add(made.size)
	}
}

// makeRoom lets copies go until the rest fits: the hand goes round the table and takes those
// that were not used since it came by.
func (c *copies) makeRoom() {
	for c.bytes.Load() > c.most {
		place := &c.table[c.hand.Add(1)%uint64(len(c.table))]
		if have := place.Load(); have != nil && !have.used.Swap(false) {
			c.swap(place, have, nil)
		}
	}
}

// drop forgets the copies of a vertex.
func (c *copies) drop(v Vertex) {
	for i := range c.table {
		if have := c.table[i].Load(); have != nil && have.key.Vertex == v {
			c.swap(&c.table[i], have, nil)
		}
	}
}

// own returns the entry in memory of its own: tiers may give many in one piece, which each of
// them would hold.
func (e Entry) own() Entry {
	switch {
	case e.Row != nil:
		e.Row = &Row{slices.Clone(e.Row.Bytes)}
	case e.Chunk != nil:
		e.Chunk = &Chunk{slices.Clone(e.Chunk.Bits)}
	}
	return e
}

// reads counts how often keys were looked for lately, by their hashes, in fixed memory: a key
// takes the place of another once it was looked for as often.
type reads [1 << 14]atomic.Uint64

const readsBits = 8 // of a place, for the number; the others tell whose it is

// add counts one more, and returns how many there were.
func (r *reads) add(k *Key) uint64 {
	const most = 1<<readsBits - 1
	hash := k.hash()
	place := &r[hash>>readsBits%uint64(len(r))]
	was := place.Load()
	n := was & most
	switch {
	case was&^most == hash&^most:
		n = min(n+1, most)
	case n > 1:
		place.CompareAndSwap(was, was-1)
		return 1
	default:
		n = 1
	}
	place.CompareAndSwap(was, hash&^most|n)
	return n
}
