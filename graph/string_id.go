package graph

import (
	"fmt"
	"hash/crc32"
	"unicode/utf8"
)

// MaxStringID is the maximum length of a string ID in bytes.
const MaxStringID = 256

// StringID identifies a vertex whose type is declared with `ids: string`. Storage refers to the
// vertex by an internal integer ID. Package dictionary describes the mapping.
type StringID struct {
	Type VertexType
	Text string
	Hash uint64 // hash of Type and Text
}

// ValidateStringID checks the length and encoding of a string ID.
func ValidateStringID(field, text string) error {
	const limit = "1 to 256 bytes of UTF-8"
	switch {
	case text == "":
		return Invalidf(field, limit, "is missing")
	case len(text) > MaxStringID:
		return Invalidf(field, limit, "has %d bytes", len(text))
	case !utf8.ValidString(text):
		return Invalidf(field, limit, "is not valid UTF-8")
	}
	return nil
}

// MaxProbes is the number of internal IDs that are tried for a string ID.
const MaxProbes = 32

// probeMask selects the bits of a vertex hash that probing changes. Only placeholders have all of
// them set.
const probeMask = 0xFFFF

// Slot returns the slot of the vertex, which does not depend on the internal ID that it gets.
func (s StringID) Slot() Slot { return Slot(s.Hash >> 52) }

// Probe returns the vertex that is assigned to s, or else the first unassigned candidate. If all
// candidates are taken, it returns the placeholder. assigned returns the string ID of a vertex, or
// "" if it has none. Stored data depends on the sequence of candidates.
func (s StringID) Probe(assigned func(Vertex) (string, error)) (v Vertex, found bool, err error) {
	for i := range uint64(MaxProbes) {
		v = vertexWithHash(s.Type, s.Hash&^probeMask|(s.Hash&probeMask+i)%probeMask)
		if text, err := assigned(v); err != nil || text == "" || text == s.Text {
			return v, text != "", err
		}
	}
	return s.Placeholder(), false, nil
}

// Placeholder returns the vertex that stands for s while s is not in the dictionary. It is in the
// slot of s, but is never assigned to a string, so it has no data.
func (s StringID) Placeholder() Vertex {
	// The checksum separates strings with the same hash, so that an edge between them is not
	// mistaken for a self-loop.
	return vertexWithHash(s.Type, s.Hash^uint64(crc32.ChecksumIEEE([]byte(s.Text)))<<16|probeMask)
}

// IsPlaceholder reports whether v, whose type must have string IDs, stands for an unknown ID.
func (v Vertex) IsPlaceholder() bool { return v.hash()&probeMask == probeMask }

// vertexWithHash is the inverse of Vertex.hash.
func vertexWithHash(t VertexType, hash uint64) Vertex {
	x := (hash ^ hash>>31 ^ hash>>62) * 0x319642b2d24d8ec3
	x = (x ^ x>>27 ^ x>>54) * 0x96de1b173f119089
	id := (x ^ x>>30 ^ x>>60) - uint64(t)*typeStride
	if id > MaxID {
		return vertexWithHash(t, hash^(probeMask+1))
	}
	return Vertex{Type: t, ID: id}
}

// DescribeVertex formats v for a diagnostic message. It marks an internal ID with "#".
func (s *Schema) DescribeVertex(v Vertex) string {
	if s.StringIDs(v.Type) {
		return fmt.Sprintf("%s:#%d", s.VertexTypeName(v.Type), v.ID)
	}
	return fmt.Sprintf("%s:%d", s.VertexTypeName(v.Type), v.ID)
}
