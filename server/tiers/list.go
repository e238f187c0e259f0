package tiers

import (
	"cmp"
	"context"
	"math"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// ListEdges is the cached version of the router's ListEdges. Only newest-first order is cached.
func (r *Reader) ListEdges(ctx context.Context, ro graph.ReadOptions, q graph.ListQuery) (graph.ListPage, error) {
	original, meta := q, r.graph.Meta()
	from, err := meta.PageStart(&q)
	if err != nil || q.Order != graph.NewestFirst || q.Window.Since == q.Window.Until {
		return r.Router.ListEdges(ctx, ro, original)
	}
	first := ""
	if from != nil {
		first = from.Token
	}
	buf := r.getBuffer(max(1, len(q.PeerTypes)))
	defer r.putBuffer(buf)
	opt, ok := r.options(ro, first, 1)
	if !ok || !buildPageQueries(meta.Schema(), &q, from, buf.qs) {
		return r.Router.ListEdges(ctx, ro, original)
	}
	var page graph.ListPage
	var token graph.Token
	var more bool
	if len(buf.qs) == 1 {
		if token, err = r.cache.Read(ctx, opt, buf.qs, buf.results); err != nil {
			return graph.ListPage{}, err
		}
		page, more = singlePage(&buf.results[0])
	} else {
		// The query spans several lists, one per destination type. On a cache miss, send the whole query to
		// storage, which merges the lists in one request and applies q.Skip without reading the skipped edges.
		if token, ok = r.cache.ReadCached(ctx, opt, buf.qs, buf.results); !ok {
			return r.Router.ListEdges(ctx, ro, original)
		}
		page, more = mergePages(&q, buf.results)
	}
	page.Token = encodeToken(&token)
	if more {
		page.Next = meta.NextPageToken(&q, &page, first)
	}
	return page, nil
}

// buildPageQueries fills qs with one cache query for each list that q spans. There is one list per
// destination type. It returns false if q is invalid.
func buildPageQueries(s *graph.Schema, q *graph.ListQuery, from *graph.PageCursor, qs []cache.Query) bool {
	page := cache.PageQuery{Skip: q.Skip, Limit: q.PageSize, Since: q.Window.Since, Until: q.Window.Until}
	if len(qs) > 1 { // Any variant may hold all of the skipped edges.
		page.Skip, page.Limit = 0, q.PageSize+int(min(q.Skip, math.MaxInt32-graph.MaxPageSize))
	}
	if from != nil {
		page.From = &cache.Edge{Time: from.Time, Peer: from.ID}
	}
	for i := range qs {
		qs[i] = cache.Query{Kind: cache.ListPage, Slot: graph.SlotOf(q.List.Vertex), List: q.List, Page: page}
	}
	for i, t := range q.PeerTypes {
		var err error
		if qs[i].List, err = s.VariantList(q.List, t); err != nil {
			return false
		}
		if from != nil && t < from.PeerType { // An edge with the cursor's time and ID is still to come.
			qs[i].Page.From = &cache.Edge{Time: from.Time, Peer: from.ID + 1}
		}
	}
	return true
}

func singlePage(result *cache.Result) (page graph.ListPage, more bool) {
	page.Edges = make([]edgelist.Edge, len(result.Edges))
	for i, e := range result.Edges {
		page.Edges[i] = edgelist.Edge{Peer: e.Peer, Time: e.Time}
		if result.Props != nil {
			page.Edges[i].Props = result.Props[i]
		}
	}
	return page, result.More
}

// mergePages merges the cached edges of several lists into one page, newest first, and removes them
// from results. It need not check graph.MaxPageBytes, because cached edges have no properties and
// are too small to reach that limit.
func mergePages(q *graph.ListQuery, results []cache.Result) (page graph.ListPage, more bool) {
	total := 0
	for i := range results {
		total, more = total+len(results[i].Edges), more || results[i].More
	}
	skip := int(min(q.Skip, uint64(total)))
	size := min(q.PageSize, total-skip)
	page.Edges, page.PeerTypes = make([]edgelist.Edge, 0, size), make([]graph.VertexType, 0, size)
	for n := range skip + size {
		newest := -1
		for i := range results {
			if edges := results[i].Edges; len(edges) > 0 && (newest < 0 ||
				cmp.Or(edges[0].Compare(results[newest].Edges[0]), cmp.Compare(q.PeerTypes[i], q.PeerTypes[newest])) > 0) {
				newest = i
			}
		}
		e := results[newest].Edges[0]
		results[newest].Edges = results[newest].Edges[1:]
		if n >= skip {
			page.Edges = append(page.Edges, edgelist.Edge{Peer: e.Peer, Time: e.Time})
			page.PeerTypes = append(page.PeerTypes, q.PeerTypes[newest])
		}
	}
	return page, more || skip+size < total
}
