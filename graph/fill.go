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
	maxFillEdges = 1000    // FillNewest
	MaxFillSpan  = 1 << 15 // peers of FillPeers
)

// FillRequest asks for a part of the state as it is at Min or later.
type FillRequest struct {
	Kind        FillKind
	List        ListKey // FillCounts: only the vertex
	MinPosition uint64  // a position of its shard
	// First is the first of Span peers, a multiple of 8; the excerpt is left out where
	// fewer than Least of them are there.
	First          uint64
	Span, MinPeers uint64
	Edges          int // FillNewest: how many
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

func ValidateFills(reqs []FillRequest) error {
	if len(reqs) > MaxFills {
		return Invalidf("wants", fmt.Sprintf("at most %d", MaxFills), "%d", len(reqs))
	}
	for i := range reqs {
		if req := &reqs[i]; req.Span > MaxFillSpan || req.Span%8 != 0 || req.First+req.Span < req.First && req.First+req.Span != 0 || req.Edges < 0 || req.Edges > maxFillEdges {
			return Invalidf(fmt.Sprintf("wants[%d]", i), "what fits an excerpt", "%d peers from %d on, %d edges", req.Span, req.First, req.Edges)
		}
	}
	return nil
}
