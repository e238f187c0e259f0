package cache

import (
	"math"
	"slices"
	"sync/atomic"

	"github.com/lianadb/liana/graph"
)

// NewestEdges is the cached part of an edge list. It holds exactly the newest edges, those that sort at
// or after Cutoff.
type NewestEdges struct {
	Edges    []Edge // oldest first
	Total    uint64 // length of the whole list
	Cutoff   Edge   // lower bound of the cached edges; ignored if Complete returns true
	HasProps bool   // some edges have properties, labels or an expiry, which only storage can return

	density   atomic.Uint32 // result of edgesPerBitmap plus 1, or 0 if not yet computed
	lookups   atomic.Uint32
	neighbors atomic.Pointer[neighborSet] // index of Edges by neighbor; built after lookupsBeforeSet calls to has
}

// Complete reports whether the cached list holds the whole list.
func (w *NewestEdges) Complete() bool { return uint64(len(w.Edges)) == w.Total }

// isDense reports whether the list's neighbor IDs are close enough together that caching them as
// bitmaps is worthwhile. The result is an estimate, so storage checks the actual density
// of each Bitmap that it loads.
func (w *NewestEdges) isDense() bool {
	density := w.density.Load()
	if density == 0 {
		density = w.edgesPerBitmap() + 1
		w.density.Store(density)
	}
	return density > MinBitmapEdges
}

// edgesPerBitmap estimates how many of the list's edges a typical Bitmap holds. It sorts a sample of
// n neighbor IDs. About Total/n edges fall between two adjacent IDs of the sample, so the distance
// between those IDs gives the density. It uses the median distance in order to ignore outliers and
// the gaps between clusters of IDs.
func (w *NewestEdges) edgesPerBitmap() uint32 {
	var sample [32]uint64
	n := min(len(sample), len(w.Edges))
	if n < 2 {
		return BitmapNeighbors // The sample is too small, so assume that the list is dense.
	}
	for i := range n {
		sample[i] = w.Edges[i*len(w.Edges)/n].Neighbor
	}
	slices.Sort(sample[:n])
	widths := sample[:n-1]
	for i := range widths {
		widths[i] = sample[i+1] - sample[i]
	}
	slices.Sort(widths)
	median := max(1, widths[(len(widths)-1)/2])
	return uint32(min(w.Total*BitmapNeighbors/uint64(n)/median, BitmapNeighbors))
}

// PageQuery selects a page of a list, newest edge first.
type PageQuery struct {
	From         *Edge // if non-nil, start after this edge
	Skip         uint64
	Limit        int
	Since, Until int64 // only edges with Since <= time < Until
	OmitProps    bool  // the caller needs no properties, which are not cached
}

// AllTime returns q with an unbounded time range.
func (q PageQuery) AllTime() PageQuery {
	q.Since, q.Until = math.MinInt64, math.MaxInt64
	return q
}

// lookupsBeforeSet is the number of linear searches of a cached list after which a neighborSet is built.
// That many searches cost about as much as building the set.
const lookupsBeforeSet = 8

// has reports whether the list has an edge to neighbor. known is false if the edge was not found and w
// holds only part of the list.
func (w *NewestEdges) has(neighbor uint64) (found, known bool) {
	if set := w.neighbors.Load(); set != nil {
		found = set.has(neighbor)
		return found, found || w.Complete()
	}
	if len(w.Edges) >= minSetEdges && w.lookups.Add(1) == lookupsBeforeSet {
		w.neighbors.Store(newNeighborSet(w.Edges))
	}
	for i := range w.Edges {
		if w.Edges[i].Neighbor == neighbor {
			return true, true
		}
	}
	return false, w.Complete()
}

// get is like has, but also returns the edge's time. Properties are not cached, so known is false
// if the edge may have any.
func (w *NewestEdges) get(neighbor uint64) (time int64, found, known bool) {
	if found, known = w.has(neighbor); !found {
		return 0, false, known
	}
	if w.HasProps {
		return 0, false, false
	}
	return w.Edges[slices.IndexFunc(w.Edges, func(e Edge) bool { return e.Neighbor == neighbor })].Time, true, true
}

// newest returns the result of a graph.LookupNewest of n edges. known is false if w holds too few of them.
func (w *NewestEdges) newest(n int) (result graph.LookupResult, known bool) {
	for _, e := range slices.Backward(w.Edges[max(0, len(w.Edges)-n):]) {
		result.AppendNewest(e.Time, e.Neighbor)
	}
	return result, n <= len(w.Edges) || w.Complete()
}

// span returns the index range of edges with since <= time < until. If until is math.MaxInt64,
// there is no upper bound.
func (w *NewestEdges) span(since, until int64) (from, to int) {
	at := func(t int64) int {
		i, _ := slices.BinarySearchFunc(w.Edges, Edge{Time: t}, Edge.Compare)
		return i
	}
	from, to = at(since), len(w.Edges)
	if until != math.MaxInt64 {
		to = at(until)
	}
	return from, max(from, to)
}

// covers reports whether the cached list holds all of the list's edges with time >= since.
func (w *NewestEdges) covers(since int64) bool {
	return w.Complete() || Edge{Time: since}.Compare(w.Cutoff) >= 0
}

// count returns the number of the list's edges in a time range. known is false if w caches too
// little of the list to determine that number.
func (w *NewestEdges) count(since, until int64) (n uint64, known bool) {
	if since == math.MinInt64 && until == math.MaxInt64 {
		return w.Total, true
	}
	from, to := w.span(since, until)
	return uint64(to - from), w.covers(since)
}

// page returns the edges that q selects and whether more edges follow. known is false if the page
// extends beyond the cached edges.
func (w *NewestEdges) page(q *PageQuery) (edges []Edge, more, known bool) {
	needsProps := w.HasProps && !q.OmitProps
	if needsProps || q.Limit <= 0 {
		return nil, false, false
	}

	from, to := w.span(q.Since, q.Until)
	if q.From != nil {
		i, _ := slices.BinarySearchFunc(w.Edges, *q.From, Edge.Compare)
		to = max(from, min(to, i))
	}

	remaining := uint64(to - from)
	if q.Skip >= remaining {
		return nil, false, w.covers(q.Since)
	}
	to -= int(q.Skip)

	n := min(q.Limit, to-from)
	for i := to - 1; i >= to-n; i-- {
		edges = append(edges, w.Edges[i])
	}

	if n < to-from {
		return edges, true, true
	}
	if w.covers(q.Since) {
		return edges, false, true
	}

	// The page ends at the oldest cached edge. The list has older edges, but they are certain to
	// match the query only if it has no lower time bound.
	return edges, true, n == q.Limit && q.Since == math.MinInt64
}
