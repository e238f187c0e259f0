package dictionary

import (
	"encoding/binary"
	"math/rand/v2"
	"sync/atomic"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/bytecache"
)

// cache maps the vertices of one timeline to their string IDs.
type cache struct {
	seed     uint64 // keeps clients from choosing IDs with equal hashes
	maxBytes int
	current  atomic.Pointer[timelineCache] // nil until the first put
}

type timelineCache struct {
	timeline graph.Timeline
	*bytecache.Cache
}

func newCache(maxBytes int64) *cache { return &cache{seed: rand.Uint64(), maxBytes: int(maxBytes)} }

func (c *cache) keyOf(v graph.Vertex) (key [10]byte, hash uint64) {
	binary.LittleEndian.PutUint64(key[:], v.ID)
	binary.LittleEndian.PutUint16(key[8:], uint16(v.Type))
	return key, graph.Mix64(v.ID ^ c.seed + uint64(v.Type))
}

// get returns the string ID of v, or "" if it is not cached. It does not allocate if the result
// equals expected.
func (c *cache) get(timeline graph.Timeline, v graph.Vertex, expected string) string {
	current := c.current.Load()
	if current == nil || current.timeline != timeline {
		return ""
	}
	key, hash := c.keyOf(v)
	s := current.Lock(hash)
	text := s.Get(hash, key[:])
	s.Unlock()
	if string(text) == expected {
		return expected
	}
	return string(text)
}

// put caches the string ID of v. It discards the entries of any other timeline.
func (c *cache) put(timeline graph.Timeline, v graph.Vertex, text string) {
	current := c.current.Load()
	for ; current == nil || current.timeline != timeline; current = c.current.Load() {
		c.current.CompareAndSwap(current, &timelineCache{timeline, bytecache.New(c.maxBytes)})
	}
	key, hash := c.keyOf(v)
	s := current.Lock(hash)
	defer s.Unlock()
	// The string differs from a cached one only if recovery from a lost quorum has reassigned the vertex.
	if string(s.Get(hash, key[:])) != text {
		s.Put(hash, key[:], []byte(text))
	}
}
