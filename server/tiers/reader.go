package tiers

import (
	"context"
	"sync"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
)

// Reader wraps a router and serves reads through the cache. It passes writes, uncacheable reads and
// invalid requests to the router, so errors are the same with and without the cache.
type Reader struct {
	*router.Router
	graph   *store.Store
	cache   *cache.Reader
	buffers sync.Pool // holds *queryBuffer
}

type queryBuffer struct {
	qs      []cache.Query
	results []cache.Result
}

// getBuffer returns a zeroed buffer for n queries. Release it with putBuffer.
func (r *Reader) getBuffer(n int) *queryBuffer {
	buf := r.buffers.Get().(*queryBuffer)
	buf.qs, buf.results = append(buf.qs[:0], make([]cache.Query, n)...), append(buf.results[:0], make([]cache.Result, n)...)
	return buf
}

func (r *Reader) putBuffer(buf *queryBuffer) {
	clear(buf.results) // Do not keep the results alive in the pool.
	r.buffers.Put(buf)
}

// NewReader returns a Reader. The cache reader c must load its misses through the given router.
func NewReader(router *router.Router, g *store.Store, c *cache.Reader) *Reader {
	return &Reader{Router: router, graph: g, cache: c, buffers: sync.Pool{New: func() any { return new(queryBuffer) }}}
}

// options converts ro to cache options. When paginating, page is the consistency token of the first
// page and is merged with ro.Token. The result ok is false if the read must bypass the cache.
func (r *Reader) options(ro graph.ReadOptions, page string, numQueries int) (opt cache.Options, ok bool) {
	if ro.Level <= graph.AtLeastAsFresh {
		opt.Token, ok = parseTokens(ro.Token, page)
	}
	if ro.Level > graph.AtLeastAsFresh || opt.Token.Overflow {
		r.cache.Stats().Linearizable.Add(uint64(numQueries))
		return opt, false
	}
	opt.AllowStale, opt.Timeline = ro.Level == graph.AtLeastAsFresh, r.graph.Meta().Timeline()
	return opt, ok
}

func validID(id uint64) bool { return id <= graph.MaxID }

// HasEdges is the cached version of the router's HasEdges.
func (r *Reader) HasEdges(ctx context.Context, ro graph.ReadOptions, t graph.EdgeType, srcs, dsts []uint64, exists []bool) (string, error) {
	opt, ok := r.options(ro, "", len(dsts))
	if !ok || len(dsts) == 0 || len(dsts) > graph.MaxBatch || len(srcs) != 1 && len(srcs) != len(dsts) {
		return r.Router.HasEdges(ctx, ro, t, srcs, dsts, exists)
	}
	buf := r.getBuffer(len(dsts))
	defer r.putBuffer(buf)
	if !r.buildHasEdgeQueries(t, srcs, dsts, buf.qs) {
		return r.Router.HasEdges(ctx, ro, t, srcs, dsts, exists)
	}
	token, err := r.cache.Read(ctx, opt, buf.qs, buf.results)
	if err != nil {
		return "", err
	}
	for i := range buf.results {
		exists[i] = buf.results[i].Found
	}
	return encodeToken(&token), nil
}

// buildHasEdgeQueries fills qs. It returns false if the edge type or an ID is invalid.
func (r *Reader) buildHasEdgeQueries(t graph.EdgeType, srcs, dsts []uint64, qs []cache.Query) bool {
	s := r.graph.Meta().Schema()
	def, ok := s.EdgeTypeByID(t)
	if !ok {
		return false
	}
	for i, dst := range dsts {
		src := srcs[0]
		if len(srcs) > 1 {
			src = srcs[i]
		}
		if !validID(src) || !validID(dst) {
			return false
		}
		l, peer := def.Locate(src, dst)
		qs[i] = cache.Query{Kind: cache.HasEdge, Slot: graph.SlotOf(l.Vertex), List: l, Peer: peer}
	}
	return true
}

// CountEdges is the cached version of the router's CountEdges.
func (r *Reader) CountEdges(ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, w graph.Window, counts []uint64) (string, error) {
	opt, ok := r.options(ro, "", len(lists))
	if !ok || len(lists) == 0 || len(lists) > graph.MaxBatch || w.Since > w.Until {
		return r.Router.CountEdges(ctx, ro, lists, w, counts)
	}
	s := r.graph.Meta().Schema()
	buf := r.getBuffer(len(lists))
	defer r.putBuffer(buf)
	for i, l := range lists {
		l, err := s.Resolve(l)
		if err != nil {
			return r.Router.CountEdges(ctx, ro, lists, w, counts)
		}
		buf.qs[i] = cache.Query{Kind: cache.CountEdges, Slot: graph.SlotOf(l.Vertex), List: l, Page: cache.PageQuery{Since: w.Since, Until: w.Until}}
	}
	token, err := r.cache.Read(ctx, opt, buf.qs, buf.results)
	if err != nil {
		return "", err
	}
	for i := range buf.results {
		counts[i] = buf.results[i].Count
	}
	return encodeToken(&token), nil
}

// GetCounters is the cached version of the router's GetCounters. A request bypasses the cache if
// any of its counters is identified by a string key instead of a vertex.
func (r *Reader) GetCounters(ctx context.Context, ro graph.ReadOptions, refs []graph.CounterRef) ([]graph.CounterValue, string, error) {
	opt, ok := r.options(ro, "", len(refs))
	qs := r.buildMetricQueries(refs)
	if !ok || qs == nil {
		return r.Router.GetCounters(ctx, ro, refs)
	}
	results := make([]cache.Result, len(qs))
	token, err := r.cache.Read(ctx, opt, qs, results)
	if err != nil {
		return nil, "", err
	}
	values := make([]graph.CounterValue, len(refs))
	for i, a := range results {
		values[i] = graph.CounterValue{Counter: refs[i], Value: a.Value, Exists: a.Found, ExpireAt: a.ExpireAt}
	}
	return values, encodeToken(&token), nil
}

// buildMetricQueries returns one cache query per counter. It returns nil if any counter is invalid
// or does not belong to a vertex.
func (r *Reader) buildMetricQueries(refs []graph.CounterRef) []cache.Query {
	s := r.graph.Meta().Schema()
	if len(refs) == 0 || len(refs) > graph.MaxBatch || refs[0].Key != "" {
		return nil
	}
	qs := make([]cache.Query, len(refs))
	for i := range refs {
		c := &refs[i]
		if _, ok := s.MetricByID(c.Vertex.Type, c.Metric); !ok || c.Key != "" || !validID(c.Vertex.ID) {
			return nil
		}
		qs[i] = cache.Query{
			Kind: cache.ReadMetric, Slot: graph.SlotOf(c.Vertex), List: graph.ListKey{Vertex: c.Vertex}, Metric: c.Metric,
		}
	}
	return qs
}
