package store

import (
	"context"
	"math"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/view"
)

// newestBatchSize is the number of lists whose newest times are read at once. Each partition of the cache then has
// several lookups, and all of them still fit in the CPU's cache.
const newestBatchSize = 1024

// newestTimes holds the time of the newest edge in each list of a MergeQuery.
type newestTimes struct {
	times  []int64 // in the order of the vertices, and then of the kinds
	reader view.NewestReader
	latest []int64 // the buffer of cutoff
}

// mayCutOff reports whether the newest times of the lists can show that some of them do not reach the page. They say
// nothing about the oldest edges, or about those with a label.
func (m *listMerger) mayCutOff() bool {
	return m.q.Order == graph.NewestFirst && m.q.Label == "" && len(m.q.Vertices)*len(m.q.Kinds) > m.q.Limit+1
}

// read replaces n.times by those of m's lists.
func (n *newestTimes) read(ctx context.Context, m *listMerger) (err error) {
	defer n.reader.Reset()
	n.times = n.times[:0]

	for _, vertex := range m.q.Vertices {
		v, err := m.tx.admittedView(vertex)
		if err != nil {
			return err
		}
		for _, kind := range m.q.Kinds {
			if kind.Vertex == vertex.Type {
				n.reader.Add(v, kind.List(vertex.ID))
			}
		}

		if n.reader.Len() < newestBatchSize {
			continue
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if n.times, err = n.reader.Read(n.times); err != nil {
			return err
		}
	}

	n.times, err = n.reader.Read(n.times)
	return err
}

// cutoff returns the latest time at or after which more lists start than a page of q has edges. No older edge can be
// on the page. It returns false if too few lists start with their newest edge.
func (n *newestTimes) cutoff(q *graph.MergeQuery) (int64, bool) {
	since, until := max(q.Window.Since, view.NoEdges+1), q.Window.Until
	if q.From != nil {
		until = min(until, q.From.Edge.Time)
	}

	// Once enough times have been seen, one comparison rejects most others.
	needed := q.Limit + 1
	n.latest = n.latest[:0]
	for _, time := range n.times {
		if time < since || time >= until {
			continue
		}
		if n.latest = append(n.latest, time); len(n.latest) == 2*needed {
			slices.Sort(n.latest)
			n.latest = slices.Delete(n.latest, 0, needed)
			since = n.latest[0]
		}
	}

	if len(n.latest) < needed {
		return 0, false
	}
	slices.Sort(n.latest)
	return n.latest[len(n.latest)-needed], true
}

// cutOff makes m.scan exclude the edges before a time, which must be in its window.
func (m *listMerger) cutOff(time int64) {
	m.scan.Since = time
	if m.q.Window.IsAll() {
		m.scan.Until = math.MaxInt64
	}
}
