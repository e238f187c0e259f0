// Package rowcache caches stored counter rows for the readers of all shards on a node.
//
// Rows are versioned like the pages of package pagecache. Each shard numbers the batches that it
// writes to the store, and such a number is called a generation. A cached row records its
// generation, and is valid for snapshots of that generation or later. To keep this true, a state
// machine increments its generation before it writes a batch, and calls [Cache.Replace] for each
// row of the batch before it publishes the next snapshot. A replica whose state is replaced
// switches to a new range of generations, which invalidates its rows.
//
// The cache stores rows in a few large byte slices, so the garbage collector does not scan them.
package rowcache

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/kv/invariants"
)

const (
	numStripes = 256
	// headerBytes is the size of the fixed fields of a record.
	headerBytes = 12
	// indexEntryBytes is the approximate size of one entry of segment.offsets.
	indexEntryBytes = 20
)

// Cache maps row keys to encoded rows. An empty row records that the key does not exist. Keys and
// rows must be shorter than 64 KiB. A Cache is safe for concurrent use.
type Cache struct {
	seed         maphash.Seed
	segmentBytes int
	stripes      [numStripes]stripe
}

// A stripe is an independently locked part of the cache. It approximates LRU eviction with two
// segments. When the young segment is full, it replaces the old one. Reading a row in the old
// segment moves it to the young one. A key hash is never in both segments.
type stripe struct {
	mu         sync.Mutex
	young, old segment
}

// A segment is a sequence of records, indexed by the hashes of their keys. Two keys with the same
// hash evict each other.
type segment struct {
	offsets map[uint32]uint32
	records []byte
}

// record has the layout: generation [8] | key length [2] | row length [2] | key | row.
type record []byte

func (r record) generation() uint64 { return binary.LittleEndian.Uint64(r) }
func (r record) key() []byte        { return r[headerBytes:][:binary.LittleEndian.Uint16(r[8:])] }
func (r record) row() []byte {
	return r[headerBytes+len(r.key()):][:binary.LittleEndian.Uint16(r[10:])]
}

func appendRecord(b, key, row []byte, generation uint64) []byte {
	b = binary.LittleEndian.AppendUint64(b, generation)
	b = binary.LittleEndian.AppendUint16(b, uint16(len(key)))
	b = binary.LittleEndian.AppendUint16(b, uint16(len(row)))
	return append(append(b, key...), row...)
}

// New returns a cache that grows to about maxBytes.
func New(maxBytes int) *Cache {
	return &Cache{seed: maphash.MakeSeed(), segmentBytes: maxBytes / numStripes / 2}
}

// lock locks the stripe of a key. It returns the stripe and the key's hash within it.
func (c *Cache) lock(key []byte) (*stripe, uint32) {
	hash := maphash.Bytes(c.seed, key)
	s := &c.stripes[hash%numStripes]
	s.mu.Lock()
	return s, uint32(hash >> 32)
}

// Get appends the cached row of key to dst. known is false unless the cache has a row that is valid
// for a snapshot of the given generation.
func (c *Cache) Get(dst, key []byte, generation uint64) (row []byte, known bool) {
	s, hash := c.lock(key)
	defer s.mu.Unlock()
	r := s.young.find(hash, key)
	if r == nil {
		if r = s.old.find(hash, key); r == nil {
			return nil, false
		}
		c.add(s, hash, key, r.row(), r.generation())
	}
	if r.generation() > generation || !pagecache.SameEpoch(r.generation(), generation) {
		return nil, false
	}
	return append(dst, r.row()...), true
}

// Fill caches a row that was read from a snapshot of the given generation. It does nothing unless
// that is still the shard's latest generation, because a later batch may have changed the row.
func (c *Cache) Fill(key, row []byte, generation uint64, latest *atomic.Uint64) {
	s, hash := c.lock(key)
	defer s.mu.Unlock()
	if latest.Load() == generation {
		c.add(s, hash, key, row, generation)
	}
}

// Replace updates a cached row that the batch with the given generation writes. It ignores keys
// that are not cached, so that writes to unread counters do not evict useful rows.
func (c *Cache) Replace(key, row []byte, generation uint64) {
	s, hash := c.lock(key)
	defer s.mu.Unlock()
	for _, seg := range [...]*segment{&s.young, &s.old} {
		switch r := seg.find(hash, key); {
		case r == nil:
		case len(r.row()) == len(row):
			if invariants.Enabled {
				pagecache.AssertForward(r.generation(), generation)
			}
			binary.LittleEndian.PutUint64(r, generation)
			copy(r.row(), row)
		default:
			delete(seg.offsets, hash)
		}
	}
}

// add stores a row in the young segment, unless the row is larger than a segment.
func (c *Cache) add(s *stripe, hash uint32, key, row []byte, generation uint64) {
	size := indexEntryBytes + headerBytes + len(key) + len(row)
	if size > c.segmentBytes {
		return
	}
	if s.young.offsets == nil || s.young.size()+size > c.segmentBytes {
		s.young, s.old = segment{offsets: map[uint32]uint32{}}, s.young
	}
	delete(s.old.offsets, hash)
	s.young.offsets[hash] = uint32(len(s.young.records))
	s.young.records = appendRecord(s.young.records, key, row, generation)
}

func (s *segment) size() int { return len(s.records) + indexEntryBytes*len(s.offsets) }

// find returns the record of a key, or nil.
func (s *segment) find(hash uint32, key []byte) record {
	if offset, ok := s.offsets[hash]; ok {
		if r := record(s.records[offset:]); bytes.Equal(r.key(), key) {
			return r
		}
	}
	return nil
}
