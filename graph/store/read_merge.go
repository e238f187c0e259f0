package store

import (
	"container/heap"
	"context"
	"fmt"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/view"
)

// MergeLists returns the first edges of the lists that q selects, and a consistency token.
//
// A page of n edges can come only from the n lists whose first edges are earliest. MergeLists therefore compares the
// first keys of the lists, and iterates over a list only when the page has reached its key. For the newest edges, the
// cached times of the lists rule out most of them before they are opened.
func (r *Reader) MergeLists(
	ctx context.Context, opts graph.ReadOptions, q graph.MergeQuery,
) (graph.MergedEdges, *graph.Token, error) {
	if err := q.Validate(); err != nil {
		return graph.MergedEdges{}, nil, err
	}

	tx := r.newReadTxn(opts, nil)
	defer tx.close()

	m := listMerger{tx: tx, q: &q}
	merged, err := m.run(ctx)
	if err != nil {
		return graph.MergedEdges{}, nil, err
	}

	token, err := tx.finish()
	return merged, token, err
}

// errListChanged means that two looks at a list have used different views. That can happen only if a read holds both
// halves of a shard that is being split.
var errListChanged = fmt.Errorf("a list has moved to another shard during the read: %w", graph.ErrNotFresh)

// listMerger is the state of a running MergeQuery.
type listMerger struct {
	tx   *readTxn
	q    *graph.MergeQuery
	scan edgelist.Query // without the start, which depends on the list
	from edgelist.Key   // of q.From
}

// A mergeSource is a list that may contribute to a page, and its next edge.
type mergeSource struct {
	next graph.MergedEdge
	// These fields are nil until the page reaches the list. Before that, next has no properties.
	list *edgelist.List
	iter *edgelist.Iterator
}

func (m *listMerger) run(ctx context.Context) (graph.MergedEdges, error) {
	for _, kind := range m.q.Kinds {
		if _, err := resolveList(m.tx.reader.meta.Schema(), kind.List(0)); err != nil {
			return graph.MergedEdges{}, err
		}
	}

	// Admitting a vertex can replace the view of its shard. That must end before the first list is read, or a list
	// could change between the two looks at it.
	m.tx.sampler.startBatch(len(m.q.Vertices))
	for _, vertex := range m.q.Vertices {
		if _, err := m.tx.vertexView(ctx, vertex); err != nil {
			return graph.MergedEdges{}, err
		}
	}

	var ok bool
	if m.scan, ok = scanQuery(m.q.Order, m.q.Window); !ok {
		return graph.MergedEdges{}, nil
	}
	if from := m.q.From; from != nil {
		m.from = edgelist.Key{Time: from.Edge.Time, ID: from.Edge.Neighbor}
	}

	sources, err := m.findSources(ctx)
	if err != nil {
		return graph.MergedEdges{}, err
	}
	return m.merge(ctx, sources)
}

// scanOf returns the query for the edges of one list that follow q.From.
func (m *listMerger) scanOf(key graph.ListKey) edgelist.Query {
	scan := m.scan
	if from := m.q.From; from != nil {
		scan.From = &m.from
		scan.IncludeFrom = m.q.Order.CompareMerged(from, &graph.MergedEdge{List: key, Edge: from.Edge}) < 0
	}
	return scan
}

// open opens a list and applies the query's label. The list is valid until buf, which may be nil, is used again.
func (m *listMerger) open(v *view.View, buf *view.ListBuffer, key graph.ListKey) (*edgelist.List, error) {
	list, err := v.ListIn(buf, key)
	if err != nil {
		return nil, err
	}
	list, err = withLabel(list, m.q.Label)
	return list, v.ListError(err, key)
}

// findSources calls selectSources. If it can, it first narrows m.scan to the times that may reach the page.
func (m *listMerger) findSources(ctx context.Context) ([]*mergeSource, error) {
	if !m.mayCutOff() {
		return m.selectSources(ctx, nil, 0)
	}

	pool := &m.tx.reader.newestTimes
	newest, ok := pool.Get().(*newestTimes)
	if !ok {
		newest = new(newestTimes)
	}
	defer pool.Put(newest)

	if err := newest.read(ctx, m); err != nil {
		return nil, err
	}

	cutoff, ok := newest.cutoff(m.q)
	if !ok {
		return m.selectSources(ctx, newest.times, m.q.Window.Since)
	}

	m.cutOff(cutoff)
	sources, err := m.selectSources(ctx, newest.times, cutoff)
	if err == nil && len(sources) <= m.q.Limit {
		return nil, errListChanged
	}
	return sources, err
}

// selectSources returns the lists whose first edges are earliest, in that order. It returns one more than a page can
// use, which shows whether there is another page.
//
// Unless newest is nil, it holds the newest time of each list, and the lists whose times precede since are skipped.
func (m *listMerger) selectSources(ctx context.Context, newest []int64, since int64) ([]*mergeSource, error) {
	firsts := earliestEdges{order: m.q.Order, limit: m.q.Limit + 1}
	firsts.edges = make([]graph.MergedEdge, 0, min(firsts.limit, len(m.q.Vertices)))
	buf := new(view.ListBuffer)

	lists := 0
	for i, vertex := range m.q.Vertices {
		if i%edgesPerCancelCheck == 0 && ctx.Err() != nil {
			return nil, ctx.Err()
		}

		for _, kind := range m.q.Kinds {
			if kind.Vertex != vertex.Type {
				continue
			}
			lists++
			if newest != nil && newest[lists-1] < since {
				continue
			}

			v, err := m.tx.admittedView(vertex)
			if err != nil {
				return nil, err
			}
			key := kind.List(vertex.ID)
			list, err := m.open(v, buf, key)
			if err != nil {
				return nil, err
			}
			first, ok, err := list.First(m.scanOf(key))
			if err != nil {
				return nil, v.ListError(err, key)
			}
			if ok {
				firsts.offer(graph.MergedEdge{List: key, Edge: edgelist.Edge{Neighbor: first.ID, Time: first.Time}})
			}
		}
	}

	firsts.trim()
	storage := make([]mergeSource, len(firsts.edges))
	sources := make([]*mergeSource, len(firsts.edges))
	for i, first := range firsts.edges {
		storage[i].next = first
		sources[i] = &storage[i]
	}
	return sources, nil
}

// merge reads the page from sources, which must be sorted.
func (m *listMerger) merge(ctx context.Context, sources []*mergeSource) (graph.MergedEdges, error) {
	page := graph.MergeBuilder{Limit: m.q.Limit}
	page.Edges = make([]graph.MergedEdge, 0, min(m.q.Limit, len(sources)))

	h := &sourceHeap{order: m.q.Order, sources: sources} // A sorted slice is a heap.
	for h.Len() > 0 {
		if len(page.Edges)%edgesPerCancelCheck == 0 && ctx.Err() != nil {
			return graph.MergedEdges{}, ctx.Err()
		}

		s := h.sources[0]
		if err := m.complete(s); err != nil {
			return graph.MergedEdges{}, err
		}
		if !page.Add(s.next) {
			break
		}

		if s.iter.Next() {
			s.next.Edge = s.iter.Edge()
			heap.Fix(h, 0)
		} else if err := s.iter.Err(); err != nil {
			return graph.MergedEdges{}, m.tx.listError(err, s.next.List)
		} else {
			heap.Pop(h)
		}
	}

	return page.MergedEdges, nil
}

// complete gives s.next the properties that the query asks for. If it is the first edge of s, it starts the iterator.
func (m *listMerger) complete(s *mergeSource) error {
	key := s.next.List
	if s.iter == nil {
		v, err := m.tx.admittedView(key.Vertex)
		if err != nil {
			return err
		}
		if s.list, err = m.open(v, nil, key); err != nil {
			return err
		}

		s.iter = s.list.Iter(m.scanOf(key))
		ok := s.iter.Next()
		if err := s.iter.Err(); err != nil {
			return v.ListError(err, key)
		}

		first := s.iter.Edge()
		if !ok || first.Time != s.next.Edge.Time || first.Neighbor != s.next.Edge.Neighbor {
			return errListChanged
		}
		s.next.Edge = first
	}

	switch {
	case m.q.OmitProps:
		s.next.Edge.Props = nil
	case s.list.NeedsFetch():
		if err := s.list.FetchProps([]*edgelist.Edge{&s.next.Edge}); err != nil {
			return m.tx.listError(err, key)
		}
	}
	return nil
}

// earliestEdges keeps the first of the edges that it is offered. Once it has seen enough, one comparison rejects
// most others.
type earliestEdges struct {
	order   graph.Order
	limit   int
	edges   []graph.MergedEdge
	trimmed bool // the first limit edges are sorted
}

func (s *earliestEdges) offer(e graph.MergedEdge) {
	if s.trimmed && s.order.CompareMerged(&e, &s.edges[s.limit-1]) > 0 {
		return
	}
	if s.edges = append(s.edges, e); len(s.edges) == 2*s.limit {
		s.trim()
	}
}

// trim sorts the edges, and drops those beyond the limit.
func (s *earliestEdges) trim() {
	slices.SortFunc(s.edges, func(a, b graph.MergedEdge) int { return s.order.CompareMerged(&a, &b) })
	if s.trimmed = len(s.edges) >= s.limit; s.trimmed {
		s.edges = s.edges[:s.limit]
	}
}

// sourceHeap implements heap.Interface. Its root has the next edge of the page.
type sourceHeap struct {
	order   graph.Order
	sources []*mergeSource
}

func (h *sourceHeap) Len() int      { return len(h.sources) }
func (h *sourceHeap) Swap(i, j int) { h.sources[i], h.sources[j] = h.sources[j], h.sources[i] }
func (h *sourceHeap) Push(s any)    { h.sources = append(h.sources, s.(*mergeSource)) }

func (h *sourceHeap) Less(i, j int) bool {
	return h.order.CompareMerged(&h.sources[i].next, &h.sources[j].next) < 0
}

func (h *sourceHeap) Pop() any {
	last := h.sources[len(h.sources)-1]
	h.sources = h.sources[:len(h.sources)-1]
	return last
}
