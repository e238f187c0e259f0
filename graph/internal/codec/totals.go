package codec

import (
	"encoding/binary"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// Totals are the numbers of edges in the lists of a shard, by edge type and
// direction. They are part of the state, and answer without a read that a shard
// has no edge of a type at all.
//
//	row: version [1] | n × (edge type, OUT edges, IN edges) (uvarint), by edge type
//	version 2, where edges are hidden: … OUT, IN, hidden, hidden IN edges
type Totals []Total

type Total struct {
	Type  graph.EdgeType
	Edges [4]uint64 // by direction
}

const (
	totalsVersion       = 1
	hiddenTotalsVersion = 2
)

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
	b, n := []byte{totalsVersion}, int(graph.HiddenOut)
	if slices.ContainsFunc(ts, func(x Total) bool { return x.Edges[graph.HiddenOut] > 0 || x.Edges[graph.HiddenIn] > 0 }) {
		b[0], n = hiddenTotalsVersion, len(Total{}.Edges)
	}
	for _, x := range ts {
		b = binary.AppendUvarint(b, uint64(x.Type))
		for _, count := range x.Edges[:n] {
			b = binary.AppendUvarint(b, count)
		}
	}
	return b
}

func DecodeTotals(b []byte) (Totals, error) {
	d := wire.Decoder{Rest: b}
	n := int(graph.HiddenOut)
	switch v := d.Byte(); {
	case v == hiddenTotalsVersion:
		n = len(Total{}.Edges)
	case v != totalsVersion && d.Err == nil:
		return nil, kv.Corruptionf("totals: version %d", v)
	}
	var ts Totals
	for len(d.Rest) > 0 {
		x := Total{Type: graph.EdgeType(d.Uint16())}
		for i := range x.Edges[:n] {
			x.Edges[i] = d.Uvarint()
		}
		if len(ts) > 0 && ts[len(ts)-1].Type >= x.Type {
			d.Failf("totals: out of order")
		}
		ts = append(ts, x)
	}
	return ts, d.Err
}
