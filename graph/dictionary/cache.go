package dictionary

import (
	"encoding/binary"
	"math/rand/v2"
	"sync"

	"github.com/lianadb/liana/graph"
)

const (
	cacheStripes = 64
	// recordHeader is the size of a record without its string: vertex ID [8], type [2] and length [2].
	recordHeader = 12
	// entryOverhead is the average size of a cache entry without its string.
	entryOverhead = recordHeader + 20
	// maxGenerationBytes keeps the offsets of records within 32 bits.
	maxGenerationBytes = 1 << 30
)

// cache maps vertices to their string IDs. It approximates an LRU cache with a recent and an older
// generation, so that a typical hit needs only a read lock and one lookup. When the recent
// generation is full, it replaces the older one. A hit in the older one copies the entry.
type cache struct {
	seed            uint64 // keeps clients from choosing IDs with equal hashes
	generationBytes int
	stripes         [cacheStripes]stripe
}

type stripe struct {
	mu            sync.RWMutex
	timeline      uint64 // of all entries
	recent, older generation
}

// generation is a hash table with linear probing. Unlike a Go map of strings, it has no pointers
// for the garbage collector to scan, and a lookup touches only one cell and one record.
type generation struct {
	cells   []cell // the length is a power of two
	entries int
	records []byte
}

type cell struct {
	hash uint32
	end  uint32 // offset in records of the end of the header, or 0 if the cell is free
}

func (g *generation) bytes() int { return len(g.records) + g.entries*(entryOverhead-recordHeader) }

// find returns the string ID of v, or nil. Records never change, so the result remains valid.
func (g *generation) find(hash uint32, v graph.Vertex) []byte {
	if g.entries == 0 {
		return nil
	}
	mask := uint32(len(g.cells) - 1)
	for i := hash & mask; g.cells[i].end != 0; i = (i + 1) & mask {
		if c := g.cells[i]; c.hash == hash {
			record := g.records[c.end-recordHeader:]
			if binary.LittleEndian.Uint64(record) == v.ID && binary.LittleEndian.Uint16(record[8:]) == uint16(v.Type) {
				return record[recordHeader:][:binary.LittleEndian.Uint16(record[10:])]
			}
		}
	}
	return nil
}

func (g *generation) add(hash uint32, v graph.Vertex, text string) {
	if g.entries++; g.entries > len(g.cells)*2/3 {
		old := g.cells
		g.cells = make([]cell, max(2*len(old), 16))
		for _, c := range old {
			if c.end != 0 {
				g.insert(c)
			}
		}
	}
	b := binary.LittleEndian.AppendUint64(g.records, v.ID)
	b = binary.LittleEndian.AppendUint16(binary.LittleEndian.AppendUint16(b, uint16(v.Type)), uint16(len(text)))
	g.insert(cell{hash, uint32(len(b))})
	g.records = append(b, text...)
}

func (g *generation) insert(c cell) {
	mask := uint32(len(g.cells) - 1)
	i := c.hash & mask
	for g.cells[i].end != 0 {
		i = (i + 1) & mask
	}
	g.cells[i] = c
}

func newCache(maxBytes int64) *cache {
	return &cache{seed: rand.Uint64(), generationBytes: int(min(maxBytes/cacheStripes/2, maxGenerationBytes))}
}

func (c *cache) stripe(v graph.Vertex) (s *stripe, hash uint32) {
	h := graph.Mix64(v.ID ^ c.seed + uint64(v.Type))
	return &c.stripes[h%cacheStripes], uint32(h >> 32)
}

// get returns the string ID of v, or "" if it is not cached. It does not allocate if the result
// equals expected.
func (c *cache) get(timeline uint64, v graph.Vertex, expected string) string {
	var recent, older []byte
	s, hash := c.stripe(v)
	s.mu.RLock()
	if s.timeline == timeline {
		if recent = s.recent.find(hash, v); recent == nil {
			older = s.older.find(hash, v)
		}
	}
	s.mu.RUnlock()
	switch {
	case older != nil:
		text := string(older)
		c.put(timeline, v, text)
		return text
	case string(recent) == expected:
		return expected
	}
	return string(recent)
}

func (c *cache) put(timeline uint64, v graph.Vertex, text string) {
	s, hash := c.stripe(v)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.timeline != timeline {
		s.timeline, s.recent, s.older = timeline, generation{}, generation{}
	}
	switch old := s.recent.find(hash, v); {
	case string(old) == text:
		return
	case old != nil:
		// Recovery from a lost quorum has reassigned the vertex. This is too rare to justify
		// support for replacing a record.
		s.recent, s.older = generation{}, generation{}
	}
	if s.recent.bytes() >= c.generationBytes {
		s.older, s.recent = s.recent, generation{}
	}
	s.recent.add(hash, v, text)
}
