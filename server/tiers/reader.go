package tiers

import (
	"context"
	"sync"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
)

// Reader answers reads from caches where they can tell. What is not cached, writes
// among it, and whatever is wrong with a request, is the router's.
type Reader struct {
	*router.Router
	graph *store.Store
	cache *cache.Reader
	forms sync.Pool // of *form
}

// form is the questions of a call and their answers, in memory that is used again.
type form struct {
	qs []cache.Query
	as []cache.Result
}

// form returns one for n questions; it is to be handed back.
func (r *Reader) form(n int) *form {
	f := r.forms.Get().(*form)
	f.qs, f.as = append(f.qs[:0], make([]cache.Query, n)...), append(f.as[:0], make([]cache.Result, n)...)
	return f
}

func (r *Reader) handBack(f *form) {
	clear(f.as) // what storage gave goes with the answer
	r.forms.Put(f)
}

// NewReader returns a Reader over a router. The cache's storage is that router as well.
func NewReader(router *router.Router, g *store.Store, c *cache.Reader) *Reader {
	return &Reader{Router: router, graph: g, cache: c, forms: sync.Pool{New: func() any { return new(form) }}}
}

// options are what a read of some questions asks of caches. ok is false where they have no say.
func (r *Reader) options(ro graph.ReadOptions, page string, questions int) (opt cache.Options, ok bool) {
	opt.Token, ok = tokenOf(ro.Token, page)
	if ro.Level > graph.AtLeastAsFresh || opt.Token.Others {
		r.cache.Stats().Linearizable.Add(uint64(questions))
		return opt, false
	}
	opt.AllowStale = ro.Level == graph.AtLeastAsFresh
	return opt, ok
}

func validID(id uint64) bool { return id >= graph.MinID && id <= graph.MaxID }

// HasEdges is graph.Router.HasEdges.
func (r *Reader) HasEdges(ctx context.Context, ro graph.ReadOptions, t graph.EdgeType, srcs, dsts []uint64, exists []bool) (string, error) {
	opt, ok := r.options(ro, "", len(dsts))
	if !ok || len(dsts) == 0 || len(dsts) > graph.MaxBatch || len(srcs) != 1 && len(srcs) != len(dsts) {
		return r.Router.HasEdges(ctx, ro, t, srcs, dsts, exists)
	}
	f := r.form(len(dsts))
	defer r.handBack(f)
	if !r.pairs(t, srcs, dsts, f.qs) {
		return r.Router.HasEdges(ctx, ro, t, srcs, dsts, exists)
	}
	token, err := r.cache.Read(ctx, opt, f.qs, f.as)
	if err != nil {
		return "", err
	}
	for i := range f.as {
		exists[i] = f.as[i].Found
	}
	return textOf(&token), nil
}

// pairs makes the queries for pairs of vertices; false where they make no sense.
func (r *Reader) pairs(t graph.EdgeType, srcs, dsts []uint64, qs []cache.Query) bool {
	s := r.graph.Schema()
	def, ok := s.EdgeTypeByID(t)
	if !ok {
		return false
	}
	dense := s.Dense(def.To)
	for i, dst := range dsts {
		src := srcs[0]
		if len(srcs) > 1 {
			src = srcs[i]
		}
		if !validID(src) || !validID(dst) {
			return false
		}
		l, peer := def.Locate(src, dst)
		qs[i] = cache.Query{Kind: cache.HasEdge, Slot: slotOf(l.Vertex), List: listOf(l), Peer: peer, Dense: dense}
	}
	return true
}

// CountEdges is graph.Router.CountEdges.
func (r *Reader) CountEdges(ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, w graph.Window, counts []uint64) (string, error) {
	opt, ok := r.options(ro, "", len(lists))
	if !ok || len(lists) == 0 || len(lists) > graph.MaxBatch || w.Since > w.Until {
		return r.Router.CountEdges(ctx, ro, lists, w, counts)
	}
	s := r.graph.Schema()
	f := r.form(len(lists))
	defer r.handBack(f)
	for i, l := range lists {
		l, err := s.Resolve(l)
		if err != nil {
			return r.Router.CountEdges(ctx, ro, lists, w, counts)
		}
		f.qs[i] = cache.Query{Kind: cache.CountEdges, Slot: slotOf(l.Vertex), List: listOf(l), Page: cache.PageQuery{Since: w.Since, Until: w.Until}}
	}
	token, err := r.cache.Read(ctx, opt, f.qs, f.as)
	if err != nil {
		return "", err
	}
	for i := range f.as {
		counts[i] = f.as[i].Count
	}
	return textOf(&token), nil
}

// ListEdges is graph.Router.ListEdges.
func (r *Reader) ListEdges(ctx context.Context, ro graph.ReadOptions, q graph.ListQuery) (graph.ListPage, error) {
	asked := q
	from, err := r.graph.PageStart(&q)
	if err != nil || q.Order != graph.NewestFirst || q.Window.Since == q.Window.Until {
		return r.Router.ListEdges(ctx, ro, asked)
	}
	first := ""
	if from != nil {
		first = from.Token
	}
	opt, ok := r.options(ro, first, 1)
	if !ok {
		return r.Router.ListEdges(ctx, ro, asked)
	}
	query := cache.Query{Kind: cache.ListPage, Slot: slotOf(q.List.Vertex), List: listOf(q.List), Page: cache.PageQuery{
		Skip: q.Skip, Limit: q.PageSize, Since: q.Window.Since, Until: q.Window.Until,
	}}
	if from != nil {
		query.Page.From = &cache.Edge{Time: from.Time, Peer: from.ID}
	}
	as := make([]cache.Result, 1)
	token, err := r.cache.Read(ctx, opt, []cache.Query{query}, as)
	if err != nil {
		return graph.ListPage{}, err
	}
	return r.page(&q, &as[0], textOf(&token), first), nil
}

// page is an answer as a page. first is the token of the first page, none on that one.
func (r *Reader) page(q *graph.ListQuery, a *cache.Result, token, first string) graph.ListPage {
	page := graph.ListPage{Edges: make([]edgelist.Edge, len(a.Edges)), Token: token}
	for i, e := range a.Edges {
		page.Edges[i] = edgelist.Edge{Peer: e.Peer, Time: e.Time}
		if a.Props != nil {
			page.Edges[i].Props = a.Props[i]
		}
	}
	if a.More {
		if first == "" {
			first = token
		}
		last := page.Edges[len(page.Edges)-1]
		page.Next = r.graph.PageToken(q, graph.PageCursor{Time: last.Time, ID: last.Peer, Token: first})
	}
	return page
}

// GetCounters is graph.Router.GetCounters. Calls that name keys are the router's.
func (r *Reader) GetCounters(ctx context.Context, ro graph.ReadOptions, refs []graph.CounterRef) ([]graph.CounterValue, string, error) {
	opt, ok := r.options(ro, "", len(refs))
	qs := r.metrics(refs)
	if !ok || qs == nil {
		return r.Router.GetCounters(ctx, ro, refs)
	}
	as := make([]cache.Result, len(qs))
	token, err := r.cache.Read(ctx, opt, qs, as)
	if err != nil {
		return nil, "", err
	}
	values := make([]graph.CounterValue, len(refs))
	for i, a := range as {
		values[i] = graph.CounterValue{Counter: refs[i], Value: a.Value, Exists: a.Found, ExpireAt: a.ExpireAt}
	}
	return values, textOf(&token), nil
}

// metrics are the queries for metrics; nil where a ref is none.
func (r *Reader) metrics(refs []graph.CounterRef) []cache.Query {
	s := r.graph.Schema()
	if len(refs) == 0 || len(refs) > graph.MaxBatch {
		return nil
	}
	qs := make([]cache.Query, len(refs))
	for i := range refs {
		c := &refs[i]
		if _, ok := s.MetricByID(c.Vertex.Type, c.Metric); !ok || c.Key != "" || !validID(c.Vertex.ID) {
			return nil
		}
		qs[i] = cache.Query{
			Kind: cache.ReadMetric, Slot: slotOf(c.Vertex), List: cache.List{Vertex: vertexOf(c.Vertex)}, Metric: uint16(c.Metric),
		}
	}
	return qs
}
