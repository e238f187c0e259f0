package codec

// These are the names under which package state refers to EdgeCounts and EdgeCount.
type (
	Totals = EdgeCounts
	Total  = EdgeCount
)

// DecodeTotals is the name under which package state calls DecodeEdgeCounts.
func DecodeTotals(row []byte) (EdgeCounts, error) { return DecodeEdgeCounts(row) }
