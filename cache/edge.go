package cache

import (
	"cmp"
	"encoding/binary"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// Edge is a cached edge.
type Edge struct {
	Time     int64 // Unix microseconds
	Neighbor uint64
	Props    string // the encoded edgelist.Attributes, unless OmitsProps is set
	// OmitsProps means that the attributes exceed graph.MaxFillProps bytes, so only storage can return them.
	OmitsProps bool
}

// EdgeOf returns the cached form of e.
func EdgeOf(e edgelist.Edge) Edge {
	if len(e.Props) > graph.MaxFillProps {
		return Edge{Time: e.Time, Neighbor: e.Neighbor, OmitsProps: true}
	}
	return Edge{Time: e.Time, Neighbor: e.Neighbor, Props: string(e.Props)}
}

// Stored is the inverse of EdgeOf, except that it cannot restore omitted attributes.
func (e Edge) Stored() edgelist.Edge {
	stored := edgelist.Edge{Neighbor: e.Neighbor, Time: e.Time}
	if e.Props != "" {
		stored.Props = []byte(e.Props)
	}
	return stored
}

func (e Edge) hasLabel(label string) (found bool) {
	// Storage has validated the attributes.
	_, _, _ = edgelist.VisitAttributes([]byte(e.Props), func(l []byte) { found = found || string(l) == label })
	return found
}

// Compare orders edges by time, then neighbor.
func (e Edge) Compare(o Edge) int {
	if e.Time != o.Time {
		return cmp.Compare(e.Time, o.Time)
	}
	return cmp.Compare(e.Neighbor, o.Neighbor)
}

// An edge has the following encoding. Its key is big-endian, and sorts as Edge.Compare does.
//
//	key        = time with the sign bit flipped [8] | neighbor [8]
//	attributes = length, or omittedProps [1] | Props
const (
	EdgeKeyBytes = 16
	signBit      = 1 << 63
	omittedProps = 255
)

// AppendKey appends the time and the neighbor of e.
func (e Edge) AppendKey(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(e.Time)^signBit)
	return binary.BigEndian.AppendUint64(b, e.Neighbor)
}

// AppendAttributes appends the remaining fields of e.
func (e Edge) AppendAttributes(b []byte) []byte {
	if e.OmitsProps {
		return append(b, omittedProps)
	}
	return append(append(b, byte(len(e.Props))), e.Props...)
}

// DecodeEdge decodes a key, and the attributes if b continues after the key.
func DecodeEdge(b []byte) Edge {
	e := Edge{Time: int64(binary.BigEndian.Uint64(b) ^ signBit), Neighbor: binary.BigEndian.Uint64(b[8:])}
	attributes := b[EdgeKeyBytes:]
	if len(attributes) == 0 {
		return e
	}

	e.OmitsProps = attributes[0] == omittedProps
	if !e.OmitsProps {
		e.Props = string(attributes[1:][:attributes[0]])
	}
	return e
}
