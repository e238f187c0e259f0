// Package rowcache caches the stored rows of counters and string IDs for all shards on a node. Readers and state
// machines share it.
//
// Rows are versioned like the pages of package pagecache. Each shard numbers the batches that it
// writes to the store, and such a number is called a cache version. A cached row records its
// version, and is valid for snapshots of that version or later. To keep this true, a state
// machine increments its version before it writes a batch, and calls [Cache.Replace] for each
// row of the batch before it publishes the next snapshot. A replica whose state is replaced
// switches to a new range of versions, which invalidates its rows.
package rowcache

import (
	"encoding/binary"
	"hash/maphash"
	"sync/atomic"

	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/kv/bytecache"
)

// versionBytes is the size of the version that precedes each cached row.
const versionBytes = 8

// Cache maps row keys to encoded rows. An empty row records that the key does not exist. Keys and
// rows must be shorter than 64 KiB. A Cache is safe for concurrent use.
type Cache struct {
	seed maphash.Seed
	rows *bytecache.Cache
}

// New returns a cache that grows to about maxBytes.
func New(maxBytes int) *Cache { return &Cache{maphash.MakeSeed(), bytecache.New(maxBytes)} }

// lock locks the stripe of a key. It returns the stripe and the key's hash.
func (c *Cache) lock(key []byte) (*bytecache.Stripe, uint64) {
	hash := maphash.Bytes(c.seed, key)
	return c.rows.Lock(hash), hash
}

// Get appends the cached row of key to dst. known is false unless the cache has a row that is valid
// for a snapshot of the given version.
func (c *Cache) Get(dst, key []byte, version pagecache.Version) (row []byte, known bool) {
	s, hash := c.lock(key)
	defer s.Unlock()
	value := s.Get(hash, key)
	if value == nil || !pagecache.Visible(pagecache.Version(binary.LittleEndian.Uint64(value)), version) {
		return nil, false
	}
	return append(dst, value[versionBytes:]...), true
}

// Fill caches a row that was read from a snapshot of the given version. It does nothing unless
// that is still the shard's latest version, because a later batch may have changed the row.
func (c *Cache) Fill(key, row []byte, version pagecache.Version, latest *atomic.Uint64) {
	s, hash := c.lock(key)
	defer s.Unlock()
	if pagecache.Version(latest.Load()) == version {
		put(s, hash, key, row, version)
	}
}

// Replace updates a cached row that the batch with the given version writes. It ignores keys that are not cached.
func (c *Cache) Replace(key, row []byte, version pagecache.Version) {
	s, hash := c.lock(key)
	defer s.Unlock()
	if value := s.Peek(hash, key); len(value) == versionBytes+len(row) {
		pagecache.AssertForward(pagecache.Version(binary.LittleEndian.Uint64(value)), version)
		binary.LittleEndian.PutUint64(value, uint64(version))
		copy(value[versionBytes:], row)
	} else if value != nil {
		put(s, hash, key, row, version)
	}
}

func put(s *bytecache.Stripe, hash uint64, key, row []byte, version pagecache.Version) {
	s.Put(hash, key, binary.LittleEndian.AppendUint64(make([]byte, 0, versionBytes), uint64(version)), row)
}
