package peer

import "github.com/lianadb/liana/graph"

// A selector packs the small fields of a graph.Lookup into one word of peerv1.LookupRequest:
//
//	63         48 47         32 31         16 15     9      8            7       6      0
//	+------------+-------------+-------------+--------+-----------+--------------+-------+
//	|   metric   |  edge type  | vertex type | limit  | direction | all variants | kind  |
//	+------------+-------------+-------------+--------+-----------+--------------+-------+
//
// Every bit is in use, so a new field of graph.Lookup needs its own field in the request.
//
// A protobuf message with named fields costs more, even if the lookups of a request share equal messages. In
// BenchmarkLookupRequest, it added 9 allocations and about 2 microseconds of CPU time to each request.
const (
	kindBits        = 7
	allVariantsBits = 1
	directionBits   = 1
	limitBits       = 7
	vertexTypeBits  = 16
	edgeTypeBits    = 16
	metricBits      = 16

	kindShift        = 0
	allVariantsShift = kindShift + kindBits
	directionShift   = allVariantsShift + allVariantsBits
	limitShift       = directionShift + directionBits
	vertexTypeShift  = limitShift + limitBits
	edgeTypeShift    = vertexTypeShift + vertexTypeBits
	metricShift      = edgeTypeShift + edgeTypeBits
)

// packSelector returns the selector of q. Each field of q must fit in its bits.
func packSelector(q *graph.Lookup) uint64 {
	selector := uint64(q.Kind) << kindShift
	if q.AllVariants {
		selector |= 1 << allVariantsShift
	}
	selector |= uint64(q.List.Dir) << directionShift
	selector |= uint64(q.Limit) << limitShift
	selector |= uint64(q.List.Vertex.Type) << vertexTypeShift
	selector |= uint64(q.List.Type) << edgeTypeShift
	selector |= uint64(q.Metric) << metricShift
	return selector
}

// unpackSelector sets the fields of q that a selector holds.
func unpackSelector(q *graph.Lookup, selector uint64) {
	q.Kind = graph.LookupKind(bitField(selector, kindShift, kindBits))
	q.AllVariants = bitField(selector, allVariantsShift, allVariantsBits) != 0
	q.List.Dir = graph.Direction(bitField(selector, directionShift, directionBits))
	q.Limit = uint8(bitField(selector, limitShift, limitBits))
	q.List.Vertex.Type = graph.VertexType(bitField(selector, vertexTypeShift, vertexTypeBits))
	q.List.Type = graph.EdgeType(bitField(selector, edgeTypeShift, edgeTypeBits))
	q.Metric = graph.Metric(bitField(selector, metricShift, metricBits))
}

// bitField returns the width bits of word that start at bit number shift.
func bitField(word uint64, shift, width uint) uint64 {
	return (word >> shift) & (1<<width - 1)
}
