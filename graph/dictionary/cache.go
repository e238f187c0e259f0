package dictionary

import (
	"encoding/binary"
	"math/rand/v2"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/bytecache"
)

// cache maps vertices to their string IDs.
type cache struct {
	seed  uint64 // keeps clients from choosing IDs with equal hashes
	texts *bytecache.Cache
}

func newCache(maxBytes int64) *cache {
	return &cache{seed: rand.Uint64(), texts: bytecache.New(int(maxBytes))}
}

func (c *cache) keyOf(v graph.Vertex) (key [10]byte, hash uint64) {
	binary.LittleEndian.PutUint64(key[:], v.ID)
	binary.LittleEndian.PutUint16(key[8:], uint16(v.Type))
	return key, graph.Mix64(v.ID ^ c.seed + uint64(v.Type))
}

// get returns the string ID of v, or "" if it is not cached. It does not allocate if the result
// equals expected.
func (c *cache) get(v graph.Vertex, expected string) string {
	key, hash := c.keyOf(v)
	s := c.texts.Lock(hash)
	text := s.Get(hash, key[:])
	s.Unlock()
	if string(text) == expected {
		return expected
	}
	return string(text)
}

// put caches the string ID of v.
func (c *cache) put(v graph.Vertex, text string) {
	key, hash := c.keyOf(v)
	s := c.texts.Lock(hash)
	defer s.Unlock()
	// The string differs from a cached one only if recovery from a lost quorum has reassigned the vertex.
	if string(s.Get(hash, key[:])) != text {
		s.Put(hash, key[:], []byte(text))
	}
}
