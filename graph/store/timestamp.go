package store

import (
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
)

// stamped returns the mutations with a time for each edge that came without one. The
// node that leads gives it: a time from another, whose clock may be wrong, would have to
// be checked like a client's.
func (g *Store) stamped(ms []graph.Mutation) []graph.Mutation {
	own := false
	for i := range ms {
		if ms[i].Op == graph.OpDelete || ms[i].Time != 0 {
			continue
		}
		if !own { // the caller may have to ask another node
			ms, own = slices.Clone(ms), true
		}
		ms[i].Time = g.stamp(g.NowMicros())
	}
	return ms
}

// stampAhead is how far stamps may lie ahead of the clock, in µs.
const stampAhead = int64(time.Second / time.Microsecond)

// stamp returns a time for an edge that came without one: now, but later than
// the last such time, so that edges without a time keep their order of arrival. Where
// that lies far ahead, the clock was ahead and has been set right: stamps do not stay
// where it was until it comes there again.
func (g *Store) stamp(now int64) int64 {
	for {
		last := g.lastStamp.Load()
		t := max(now, last+1)
		if t-now > stampAhead {
			t = now
		}
		if g.lastStamp.CompareAndSwap(last, t) {
			return t
		}
	}
}
