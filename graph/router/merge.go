package router

import (
	"context"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/query"
)

// ListVia runs [query.ListVia].
func (r *Router) ListVia(ctx context.Context, ro graph.ReadOptions, q query.ViaQuery) (query.ViaPage, error) {
	return query.ListVia(ctx, r.meta, r, ro, q)
}

// MergeLists returns the first edges of the lists that q selects, and a consistency token. It runs under admission
// control. Unless it has to retry or hedge, it sends at most one request to each node.
func (r *Router) MergeLists(
	ctx context.Context, ro graph.ReadOptions, q graph.MergeQuery,
) (merged graph.MergedEdges, token *graph.Token, err error) {
	if err := q.Validate(); err != nil {
		return merged, nil, err
	}
	if len(q.Vertices) == 0 {
		return merged, nil, nil
	}

	// Most lists cost only a look at their first key, which is about as much as reading one edge.
	throttled := r.admission.throttle(r)
	defer throttled.yield()
	if err := throttled.startStep(ctx, len(q.Vertices)*len(q.Kinds)+q.Limit, readLease); err != nil {
		return merged, nil, err
	}

	done, localErr := r.tryLocally(ctx, ro, func() bool { return false }, func(ctx context.Context) (err error) {
		merged, token, err = r.cfg.Local.MergeLists(ctx, ro, q)
		return err
	})
	if done {
		return merged, token, localErr
	}

	// The result of a vertex is the whole response to the request that has included it.
	call := readCall[graph.Vertex, *graph.MergedEdges]{
		router:   r,
		opts:     ro,
		items:    q.Vertices,
		results:  make([]*graph.MergedEdges, len(q.Vertices)),
		slotOf:   func(v *graph.Vertex) graph.Slot { return graph.SlotOf(*v) },
		localErr: localErr,
		read: func(
			ctx context.Context, s Service, ro graph.ReadOptions, vertices []graph.Vertex, results []*graph.MergedEdges,
		) (*graph.Token, error) {
			part := q
			part.Vertices = vertices
			response, token, err := s.MergeLists(ctx, ro, part)
			for i := range results {
				results[i] = &response
			}
			return token, err
		},
	}
	if token, err = call.run(ctx); err != nil {
		return merged, nil, err
	}
	return mergeResponses(&q, call.results), token, nil
}

// mergeResponses combines the responses of several nodes. responses[i] is the one that covers q.Vertices[i].
func mergeResponses(q *graph.MergeQuery, responses []*graph.MergedEdges) graph.MergedEdges {
	var distinct []*graph.MergedEdges
	for _, response := range responses {
		if !slices.Contains(distinct, response) {
			distinct = append(distinct, response)
		}
	}

	// A response that has reached a limit says nothing about later edges, so the page must not pass its end.
	var edges []graph.MergedEdge
	var end *graph.MergedEdge
	for _, response := range distinct {
		edges = append(edges, response.Edges...)
		if !response.More {
			continue
		}
		if last := &response.Edges[len(response.Edges)-1]; end == nil || q.Order.CompareMerged(last, end) < 0 {
			end = last
		}
	}

	// A request and its hedge can both win for some vertices, and both responses then have the edges of the hedge.
	compare := func(a, b graph.MergedEdge) int { return q.Order.CompareMerged(&a, &b) }
	slices.SortFunc(edges, compare)
	edges = slices.CompactFunc(edges, func(a, b graph.MergedEdge) bool { return compare(a, b) == 0 })

	page := graph.MergeBuilder{Limit: q.Limit}
	page.More = end != nil
	for _, e := range edges {
		if isPastEnd := end != nil && compare(e, *end) > 0; isPastEnd || !page.Add(e) {
			break
		}
	}
	return page.MergedEdges
}
