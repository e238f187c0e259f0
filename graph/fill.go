package graph

import (
	"fmt"

	"github.com/lianadb/liana/edgelist"
)

// FillKind selects which data to read from a shard to populate a cache entry.
type FillKind uint8

// These are the kinds of data that can be read to populate a cache entry.
const (
	FillCounts    FillKind = iota + 1 // all metrics of a vertex, and the lengths and label counts of its lists
	FillNewest                        // the newest edges of a list
	FillNeighbors                     // a membership bitmap for a range of neighbor IDs
)

// These limits apply to fills, which are reads that populate cache entries.
const (
	MaxFills      = 1000    // fills per request
	maxFillEdges  = 1000    // edges per FillNewest
	MaxFillSpan   = 1 << 15 // neighbor IDs per FillNeighbors
	MaxFillLabels = 16      // counted labels per list
	MaxFillProps  = 31      // bytes of an edge's Props that a cache keeps; enough for a few labels and an expiry
)

// FillRequest requests the data for one cache entry.
type FillRequest struct {
	Kind        FillKind
	List        ListKey  // FillCounts uses only the vertex
	MinPosition Position // the shard must have reached this position
	// First and Span select the neighbor IDs in [First, First+Span) when Kind is FillNeighbors. Span is a
	// multiple of 8. No data is returned if the list has fewer than MinNeighbors neighbors in that range.
	First              uint64
	Span, MinNeighbors uint64
	Edges              int // number of edges for FillNewest
}

// Fill is the data for one cache entry, read from a single view of a shard.
type Fill struct {
	Present  bool     // false if the fill was omitted
	Position Position // the shard's change log position when the data was read

	Metrics []CounterValue // for FillCounts
	Counts  []FillCount    // for FillCounts

	Total uint64 // for FillNewest, the length of the whole list
	// Edges is set for FillNewest, newest first. Props that exceed MaxFillProps are cut off one byte beyond that limit.
	Edges []edgelist.Edge

	Bits []byte // for FillNeighbors; bit i, most significant first, is neighbor First+i
}

// FillCount holds the counts of one list.
type FillCount struct {
	ListCount
	Labels     []edgelist.LabelCount // at most MaxFillLabels
	MoreLabels bool                  // whether the list may have labels that Labels omits
}

// ValidateFills checks a batch of cache fill requests against the limits.
func ValidateFills(reqs []FillRequest) error {
	if len(reqs) > MaxFills {
		return Invalidf("wants", fmt.Sprintf("at most %d", MaxFills), "got %d", len(reqs))
	}
	for i := range reqs {
		req := &reqs[i]
		wraps := req.First+req.Span < req.First && req.First+req.Span != 0
		if req.Span > MaxFillSpan || req.Span%8 != 0 || wraps || req.Edges < 0 || req.Edges > maxFillEdges {
			return Invalidf(fmt.Sprintf("wants[%d]", i),
				"a span that is a multiple of 8 up to 32768, and up to 1000 edges",
				"invalid cache fill request: span of %d neighbor IDs starting at ID %d, edge limit %d",
				req.Span, req.First, req.Edges)
		}
	}
	return nil
}
