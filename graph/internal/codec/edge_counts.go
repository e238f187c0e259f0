package codec

import (
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// EdgeCounts holds the number of a shard's edges by type and direction, ordered by type. It lets the state machine
// skip lookups of edge types that the shard does not store.
type EdgeCounts []EdgeCount

// EdgeCount holds the edge counts of one edge type.
type EdgeCount struct {
	Type  graph.EdgeType
	Edges [4]uint64 // indexed by direction
}

const edgeCountsVersion = 3

func (cs EdgeCounts) search(t graph.EdgeType) (int, bool) {
	return slices.BinarySearchFunc(cs, t, func(x EdgeCount, t graph.EdgeType) int { return int(x.Type) - int(t) })
}

// Has reports whether the count of a type and direction is positive. Unlike Of, it never changes the stored row.
func (cs EdgeCounts) Has(t graph.EdgeType, dir graph.Direction) bool {
	i, ok := cs.search(t)
	return ok && cs[i].Edges[dir] > 0
}

// Of returns the entry for an edge type and inserts it if needed.
func (cs *EdgeCounts) Of(t graph.EdgeType) *EdgeCount {
	i, ok := cs.search(t)
	if !ok {
		*cs = slices.Insert(*cs, i, EdgeCount{Type: t})
	}
	return &(*cs)[i]
}

// Add updates the counts for a RecAdd or RecDelete and ignores other kinds.
func (cs *EdgeCounts) Add(l graph.ListKey, kind RecordKind) {
	switch kind {
	case RecAdd:
		cs.Of(l.Type).Edges[l.Dir]++
	case RecDelete:
		cs.Of(l.Type).Edges[l.Dir]--
	}
}

// Encode returns the encoded row value.
func (cs EdgeCounts) Encode() []byte { return encode(edgeCountsVersion, cs) }

// DecodeEdgeCounts decodes a row written by EdgeCounts.Encode.
func DecodeEdgeCounts(row []byte) (EdgeCounts, error) {
	return decodeRow[EdgeCounts](edgeCountsVersion, row)
}

func (cs EdgeCounts) validate() error {
	for i := 1; i < len(cs); i++ {
		if cs[i-1].Type >= cs[i].Type {
			return kv.Corruptionf("edge types in the edge totals are out of order")
		}
	}
	return nil
}
