package cachetest

import (
	"context"
	"slices"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
)

// QueryKind is the operation that a Query performs.
type QueryKind uint8

// Query kinds. All except ListPage can be converted to a graph.LookupKind.
const (
	HasEdge    = QueryKind(graph.LookupExists)
	GetEdge    = QueryKind(graph.LookupEdge)
	CountEdges = QueryKind(graph.LookupCount) // counts the edges from Page.Since to Page.Until
	ReadMetric = QueryKind(graph.LookupCounter)
	Newest     = QueryKind(graph.LookupNewest)    // returns Page.Limit edges
	TopLabels  = QueryKind(graph.LookupTopLabels) // returns Page.Limit labels
	ListPage   = TopLabels + 1
)

// A Query is a lookup or a page. Tests use one type for both, so that they can generate and check any read.
type Query struct {
	Kind     QueryKind
	Slot     graph.Slot
	List     graph.ListKey
	Neighbor uint64
	Page     cache.PageQuery
	Metric   graph.Metric
	Label    string // selects the edges of CountEdges and Newest
}

// Result is the result of a Query. Which fields are set depends on the query's kind.
type Result struct {
	Found bool         // whether the edge or counter exists
	Count uint64       // result of a CountEdges query
	Value int64        // result of a ReadMetric query, or the edge's time for GetEdge
	Edges []cache.Edge // result of a ListPage query, newest first
	More  bool         // whether another page follows Edges
	Props string       // see graph.LookupResult
}

// Options holds the consistency token of a read, which may be zero.
type Options struct{ Token graph.Token }

// Storage is a Model, or a wrapper that adds delays or faults to one.
type Storage interface {
	cache.Source
	cache.Leaders
	SlotOf(v graph.Vertex) graph.Slot
	// Read executes queries and returns a token that covers both opt.Token and the data that was read.
	Read(ctx context.Context, opt Options, qs []Query, results []Result) (graph.Token, error)
}

// A Reader sends queries to a cache.Reader, as a server does.
type Reader struct {
	*cache.Reader
	storage Storage
}

// NewReader is like cache.NewReader.
func NewReader(storage Storage, source cache.Source, follower *cache.LogFollower) *Reader {
	return &Reader{cache.NewReader(lookupStorage{storage}, source, follower), storage}
}

// Read is like Storage.Read, but uses the cache. It sends all lookups that have the same time window in
// one batch.
func (r *Reader) Read(ctx context.Context, opt Options, qs []Query, results []Result) (graph.Token, error) {
	out := opt.Token
	out.Seen, out.Pending = slices.Clone(out.Seen), slices.Clone(out.Pending)

	done := make([]bool, len(qs))
	for i := range qs {
		if done[i] {
			continue
		}

		var batch []int
		for j := i; j < len(qs); j++ {
			if !done[j] && (qs[i].Kind == ListPage) == (qs[j].Kind == ListPage) && qs[i].window() == qs[j].window() {
				batch = append(batch, j)
				done[j] = true
			}
		}

		read := r.lookup
		if qs[i].Kind == ListPage {
			read = r.readPages
		}
		t, err := read(ctx, opt, batch, qs, results)
		if err != nil {
			return graph.Token{}, err
		}

		for _, s := range t.Seen {
			out.Observe(s.Slot, s.Position)
		}
		out.Overflow = out.Overflow || t.Overflow
	}

	return out, nil
}

func (q *Query) window() graph.Window {
	if q.Kind != CountEdges {
		return graph.AllTime()
	}
	return graph.Window{Since: q.Page.Since, Until: q.Page.Until}
}

func (r *Reader) lookup(
	ctx context.Context, opt Options, batch []int, qs []Query, results []Result,
) (*graph.Token, error) {
	lookups := make([]graph.Lookup, len(batch))
	found := make([]graph.LookupResult, len(batch))
	for j, i := range batch {
		q := &qs[i]
		lookups[j] = graph.Lookup{Kind: graph.LookupKind(q.Kind), List: q.List, Neighbor: q.Neighbor, Metric: q.Metric}
		lookups[j].Key = q.Label
		lookups[j].Limit = uint8(q.Page.Limit)
	}
	if len(lookups) > 1 {
		lookups = new(graph.RowJoiner).Join(lookups)
	}

	t, err := r.Lookup(ctx, graph.ReadOptions{Token: &opt.Token}, lookups, qs[batch[0]].window(), found)
	for j, i := range batch {
		f := found[j]
		switch qs[i].Kind {
		case CountEdges:
			results[i] = Result{Count: uint64(f.Value)}
		case GetEdge:
			results[i] = Result{Found: f.Found, Value: f.Time}
		default:
			results[i] = Result{Found: f.Found, Value: f.Value}
		}
		results[i].Props = string(f.Props)
	}
	return t, err
}

func (r *Reader) readPages(
	ctx context.Context, opt Options, batch []int, qs []Query, results []Result,
) (*graph.Token, error) {
	pages := make([]cache.Page, len(batch))
	queries := make([]Query, len(batch))
	found := make([]Result, len(batch))
	for j, i := range batch {
		pages[j], queries[j] = cache.Page{List: qs[i].List, Query: qs[i].Page}, qs[i]
	}

	if t, ok := r.ReadPages(ctx, graph.ReadOptions{Token: &opt.Token}, pages); ok {
		for j, i := range batch {
			results[i] = Result{Edges: pages[j].Edges, More: pages[j].More}
		}
		return t, nil
	}

	t, err := r.storage.Read(ctx, opt, queries, found)
	for j, i := range batch {
		results[i] = found[j]
	}
	return &t, err
}

// lookupStorage implements cache.Storage.
type lookupStorage struct{ Storage }

func (s lookupStorage) Lookup(
	ctx context.Context, ro graph.ReadOptions, lookups []graph.Lookup, w graph.Window, found []graph.LookupResult,
) (*graph.Token, error) {
	lookups = graph.SplitRows(lookups)
	qs := make([]Query, len(lookups))
	results := make([]Result, len(lookups))
	for i, q := range lookups {
		qs[i] = Query{
			Kind:     QueryKind(q.Kind),
			Slot:     s.SlotOf(q.List.Vertex),
			List:     q.List,
			Neighbor: q.Neighbor,
			Metric:   q.Metric,
			Page:     cache.PageQuery{Since: w.Since, Until: w.Until, Limit: int(q.Limit)},
			Label:    q.Key,
		}
	}

	t, err := s.Read(ctx, Options{Token: *ro.Token}, qs, results)
	for i, r := range results {
		if qs[i].Kind == GetEdge {
			found[i] = graph.LookupResult{Found: r.Found, Time: r.Value}
		} else {
			found[i] = graph.LookupResult{Found: r.Found, Value: r.Value + int64(r.Count)}
		}
		found[i].Props = []byte(r.Props)
	}
	return &t, err
}
