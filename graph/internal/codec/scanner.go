package codec

import (
	"bytes"
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// VertexPrefix is the common prefix of a vertex's keys: slot (2 bytes), vertex type (2 bytes) and
// ID (8 bytes).
type VertexPrefix [12]byte

// PrefixOf returns the key prefix of a vertex.
func PrefixOf(v graph.Vertex) (p VertexPrefix) {
	AppendVertexKey(p[:0], v)
	return p
}

// BeforeSlot returns a prefix that sorts before all vertices of a slot.
func BeforeSlot(s graph.Slot) (p VertexPrefix) {
	binary.BigEndian.PutUint16(p[:], uint16(s))
	return p
}

// AfterSlot returns a prefix that sorts after all vertices of a slot.
func AfterSlot(s graph.Slot) VertexPrefix {
	p := VertexPrefix(bytes.Repeat([]byte{0xff}, len(VertexPrefix{})))
	binary.BigEndian.PutUint16(p[:], uint16(s))
	return p
}

// Compare compares prefixes in key order.
func (p VertexPrefix) Compare(q VertexPrefix) int { return bytes.Compare(p[:], q[:]) }

// Slot returns the slot of the prefix.
func (p VertexPrefix) Slot() graph.Slot { return graph.Slot(binary.BigEndian.Uint16(p[:])) }

// ClampTo returns p, or the start of the shard's slots if p precedes them.
func (p VertexPrefix) ClampTo(own *graph.ShardDescriptor) VertexPrefix {
	if first := BeforeSlot(own.First); p.Compare(first) < 0 {
		return first
	}
	return p
}

// UpperBound returns a key that sorts after every key with prefix p.
func UpperBound(p VertexPrefix) []byte { return append(p[:], 0xff, 0xff) }

// VertexScanner iterates over the stored vertices that an edge of the given Type can point to.
type VertexScanner struct {
	Iter       kv.Iterator
	Type       *graph.EdgeTypeDef
	Vertex     graph.Vertex
	HasInEdges bool // whether the current vertex has incoming edges of this type

	isPositioned bool // false once Iter has passed its last row
	buf          []byte
}

// SeekAfter moves to the first vertex after p and reports whether there is one.
func (s *VertexScanner) SeekAfter(p VertexPrefix) bool {
	return s.Iter.SeekGE(UpperBound(p)) && s.findVertex()
}

// Next moves to the next vertex.
func (s *VertexScanner) Next() bool {
	s.buf = append(AppendVertexKey(s.buf[:0], s.Vertex), 0xff)
	return s.isPositioned && MoveForward(s.Iter, s.buf) && s.findVertex()
}

// findVertex moves to the first matching vertex at or after the iterator's key.
func (s *VertexScanner) findVertex() bool {
	vertex, ok := MoveToVertex(s.Iter, []graph.VertexType{s.Type.To})
	if !ok {
		return false
	}

	s.Vertex = vertex
	s.buf = AppendHeadKey(s.buf[:0], graph.ListKey{Vertex: vertex, Type: s.Type.ID, Dir: graph.In})
	s.isPositioned = MoveForward(s.Iter, s.buf)
	s.HasInEdges = s.isPositioned && bytes.HasPrefix(s.Iter.Key(), s.buf)
	return true
}

// MoveForward moves a positioned iterator to the first key that is at least key, unless it is already beyond that. Most
// vertices have few rows, so it tries a step first, which costs a fraction of a seek.
func MoveForward(it kv.Iterator, key []byte) bool {
	const steps = 2
	for range steps {
		if bytes.Compare(it.Key(), key) >= 0 {
			return true
		}
		if !it.Next() {
			return false
		}
	}
	return bytes.Compare(it.Key(), key) >= 0 || it.SeekGE(key)
}

// MoveToVertex moves a positioned iterator forward until it is at a row of a vertex of one of the given types, and
// returns that vertex. types must be sorted, and must not be empty.
func MoveToVertex(it kv.Iterator, types []graph.VertexType) (_ graph.Vertex, ok bool) {
	for {
		next := SkipToTypes(it.Key(), types)
		if next == nil {
			return VertexOfKey(it.Key())
		}
		if !it.SeekGE(next) {
			return graph.Vertex{}, false
		}
	}
}
