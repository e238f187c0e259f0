package graph

import (
	"encoding/binary"
	"slices"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// totals are the numbers of edges in the lists of a shard, by edge type and
// direction. They are part of the state, and answer without a read that a shard
// has no edge of a type at all.
//
//	row: version [1] | n × (edge type, OUT edges, IN edges) (uvarint), by edge type
//	version 2, where edges are hidden: … OUT, IN, hidden, hidden IN edges
type totals []total

type total struct {
	Type  EdgeType
	Edges [4]uint64 // by direction
}

const (
	totalsVersion       = 1
	hiddenTotalsVersion = 2
)

func (ts *totals) of(t EdgeType) *total {
	i, ok := slices.BinarySearchFunc(*ts, t, func(x total, t EdgeType) int { return int(x.Type) - int(t) })
	if !ok {
		*ts = slices.Insert(*ts, i, total{Type: t})
	}
	return &(*ts)[i]
}

// add counts the growth of a list by one, or by minus one.
func (ts *totals) add(l ListKey, kind recordKind) {
	switch kind {
	case recAdd:
		ts.of(l.Type).Edges[l.Dir]++
	case recDelete:
		ts.of(l.Type).Edges[l.Dir]--
	}
}

func (ts totals) encode() []byte {
	b, n := []byte{totalsVersion}, int(HiddenOut)
	if slices.ContainsFunc(ts, func(x total) bool { return x.Edges[HiddenOut] > 0 || x.Edges[HiddenIn] > 0 }) {
		b[0], n = hiddenTotalsVersion, len(total{}.Edges)
	}
	for _, x := range ts {
		b = binary.AppendUvarint(b, uint64(x.Type))
		for _, count := range x.Edges[:n] {
			b = binary.AppendUvarint(b, count)
		}
	}
	return b
}

func decodeTotals(b []byte) (totals, error) {
	d := wire.Decoder{Rest: b}
	n := int(HiddenOut)
	switch v := d.Byte(); {
	case v == hiddenTotalsVersion:
		n = len(total{}.Edges)
	case v != totalsVersion && d.Err == nil:
		return nil, kv.Corruptionf("totals: version %d", v)
	}
	var ts totals
	for len(d.Rest) > 0 {
		x := total{Type: EdgeType(d.Uint16())}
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
