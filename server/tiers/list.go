package tiers

import (
	"cmp"
	"context"
	"math"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// ListEdges is the cached version of the router's ListEdges. It caches only the newest-first pages
// that select no label and no hidden edges.
func (r *Reader) ListEdges(ctx context.Context, ro graph.ReadOptions, q graph.ListQuery) (graph.ListPage, error) {
	if page, ok := r.cachedPage(ctx, ro, q); ok {
		if r.OnPageHit != nil && isSampled() {
			r.OnPageHit(graph.HotKey{Vertex: q.List.Vertex}, hitSampleInterval)
		}
		return page, nil
	}
	return r.Router.ListEdges(ctx, ro, q)
}

// cachedPage returns false if q is invalid or the cache cannot serve all of its lists.
func (r *Reader) cachedPage(ctx context.Context, ro graph.ReadOptions, q graph.ListQuery) (graph.ListPage, bool) {
	if r.bypassesCache(ro) || q.IncludeHidden {
		return graph.ListPage{}, false
	}

	meta := r.Meta()
	from, err := meta.PageStart(&q)
	if err != nil || q.Order != graph.NewestFirst || q.Label != "" || q.Window.Since == q.Window.Until {
		return graph.ListPage{}, false
	}

	var first *graph.Token
	if from != nil {
		first = from.Token
		ro.Token = graph.MergeTokens(ro.Token, first)
	}

	pages := make([]cache.Page, max(1, len(q.NeighborTypes)))
	if !buildPageQueries(meta.Schema(), &q, from, pages) {
		return graph.ListPage{}, false
	}
	token, ok := r.cache.ReadPages(ctx, ro, pages)
	if !ok {
		return graph.ListPage{}, false
	}

	page, more := mergePages(&q, pages)
	page.Token = token
	if more {
		page.Next = meta.NextPageToken(&q, &page, first)
	}
	return page, true
}

// buildPageQueries fills qs with one cache query for each list that q spans. There is one list per
// destination type. It returns false if q is invalid.
func buildPageQueries(s *graph.Schema, q *graph.ListQuery, from *graph.PageCursor, qs []cache.Page) bool {
	page := cache.PageQuery{
		Skip:      q.Skip,
		Limit:     q.PageSize,
		Since:     q.Window.Since,
		Until:     q.Window.Until,
		OmitProps: q.OmitProps,
	}
	if len(qs) > 1 { // Any variant may hold all of the skipped edges.
		page.Skip, page.Limit = 0, q.PageSize+int(min(q.Skip, math.MaxInt32-graph.MaxPageSize))
	}
	if from != nil {
		page.From = &cache.Edge{Time: from.Time, Neighbor: from.ID}
	}

	for i := range qs {
		qs[i] = cache.Page{List: q.List, Query: page}
	}
	for i, t := range q.NeighborTypes {
		var err error
		if qs[i].List, err = s.VariantList(q.List, t); err != nil {
			return false
		}
		if from != nil && t < from.NeighborType { // An edge with the cursor's time and ID is still to come.
			qs[i].Query.From = &cache.Edge{Time: from.Time, Neighbor: from.ID + 1}
		}
	}

	return true
}

// mergePages merges the cached edges of several lists into one page, newest first, and removes them
// from results. It need not check graph.MaxPageBytes, because cached edges
// are too small to reach that limit.
func mergePages(q *graph.ListQuery, results []cache.Page) (page graph.ListPage, more bool) {
	if len(results) == 1 { // The cache has applied q.Skip.
		page.Edges = make([]edgelist.Edge, len(results[0].Edges))
		for i, e := range results[0].Edges {
			page.Edges[i] = e.Stored()
		}
		return page, results[0].More
	}

	total := 0
	for i := range results {
		total += len(results[i].Edges)
		more = more || results[i].More
	}

	skip := int(min(q.Skip, uint64(total)))
	size := min(q.PageSize, total-skip)
	page.Edges = make([]edgelist.Edge, 0, size)
	page.NeighborTypes = make([]graph.VertexType, 0, size)

	isNewer := func(i, j int) bool {
		byEdge := results[i].Edges[0].Compare(results[j].Edges[0])
		return cmp.Or(byEdge, cmp.Compare(q.NeighborTypes[i], q.NeighborTypes[j])) > 0
	}
	for n := range skip + size {
		newest := -1
		for i := range results {
			if len(results[i].Edges) == 0 {
				continue
			}
			if newest < 0 || isNewer(i, newest) {
				newest = i
			}
		}

		e := results[newest].Edges[0]
		results[newest].Edges = results[newest].Edges[1:]
		if n >= skip {
			page.Edges = append(page.Edges, e.Stored())
			page.NeighborTypes = append(page.NeighborTypes, q.NeighborTypes[newest])
		}
	}

	return page, more || skip+size < total
}
