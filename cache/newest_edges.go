package cache

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"sort"

	"github.com/lianadb/liana/graph"
)

// NewestEdges is the cached part of an edge list. It holds either the whole list, or exactly the edges that sort at or
// after a cutoff.
//
//	complete list = 0 [1] | width [1] | edges, oldest first
//	partial list  = 1 [1] | width [1] | length of the whole list [8] | key of the cutoff [16] | edges, oldest first
//
// Each edge is padded with zeros to the width, so that a list can be searched in place. If the width is EdgeKeyBytes,
// no edge has attributes.
type NewestEdges []byte

const (
	completeHeaderBytes = 2
	partialHeaderBytes  = completeHeaderBytes + 8 + EdgeKeyBytes
	maxEdgeWidth        = EdgeKeyBytes + 1 + graph.MaxFillProps
)

// NewNewestEdges encodes the newest edges of a list that has total edges. They must be ordered oldest first. The
// cutoff is ignored if they are the whole list.
func NewNewestEdges(edges []Edge, total uint64, cutoff Edge) NewestEdges {
	width := EdgeKeyBytes
	for _, e := range edges {
		if e.Props != "" || e.OmitsProps {
			width = max(width, EdgeKeyBytes+1+len(e.Props))
		}
	}

	b := make([]byte, completeHeaderBytes, partialHeaderBytes+len(edges)*width)
	b[1] = byte(width)
	if uint64(len(edges)) != total {
		b[0] = 1
		b = cutoff.AppendKey(binary.BigEndian.AppendUint64(b, total))
	}

	for _, e := range edges {
		end := len(b) + width
		b = e.AppendKey(b)
		if width > EdgeKeyBytes {
			b = e.AppendAttributes(b)[:end]
		}
	}
	return b
}

func (w NewestEdges) valid() bool {
	if len(w) < completeHeaderBytes || w[0] > 1 || len(w) < w.headerBytes() {
		return false
	}
	width := w.width()
	if width < EdgeKeyBytes || width > maxEdgeWidth || len(w.body())%width != 0 {
		return false
	}

	var previous []byte
	for edge := range slices.Chunk(w.body(), width) {
		key, attributes := edge[:EdgeKeyBytes], edge[EdgeKeyBytes:]
		overruns := len(attributes) > 0 && attributes[0] != omittedProps && int(attributes[0]) >= len(attributes)
		if overruns || bytes.Compare(previous, key) >= 0 {
			return false
		}
		previous = key
	}

	if w.Complete() {
		return true
	}
	startsAtCutoff := w.Len() == 0 || w.key(0).Compare(w.Cutoff()) >= 0
	return startsAtCutoff && uint64(w.Len()) < w.Total() && w.Total() <= MaxPosition
}

func (w NewestEdges) headerBytes() int {
	if w.Complete() {
		return completeHeaderBytes
	}
	return partialHeaderBytes
}

func (w NewestEdges) width() int { return int(w[1]) }

func (w NewestEdges) body() []byte { return w[w.headerBytes():] }

// Complete reports whether the cached list holds the whole list.
func (w NewestEdges) Complete() bool { return w[0] == 0 }

// Len returns the number of cached edges.
func (w NewestEdges) Len() int { return len(w.body()) / w.width() }

// Total returns the length of the whole list.
func (w NewestEdges) Total() uint64 {
	if w.Complete() {
		return uint64(w.Len())
	}
	return binary.BigEndian.Uint64(w[completeHeaderBytes:])
}

// Cutoff returns the lower bound of the cached edges.
func (w NewestEdges) Cutoff() Edge {
	if w.Complete() {
		return Edge{Time: math.MinInt64}
	}
	return DecodeEdge(w[partialHeaderBytes-EdgeKeyBytes : partialHeaderBytes])
}

// Edge returns cached edge i. The oldest has index 0.
func (w NewestEdges) Edge(i int) Edge { return DecodeEdge(w.body()[i*w.width():][:w.width()]) }

// key returns edge i without its attributes.
func (w NewestEdges) key(i int) Edge { return DecodeEdge(w.body()[i*w.width():][:EdgeKeyBytes]) }

// search returns the number of cached edges that sort before e.
func (w NewestEdges) search(e Edge) int {
	return sort.Search(w.Len(), func(i int) bool { return w.key(i).Compare(e) >= 0 })
}

// isDense reports whether the list's neighbor IDs are close enough together that caching them as
// bitmaps is worthwhile. The result is an estimate, so storage checks the actual density
// of each Bitmap that it loads.
func (w NewestEdges) isDense() bool { return w.edgesPerBitmap() >= MinBitmapEdges }

// edgesPerBitmap estimates how many of the list's edges a typical Bitmap holds. It sorts a sample of
// n neighbor IDs. About Total/n edges fall between two adjacent IDs of the sample, so the distance
// between those IDs gives the density. It uses the median distance in order to ignore outliers and
// the gaps between clusters of IDs.
func (w NewestEdges) edgesPerBitmap() uint32 {
	var sample [32]uint64
	cached := w.Len()
	n := min(len(sample), cached)
	if n < 2 {
		return BitmapNeighbors // The sample is too small, so assume that the list is dense.
	}
	for i := range n {
		sample[i] = w.key(i * cached / n).Neighbor
	}
	slices.Sort(sample[:n])
	widths := sample[:n-1]
	for i := range widths {
		widths[i] = sample[i+1] - sample[i]
	}
	slices.Sort(widths)
	median := max(1, widths[(len(widths)-1)/2])
	return uint32(min(w.Total()*BitmapNeighbors/uint64(n)/median, BitmapNeighbors))
}

// PageQuery selects a page of a list, newest edge first.
type PageQuery struct {
	From         *Edge // if non-nil, start after this edge
	Skip         uint64
	Limit        int
	Since, Until int64 // only edges with Since <= time < Until
	OmitProps    bool  // the caller needs no properties
}

// AllTime returns q with an unbounded time range.
func (q PageQuery) AllTime() PageQuery {
	q.Since, q.Until = math.MinInt64, math.MaxInt64
	return q
}

// maxLocated is the most neighbors that one call of locate may look for. More would saturate its filter.
const maxLocated = 64

// locate sets indexes[i] to the index of the edge to neighbors[i], or to -1 if that edge is not cached. It scans the
// list only once, and a Bloom filter of the neighbors rules out most edges.
func (w NewestEdges) locate(neighbors []uint64, indexes *[maxLocated]int) {
	const hashBits = 11
	hash := func(id uint64) uint64 { return id * fibonacciMultiplier >> (64 - hashBits) }

	var filter [1 << hashBits / 64]uint64
	for i, neighbor := range neighbors {
		h := hash(neighbor)
		filter[h/64] |= 1 << (h % 64)
		indexes[i] = -1
	}

	body, width := w.body(), w.width()
	for at := 0; at < len(body); at += width {
		id := binary.BigEndian.Uint64(body[at+8:])
		if h := hash(id); filter[h/64]&(1<<(h%64)) == 0 {
			continue
		}

		for i, neighbor := range neighbors {
			if neighbor == id {
				indexes[i] = at / width
			}
		}
	}
}

// newest returns the result of a graph.LookupNewest of n edges. If label is not empty, it selects the edges that have
// that label. known is false if w holds too few of them.
func (w NewestEdges) newest(n int, label string) (result graph.LookupResult, known bool) {
	for i := w.Len() - 1; i >= 0 && result.Value < int64(n); i-- {
		e := w.Edge(i)
		if label != "" && e.OmitsProps {
			return result, false
		}
		if label == "" || e.hasLabel(label) {
			result.AppendNewest(e.Time, e.Neighbor)
		}
	}
	return result, result.Value == int64(n) || w.Complete()
}

// span returns the index range of edges with since <= time < until. If until is math.MaxInt64,
// there is no upper bound.
func (w NewestEdges) span(since, until int64) (from, to int) {
	from, to = w.search(Edge{Time: since}), w.Len()
	if until != math.MaxInt64 {
		to = w.search(Edge{Time: until})
	}
	return from, max(from, to)
}

// covers reports whether the cached list holds all of the list's edges with time >= since.
func (w NewestEdges) covers(since int64) bool {
	return Edge{Time: since}.Compare(w.Cutoff()) >= 0
}

// count returns the number of the list's edges in a time range. known is false if w caches too
// little of the list to determine that number.
func (w NewestEdges) count(since, until int64) (n uint64, known bool) {
	if since == math.MinInt64 && until == math.MaxInt64 {
		return w.Total(), true
	}
	from, to := w.span(since, until)
	return uint64(to - from), w.covers(since)
}

// page returns the edges that q selects and whether more edges follow. known is false if the page
// extends beyond the cached edges, or needs attributes that are not cached.
func (w NewestEdges) page(q *PageQuery) (edges []Edge, more, known bool) {
	if q.Limit <= 0 {
		return nil, false, false
	}

	from, to := w.span(q.Since, q.Until)
	if q.From != nil {
		to = max(from, min(to, w.search(*q.From)))
	}

	remaining := uint64(to - from)
	if q.Skip >= remaining {
		return nil, false, w.covers(q.Since)
	}
	to -= int(q.Skip)

	n := min(q.Limit, to-from)
	read := w.Edge
	if q.OmitProps {
		read = w.key
	}

	edges = make([]Edge, n)
	for i := range edges {
		edges[i] = read(to - 1 - i)
		if edges[i].OmitsProps {
			return nil, false, false
		}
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
