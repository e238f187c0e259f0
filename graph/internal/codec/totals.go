package codec

import (
	"slices"

	"github.com/lianadb/liana/graph"
)

// Totals counts a shard's edges by type and direction, ordered by type. It lets the state machine
// skip lookups of edge types that the shard does not store.
//
//	version [1] | repeated (edge type | Out | In | HiddenOut | HiddenIn)
type Totals []Total

// Total holds the edge counts of one edge type.
type Total struct {
	Type  graph.EdgeType
	Edges [4]uint64 // indexed by direction
}

const totalsVersion = 2

// Of returns the entry for an edge type and inserts it if needed.
func (ts *Totals) Of(t graph.EdgeType) *Total {
	i, ok := slices.BinarySearchFunc(*ts, t, func(x Total, t graph.EdgeType) int { return int(x.Type) - int(t) })
	if !ok {
		*ts = slices.Insert(*ts, i, Total{Type: t})
	}
	return &(*ts)[i]
}

// Add updates the totals for a RecAdd or RecDelete and ignores other kinds.
func (ts *Totals) Add(l graph.ListKey, kind RecordKind) {
	switch kind {
	case RecAdd:
		ts.Of(l.Type).Edges[l.Dir]++
	case RecDelete:
		ts.Of(l.Type).Edges[l.Dir]--
	}
}

// Encode returns the encoded row value.
func (ts Totals) Encode() []byte {
	b := append(make([]byte, 0, 64), totalsVersion)
	for _, x := range ts {
		b = appendUvarints(appendUvarints(b, uint64(x.Type)), x.Edges[:]...)
	}
	return b
}

// DecodeTotals decodes a row written by Totals.Encode.
func DecodeTotals(b []byte) (Totals, error) {
	d := rowDecoder("totals", totalsVersion, b)
	var ts Totals
	for len(d.Rest) > 0 {
		x := Total{Type: graph.EdgeType(d.Uint16())}
		for i := range x.Edges {
			x.Edges[i] = d.Uvarint()
		}
		if len(ts) > 0 && ts[len(ts)-1].Type >= x.Type {
			d.Failf("edge types in the edge totals row are out of order")
		}
		ts = append(ts, x)
	}
	return ts, d.Err
}
