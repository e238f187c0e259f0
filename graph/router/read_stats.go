package router

import (
	"sync/atomic"

	"github.com/lianadb/liana/graph"
)

type readCounters struct{ merged, hedged, hedgesWon, hedgesDenied, behind, crossRegion atomic.Uint64 }

// ReadStats returns the counts since the router was created.
func (r *Router) ReadStats() graph.ReadStats {
	c := &r.readCounters
	return graph.ReadStats{
		Merged:       c.merged.Load(),
		Hedged:       c.hedged.Load(),
		HedgesWon:    c.hedgesWon.Load(),
		HedgesDenied: c.hedgesDenied.Load(),
		Behind:       c.behind.Load(),
		CrossRegion:  c.crossRegion.Load(),
	}
}
