// Package bytecache is a bounded cache of short byte strings. It has almost no pointers, so the
// garbage collector does not scan it, and a typical hit touches only one cell and one record.
//
// The cache consists of independently locked stripes. Each approximates LRU eviction with two
// segments. When the young segment is full, it replaces the old one. Reading an entry of the old
// segment moves it to the young one.
//
// The caller hashes the keys, with a seed that keeps clients from choosing keys with equal hashes.
// Such keys evict each other. Entries of 64 KiB or more are not stored.
package bytecache

import (
	"bytes"
	"encoding/binary"
	"math"
	"sync"
)

const (
	numStripes = 256
	// headerBytes is the size of the lengths in a record: key length [2] | value length [2] | key | value.
	headerBytes = 4
	// cellBytes is the average size of the hash table per entry, including free cells.
	cellBytes = 20
	// maxSegmentBytes keeps the offsets of records within 32 bits.
	maxSegmentBytes = 1 << 30
)

// Cache maps keys to values.
type Cache [numStripes]Stripe

// New returns a cache that grows to about maxBytes.
func New(maxBytes int) *Cache {
	c := new(Cache)
	for i := range c {
		c[i].segmentBytes = min(maxBytes/numStripes/2, maxSegmentBytes)
	}
	return c
}

// Lock locks and returns the stripe of the keys with the given hash.
func (c *Cache) Lock(hash uint64) *Stripe {
	s := &c[hash%numStripes]
	s.Lock()
	return s
}

// Bytes returns the approximate memory use of the cache. It includes replaced entries until their segment is dropped.
func (c *Cache) Bytes() (n int) {
	for i := range c {
		s := &c[i]
		s.Lock()
		n += s.young.size() + s.old.size()
		s.Unlock()
	}
	return n
}

// A Stripe is a part of a Cache. Its methods require its lock. The cache never overwrites the memory
// of a value, so a value remains valid after unlocking unless the caller itself modifies values.
type Stripe struct {
	sync.Mutex
	segmentBytes int
	young, old   segment // a hash is never in both
}

// Get returns the value of key, or nil, and marks the entry as recently used.
func (s *Stripe) Get(hash uint64, key []byte) []byte {
	value := s.young.get(hash, key)
	if value == nil {
		if value = s.old.get(hash, key); value != nil {
			s.Put(hash, key, value)
		}
	}
	return value
}

// Peek is like Get, but does not mark the entry. The caller may modify the value while it holds the lock.
func (s *Stripe) Peek(hash uint64, key []byte) []byte {
	if value := s.young.get(hash, key); value != nil {
		return value
	}
	return s.old.get(hash, key)
}

// Put sets the value of key to the concatenation of parts. It removes the entry instead if it would
// be too large.
func (s *Stripe) Put(hash uint64, key []byte, parts ...[]byte) {
	s.Delete(hash)

	n := 0
	for _, part := range parts {
		n += len(part)
	}
	size := cellBytes + headerBytes + len(key) + n
	if size > min(s.segmentBytes, math.MaxUint16) {
		return
	}

	if s.young.size()+size > s.segmentBytes {
		s.young, s.old = segment{}, s.young
	}

	b := binary.LittleEndian.AppendUint16(s.young.records, uint16(len(key)))
	b = binary.LittleEndian.AppendUint16(b, uint16(n))
	s.young.insert(hash, uint32(len(b)))
	b = append(b, key...)
	for _, part := range parts {
		b = append(b, part...)
	}
	s.young.records = b
}

// Delete removes the entry whose key has the given hash.
func (s *Stripe) Delete(hash uint64) {
	for _, g := range [...]*segment{&s.young, &s.old} {
		if c := g.find(tagOf(hash)); c != nil {
			c.offset = 0
		}
	}
}

// A segment is a sequence of records, indexed by a hash table with linear probing.
type segment struct {
	cells   []cell // the length is 0 or a power of two
	used    int    // cells that have a tag
	records []byte
}

type cell struct {
	tag    uint32 // 0 if the cell is free
	offset uint32 // of the key in records, or 0 if the cell is free or the entry was deleted
}

// tagOf returns the part of a hash that identifies it within a stripe. It is never 0.
func tagOf(hash uint64) uint32 { return uint32(hash>>32) | 1<<31 }

func (g *segment) size() int { return len(g.records) + cellBytes*g.used }

// find returns the cell with the given tag, or else the free cell for it. It returns nil if there are no cells.
func (g *segment) find(tag uint32) *cell {
	for i := tag; len(g.cells) > 0; i++ {
		if c := &g.cells[i&uint32(len(g.cells)-1)]; c.tag == tag || c.tag == 0 {
			return c
		}
	}
	return nil
}

func (g *segment) get(hash uint64, key []byte) []byte {
	c := g.find(tagOf(hash))
	if c == nil || c.offset == 0 {
		return nil
	}
	header := g.records[c.offset-headerBytes:]
	rest := g.records[c.offset:]
	if !bytes.Equal(rest[:binary.LittleEndian.Uint16(header)], key) {
		return nil
	}
	return rest[len(key):][:binary.LittleEndian.Uint16(header[2:])]
}

func (g *segment) insert(hash uint64, offset uint32) {
	if old := g.cells; g.used >= len(old)*2/3 {
		g.cells = make([]cell, max(2*len(old), 16))
		for _, c := range old {
			if c.tag != 0 {
				*g.find(c.tag) = c
			}
		}
	}
	c := g.find(tagOf(hash))
	if c.tag == 0 {
		g.used++
	}
	*c = cell{tagOf(hash), offset}
}
