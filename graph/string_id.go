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
	// ForWrite makes a lookup treat the ID as unknown if it awaits its erasure, so that the caller interns it again.
	ForWrite bool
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

// MaxProbes is the maximum number of candidate internal IDs that are tried to resolve hash
// collisions between string IDs.
const MaxProbes = 32

// probeMask selects the hash bits that StringID.Probe varies to resolve collisions between string
// IDs. The value with all of these bits set is reserved for StringID.Placeholder.
const probeMask = 0xFFFF

// Slot returns the hash slot of the vertex. The slot is the same whichever internal ID is assigned to s.
func (s StringID) Slot() Slot { return Slot(s.Hash >> 52) }

// Probe finds the vertex, and thus the internal integer ID, that is assigned to s. It resolves hash
// collisions by linear probing. If s has no vertex, Probe returns the first free candidate, or
// s.Placeholder() if all are taken. The assigned callback returns a vertex's string ID, or "" if
// the vertex is free. The order of candidates is part of the storage format.
func (s StringID) Probe(assigned func(Vertex) (string, error)) (v Vertex, found bool, err error) {
	for i := range MaxProbes {
		v = s.Candidate(i)
		text, err := assigned(v)
		if err != nil {
			return v, text != "", err
		}
		if text == "" || text == s.Text {
			return v, text != "", nil
		}
	}

	return s.Placeholder(), false, nil
}

// Candidate returns the vertex that Probe tries after i collisions.
func (s StringID) Candidate(i int) Vertex {
	return VertexWithHash(s.Type, s.Hash&^probeMask|(s.Hash&probeMask+uint64(i))%probeMask)
}

// Placeholder returns a stand-in vertex to use while s has no internal ID. That vertex is in the
// same slot as s, but is never assigned to any string ID, so it has no data.
func (s StringID) Placeholder() Vertex {
	// Mix in a checksum, so that two strings with the same hash get different placeholders. Otherwise
	// an edge between them would look like a self-loop.
	return VertexWithHash(s.Type, s.Hash^uint64(crc32.ChecksumIEEE([]byte(s.Text)))<<16|probeMask)
}

// IsPlaceholder reports whether v is a stand-in for a string ID that has no internal ID. The type
// of v must use string IDs.
func (v Vertex) IsPlaceholder() bool { return v.Hash()&probeMask == probeMask }

// VertexWithHash is the inverse of Vertex.Hash.
func VertexWithHash(t VertexType, hash uint64) Vertex {
	x := (hash ^ hash>>31 ^ hash>>62) * 0x319642b2d24d8ec3
	x = (x ^ x>>27 ^ x>>54) * 0x96de1b173f119089
	id := (x ^ x>>30 ^ x>>60) - uint64(t)*typeStride
	if id > MaxID {
		return VertexWithHash(t, hash^(probeMask+1))
	}
	return Vertex{Type: t, ID: id}
}

// DescribeVertex formats v for a diagnostic message. If v's type uses string IDs, the result shows
// the internal integer ID with the prefix "#".
func (s *Schema) DescribeVertex(v Vertex) string {
	if s.StringIDs(v.Type) {
		return fmt.Sprintf("%s:#%d", s.VertexTypeName(v.Type), v.ID)
	}
	return fmt.Sprintf("%s:%d", s.VertexTypeName(v.Type), v.ID)
}
