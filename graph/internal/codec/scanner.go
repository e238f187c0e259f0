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
	buf        []byte
}

// SeekAfter moves to the first vertex after p and reports whether there is one.
func (s *VertexScanner) SeekAfter(p VertexPrefix) bool {
	return s.findVertex(s.Iter.SeekGE(append(append(s.buf[:0], p[:]...), 0xff)))
}

// Next moves to the next vertex.
func (s *VertexScanner) Next() bool {
	return s.findVertex(s.Iter.SeekGE(append(AppendVertexKey(s.buf[:0], s.Vertex), 0xff)))
}

// findVertex moves to the first matching vertex at or after the iterator's key.
func (s *VertexScanner) findVertex(ok bool) bool {
	for ok {
		k := s.Iter.Key()
		slot := binary.BigEndian.Uint16(k)
		t := graph.VertexType(binary.BigEndian.Uint16(k[2:]))

		if t < s.Type.To {
			ok = s.Iter.SeekGE(binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(s.buf[:0], slot),
				uint16(s.Type.To)))
			continue
		}
		if t > s.Type.To { // This also skips the reserved types, whose keys may be shorter.
			ok = s.Iter.SeekGE(binary.BigEndian.AppendUint16(s.buf[:0], slot+1))
			continue
		}

		s.Vertex = graph.Vertex{Type: t, ID: binary.BigEndian.Uint64(k[4:])}
		head := AppendHeadKey(s.buf[:0], graph.ListKey{Vertex: s.Vertex, Type: s.Type.ID, Dir: graph.In})
		s.buf = head
		if bytes.Compare(k, head) < 0 {
			ok = s.Iter.SeekGE(head)
			k = nil
			if ok {
				k = s.Iter.Key()
			}
		}

		s.HasInEdges = bytes.HasPrefix(k, head)
		return true
	}

	return false
}
