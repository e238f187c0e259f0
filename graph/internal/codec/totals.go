package codec

import (
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// Totals counts a shard's edges by type and direction, ordered by type. It lets the state machine
// skip lookups of edge types that the shard does not store.
type Totals []Total

// Total holds the edge counts of one edge type.
type Total struct {
	Type  graph.EdgeType
	Edges [4]uint64 // indexed by direction
}

const totalsVersion = 3

func (ts Totals) search(t graph.EdgeType) (int, bool) {
	return slices.BinarySearchFunc(ts, t, func(x Total, t graph.EdgeType) int { return int(x.Type) - int(t) })
}

// Has reports whether the count of a type and direction is positive. Unlike Of, it never changes the stored row.
func (ts Totals) Has(t graph.EdgeType, dir graph.Direction) bool {
	i, ok := ts.search(t)
	return ok && ts[i].Edges[dir] > 0
}

// Of returns the entry for an edge type and inserts it if needed.
func (ts *Totals) Of(t graph.EdgeType) *Total {
	i, ok := ts.search(t)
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
func (ts Totals) Encode() []byte { return encode(totalsVersion, ts) }

// DecodeTotals decodes a row written by Totals.Encode.
func DecodeTotals(row []byte) (Totals, error) { return decodeRow[Totals](totalsVersion, row) }

func (ts Totals) validate() error {
	for i := 1; i < len(ts); i++ {
		if ts[i-1].Type >= ts[i].Type {
			return kv.Corruptionf("edge types in the edge totals are out of order")
		}
	}
	return nil
}
