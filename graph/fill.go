package graph

import (
	"fmt"

	"github.com/lianadb/liana/edgelist"
)

// FillKind is what an excerpt holds.
type FillKind uint8

// The kinds of excerpts.
const (
	FillCounts FillKind = iota + 1 // all metrics of a vertex, and the lengths of its lists
	FillNewest                     // the newest edges of a list
	FillPeers                      // which peers of a range a list has
)

// Limits of excerpts.
const (
	MaxFills     = 1000    // of a call
	MaxFillEdges = 1000    // FillNewest
	MaxFillSpan  = 1 << 15 // peers of FillPeers
)

// FillRequest asks for a part of the state as it is at Min or later.
type FillRequest struct {
	Kind FillKind
	List ListKey // FillCounts: only the vertex
	Min  uint64  // a position of its shard
	// First is the first of Span peers, a multiple of 8; the excerpt is left out where
	// fewer than Least of them are there.
	First       uint64
	Span, Least uint64
	Edges       int // FillNewest: how many
}

// Fill is a part of the state as one view of its shard showed it.
type Fill struct {
	Timeline uint64 // 0: left out
	Position uint64 // of the shard's last change in that view

	Metrics []CounterValue // FillCounts
	Counts  []ListCount    // FillCounts

	Total uint64          // FillNewest: edges of the whole list
	Edges []edgelist.Edge // FillNewest: newest first, without properties
	Props bool            // one of Edges has properties

	Bits []byte // FillPeers: bit i from the highest of the first byte on is peer First + i
}

func ValidateFills(wants []FillRequest) error {
	if len(wants) > MaxFills {
		return Invalidf("wants", fmt.Sprintf("at most %d", MaxFills), "%d", len(wants))
	}
	for i := range wants {
		if w := &wants[i]; w.Span > MaxFillSpan || w.Span%8 != 0 || w.First+w.Span < w.First && w.First+w.Span != 0 || w.Edges < 0 || w.Edges > MaxFillEdges {
			return Invalidf(fmt.Sprintf("wants[%d]", i), "what fits an excerpt", "%d peers from %d on, %d edges", w.Span, w.First, w.Edges)
		}
	}
	return nil
}
