package ranking

import (
	"container/heap"
	"context"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
)

const (
	// spareEntries is how many vertices a slot keeps in addition to twice its share of the result.
	spareEntries = 16
	// peakEntries is how many more vertices a slot keeps because their counts may rise with the window.
	peakEntries = spareEntries / 2
	// rowsPerCount is about how many rows a scan visits in the time that it takes to count one vertex.
	rowsPerCount = 8
)

// source reads the exact counts of one ranking from one view of a shard. The Penalty of a score is 0 unless the
// ranking has a window.
type source interface {
	// count returns the count of a vertex. hot says that it is likely to be needed again.
	count(id uint64, hot bool) (graph.Score, error)
	// scan calls emit for each vertex of a slot whose count is or may become positive. It returns the rows visited.
	scan(ctx context.Context, s graph.Slot, emit func(id uint64, score graph.Score)) (rows int, err error)
}

// entry is a tracked vertex. Its Count is an upper bound.
type entry struct {
	graph.RankedVertex
	rise  int64  // how far the count may exceed Count in a later window
	slot  uint16 // index in index.slots; set only while ranking
	exact bool
}

// peak returns a bound that also holds in all later windows.
func (e *entry) peak() graph.RankedVertex {
	return graph.RankedVertex{ID: e.ID, Count: saturatingAdd(e.Count, e.rise)}
}

func (e *entry) setExact(score graph.Score) {
	e.Count = score.Sum
	e.rise = score.Penalty
	e.exact = true
}

// slot holds the bounds of one slot. The zero value knows nothing about it.
type slot struct {
	known   bool
	entries []entry
	rest    graph.RankedVertex // no untracked vertex ranks ahead of it
	// restPeak is like rest, but also holds in all later windows.
	restPeak graph.RankedVertex

	inflated bool // rest comes from a bound instead of a count, so a scan may lower it
	ranked   int  // vertices in the last result
	// credit is the number of rows in the last scan, minus the cost of the counts that have kept rest
	// low since then. Once it is used up, another scan is the cheaper choice.
	credit int
}

// covers reports whether the bounds of the untracked vertices also hold for e.
func (s *slot) covers(e *entry) bool {
	return e.Compare(s.rest) >= 0 && e.peak().Compare(s.restPeak) >= 0
}

// index holds the bounds of one ranking in one shard.
type index struct {
	first graph.Slot
	slots []slot

	top    []graph.RankedVertex // the best tracked vertices, with exact counts
	cutoff graph.RankedVertex   // the last vertex of top if top is full, and otherwise zero
	sorted bool                 // top is up to date
}

// keep returns the number of vertices that s keeps when it evicts some. It tracks up to twice as many.
func (x *index) keep(s *slot) int {
	return spareEntries + 2*max(s.ranked, graph.MaxRankingSize/len(x.slots))
}

// changed records that the count of a vertex has changed. newBound maps its old bound to the new one.
// src is nil if the vertex cannot be counted.
func (x *index) changed(src source, at graph.Slot, id uint64, newBound func(int64) int64) error {
	if at < x.first || int(at-x.first) >= len(x.slots) || !x.slots[at-x.first].known {
		return nil
	}

	s := &x.slots[at-x.first]
	for i := range s.entries {
		if e := &s.entries[i]; e.ID == id {
			e.Count = newBound(e.Count)
			e.exact = false
			x.sorted = false
			return nil
		}
	}

	v := graph.RankedVertex{ID: id, Count: newBound(s.rest.Count)}
	outranksRest := v.Count > 0 && v.Compare(s.rest) < 0
	if v.Count > s.rest.Count || outranksRest {
		s.entries = append(s.entries, entry{RankedVertex: v, rise: s.restPeak.Count - s.rest.Count})
		x.sorted = false
	}

	return x.evict(src, s)
}

// forget makes a slot unknown.
func (x *index) forget(at graph.Slot) {
	if at >= x.first && int(at-x.first) < len(x.slots) {
		x.slots[at-x.first] = slot{}
		x.sorted = false
	}
}

// evict limits the number of vertices that s tracks.
func (x *index) evict(src source, s *slot) error {
	keep := x.keep(s)
	if len(s.entries) < 2*keep {
		return nil
	}

	slices.SortFunc(s.entries, func(a, b entry) int { return a.Compare(b.RankedVertex) })
	if lowest := s.entries[keep:]; slices.ContainsFunc(lowest, func(e entry) bool { return e.rise > 0 }) {
		slices.SortFunc(lowest, func(a, b entry) int { return a.peak().Compare(b.peak()) })
		keep += peakEntries
	}

	for _, e := range s.entries[keep:] {
		// Each eviction of a mere bound can raise s.rest by one. Stop that well before it forces a scan.
		if !e.exact && e.peak().Count > x.cutoff.Count/2 && !s.covers(&e) && src != nil {
			score, err := src.count(e.ID, false)
			if err != nil {
				return err
			}
			e.setExact(score)
			s.credit -= rowsPerCount
		}

		if e.Compare(s.rest) < 0 {
			s.rest = e.RankedVertex
			s.inflated = !e.exact
		}
		if e.peak().Compare(s.restPeak) < 0 {
			s.restPeak = e.peak()
		}
	}

	if s.entries = s.entries[:keep]; cap(s.entries) > 4*keep {
		s.entries = slices.Clone(s.entries)
	}
	return nil
}

// timePassed makes the bounds valid after the window has advanced or a metric has expired.
func (x *index) timePassed() {
	for i := range x.slots {
		s := &x.slots[i]
		for j := range s.entries {
			s.entries[j] = entry{RankedVertex: s.entries[j].peak()}
		}
		if s.rest != s.restPeak {
			s.rest = s.restPeak
			s.inflated = true
		}
	}
	x.sorted = false
}

// scan replaces the bounds of x.slots[i] with exact counts.
func (x *index) scan(ctx context.Context, src source, i int) error {
	s := slot{known: true, ranked: x.slots[i].ranked}
	rows, err := src.scan(ctx, x.first+graph.Slot(i), func(id uint64, score graph.Score) {
		e := entry{ID: id}
		e.setExact(score)
		if !s.covers(&e) {
			s.entries = append(s.entries, e)
			_ = x.evict(nil, &s) // It reads nothing, so it cannot fail.
		}
	})
	if err == nil {
		s.credit = rows
		x.slots[i], x.sorted = s, false
	}
	return err
}

// sort updates x.top.
func (x *index) sort(src source) error {
	if x.sorted {
		return nil
	}

	var queue entryHeap
	for i := range x.slots {
		s := &x.slots[i]
		if err := x.evict(src, s); err != nil { // The slot's share of the result may have shrunk.
			return err
		}
		for j := range s.entries {
			s.entries[j].slot = uint16(i)
			queue = append(queue, &s.entries[j])
		}
	}
	heap.Init(&queue)

	var top []graph.RankedVertex
	ranked := make([]int, len(x.slots))
	for len(top) < graph.MaxRankingSize && len(queue) > 0 && queue[0].Count > 0 {
		e := queue[0]
		if e.exact {
			top = append(top, e.RankedVertex)
			ranked[e.slot]++
			heap.Pop(&queue)
			continue
		}

		score, err := src.count(e.ID, true)
		if err != nil {
			return err
		}
		e.setExact(score)
		heap.Fix(&queue, 0)
	}

	for i, n := range ranked {
		x.slots[i].ranked = n
	}

	x.top = top
	x.sorted = true
	x.cutoff = graph.RankedVertex{}
	if len(top) == graph.MaxRankingSize {
		x.cutoff = top[len(top)-1]
	}
	return nil
}

// mustScan reports whether an untracked vertex of s may belong in the result.
func (x *index) mustScan(s *slot) bool { return !s.known || s.rest.Compare(x.cutoff) < 0 }

// shouldScan reports whether a scan of s would save work or keep a later result from waiting for it.
func (x *index) shouldScan(s *slot) bool {
	nearCutoff := s.rest.Count > x.cutoff.Count-x.cutoff.Count/3
	return s.inflated && (s.credit < 0 || nearCutoff)
}

// rank returns the start of the shard's ranking, as far as it is certain, and the number of slots that must
// be scanned to complete it. It starts no scan after the deadline, except that it always makes some progress.
func (x *index) rank(ctx context.Context, src source, deadline time.Time) (_ []graph.RankedVertex, left int, _ error) {
	for scans := 0; ; {
		if err := x.sort(src); err != nil {
			return nil, 0, err
		}

		before := scans
		certain := x.top
		left = 0
		for i := range x.slots {
			switch s := &x.slots[i]; {
			case !x.mustScan(s):
			case scans == 0 || time.Now().Before(deadline):
				if err := x.scan(ctx, src, i); err != nil {
					return nil, 0, err
				}
				scans++
			case s.known:
				n, _ := slices.BinarySearchFunc(certain, s.rest, graph.RankedVertex.Compare)
				certain = certain[:n]
				left++
			default:
				certain = nil
				left++
			}
		}

		if scans == before {
			return certain, left, nil
		}
	}
}

// tighten makes the scans that are not needed yet, until the deadline.
func (x *index) tighten(ctx context.Context, src source, deadline time.Time) error {
	err := x.sort(src)
	for i := 0; i < len(x.slots) && err == nil; i++ {
		if x.shouldScan(&x.slots[i]) && time.Now().Before(deadline) {
			err = x.scan(ctx, src, i)
		}
	}
	return err
}

// entryHeap implements heap.Interface. Its first element ranks highest.
type entryHeap []*entry

func (h entryHeap) Len() int           { return len(h) }
func (h entryHeap) Less(i, j int) bool { return h[i].Compare(h[j].RankedVertex) < 0 }
func (h entryHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *entryHeap) Push(e any)        { *h = append(*h, e.(*entry)) }

func (h *entryHeap) Pop() any {
	e := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return e
}
