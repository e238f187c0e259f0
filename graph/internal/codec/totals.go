package codec

import (
	"slices"

	"github.com/lianadb/liana/graph"
)

// Totals are the numbers of edges in the lists of a shard, by edge type and
// direction. They are part of the state, and answer without a read that a shard
// has no edge of a type at all.
//
//	row: version [1] | n × (edge type, OUT, IN, hidden OUT, hidden IN edges) (uvarint), by edge type
type Totals []Total

type Total struct {
	Type  graph.EdgeType
	Edges [4]uint64 // by direction
}

const totalsVersion = 2

func (ts *Totals) Of(t graph.EdgeType) *Total {
	i, ok := slices.BinarySearchFunc(*ts, t, func(x Total, t graph.EdgeType) int { return int(x.Type) - int(t) })
	if !ok {
		*ts = slices.Insert(*ts, i, Total{Type: t})
	}
	return &(*ts)[i]
}

// Add counts the growth of a list by one, or by minus one.
func (ts *Totals) Add(l graph.ListKey, kind RecordKind) {
	switch kind {
	case RecAdd:
		ts.Of(l.Type).Edges[l.Dir]++
	case RecDelete:
		ts.Of(l.Type).Edges[l.Dir]--
	}
}

func (ts Totals) Encode() []byte {
	b := append(make([]byte, 0, 64), totalsVersion)
	for _, x := range ts {
		b = appendUvarints(appendUvarints(b, uint64(x.Type)), x.Edges[:]...)
	}
	return b
}

func DecodeTotals(b []byte) (Totals, error) {
	d := rowDecoder("totals", totalsVersion, b)
	var ts Totals
	for len(d.Rest) > 0 {
		x := Total{Type: graph.EdgeType(d.Uint16())}
		for i := range x.Edges {
			x.Edges[i] = d.Uvarint()
		}
		if len(ts) > 0 && ts[len(ts)-1].Type >= x.Type {
			d.Failf("totals: out of order")
		}
		ts = append(ts, x)
	}
	return ts, d.Err
}
