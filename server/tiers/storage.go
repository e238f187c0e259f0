package tiers

import (
	"context"
	"fmt"
	"slices"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
)

// Storage implements cache.Storage with a router.
type Storage struct {
	router *router.Router
	graph  *store.Store
}

var _ cache.Storage = (*Storage)(nil)

// NewStorage returns a Storage that reads through the given router.
func NewStorage(router *router.Router, g *store.Store) *Storage { return &Storage{router, g} }

// Poll implements cache.Leaders.
func (s *Storage) Poll(ctx context.Context, slots []graph.Slot, emit cache.PollFunc) error {
	return s.router.LastChanges(ctx, slots, func(slot graph.Slot, head graph.ShardHead, pos uint64) {
		emit(slot, cache.Position{Timeline: head.Timeline, Number: pos}, head.Pos)
	})
}

// Load implements cache.Source. It loads only the first graph.MaxFills requests and reports the
// rest as misses.
func (s *Storage) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	reqs = reqs[:min(len(reqs), graph.MaxFills)]
	req, found := make([]graph.FillRequest, len(reqs)), make([]graph.Fill, len(reqs))
	for i := range reqs {
		req[i] = fillRequest(&reqs[i])
	}
	if err := s.router.ReadFills(ctx, req, found); err != nil {
		return err
	}
	for i := range reqs {
		if found[i].Timeline != 0 {
			got[i] = entryOf(reqs[i].Key.Kind, &found[i])
		}
	}
	return nil
}

func fillRequest(w *cache.Request) graph.FillRequest {
	req := graph.FillRequest{List: w.Key.List(), MinPosition: w.Min.Number}
	switch w.Key.Kind {
	case cache.KindRow:
		req.Kind = graph.FillCounts
	case cache.KindWindow:
		req.Kind, req.Edges = graph.FillNewest, cache.WindowEdges
	case cache.KindChunk:
		req.Kind, req.First, req.Span, req.MinPeers = graph.FillPeers, w.Key.Chunk*cache.ChunkPeers, cache.ChunkPeers, cache.MinChunkEdges
	}
	return req
}

func entryOf(kind cache.Kind, x *graph.Fill) cache.Entry {
	e := cache.Entry{At: cache.Position{Timeline: x.Timeline, Number: x.Position}}
	switch kind {
	case cache.KindRow:
		e.Row = rowOf(x)
	case cache.KindWindow:
		e.Window = windowOf(x)
	case cache.KindChunk:
		e.Chunk = &cache.Chunk{Bits: x.Bits}
	}
	return e
}

// maxFields limits the number of fields in a cache.Row, which holds a vertex's counters and edge
// counts. A field's index is derived from the schema ID of its counter or edge type. Fields with an
// index beyond the limit are not cached.
const maxFields = 3 * 256

func rowOf(x *graph.Fill) *cache.Row {
	var fields []cache.Field
	set := func(i int, f cache.Field) {
		if i >= maxFields {
			return
		}
		for len(fields) <= i {
			fields = append(fields, cache.Unknown)
		}
		fields[i] = f
	}
	for _, m := range x.Metrics {
		f := cache.Absent
		switch {
		case m.ExpireAt != 0: // A counter expires without a change log record, so it is not cached.
			f = cache.Unknown
		case m.Exists:
			f = cache.FieldOf(m.Value)
		}
		set(cache.MetricField(m.Counter.Metric), f)
	}
	for _, c := range x.Counts {
		set(cache.CountField(c.List), cache.FieldOf(int64(c.Count)))
	}
	return cache.NewRow(fields...)
}

func windowOf(x *graph.Fill) *cache.Window {
	w := &cache.Window{Edges: make([]cache.Edge, len(x.Edges)), Total: x.Total, HasProps: x.Props}
	for i, e := range x.Edges {
		w.Edges[len(x.Edges)-1-i] = cache.Edge{Time: e.Time, Peer: e.Peer}
	}
	if !w.Complete() {
		w.Floor = w.Edges[0]
	}
	return w
}

// Read implements cache.Storage. It batches compatible queries into one router call.
func (s *Storage) Read(ctx context.Context, opt cache.Options, qs []cache.Query, results []cache.Result) (graph.Token, error) {
	r := storageRead{s: s, qs: qs, results: results, out: opt.Token, ro: readOptions(&opt)}
	r.out.Seen, r.out.Pending = slices.Clone(opt.Token.Seen), slices.Clone(opt.Token.Pending)
	done := make([]bool, len(qs))
	for i := range qs {
		if done[i] {
			continue
		}
		var batch []int
		for j := i; j < len(qs); j++ {
			if !done[j] && canBatch(&qs[i], &qs[j]) {
				batch, done[j] = append(batch, j), true
			}
		}
		token, err := r.readBatch(ctx, batch)
		if err != nil {
			return graph.Token{}, err
		}
		seen, err := graph.ParseToken(token)
		if err != nil {
			return graph.Token{}, fmt.Errorf("parse the consistency token in the storage response: %w", err)
		}
		if seen != nil {
			mergeResponseToken(&r.out, seen)
		}
	}
	return r.out, nil
}

func readOptions(opt *cache.Options) graph.ReadOptions {
	ro := graph.ReadOptions{Level: graph.MinimizeLatency, Token: encodeToken(&opt.Token)}
	if opt.AllowStale {
		ro.Level = graph.AtLeastAsFresh
	}
	return ro
}

// canBatch reports whether one router call can execute both queries.
func canBatch(a, b *cache.Query) bool {
	return a == b || a.Kind != cache.ListPage && b.Kind != cache.ListPage && countWindow(a) == countWindow(b)
}

// countWindow returns the time window that the router's Lookup needs for q.
func countWindow(q *cache.Query) graph.Window {
	if q.Kind == cache.CountEdges {
		return timeRange(&q.Page)
	}
	return graph.AllTime()
}

// storageRead holds the state of one Storage.Read call.
type storageRead struct {
	s       *Storage
	ro      graph.ReadOptions
	qs      []cache.Query
	results []cache.Result
	out     graph.Token
}

// readBatch executes the queries at the given indexes, which must satisfy canBatch.
func (r *storageRead) readBatch(ctx context.Context, indexes []int) (token string, err error) {
	first := &r.qs[indexes[0]]
	if first.Kind == cache.ListPage {
		return r.listEdges(ctx, first, &r.results[indexes[0]])
	}
	lookups, results := make([]graph.Lookup, len(indexes)), make([]graph.LookupResult, len(indexes))
	for j, i := range indexes {
		q := &r.qs[i]
		lookups[j] = graph.Lookup{Kind: graph.LookupKind(q.Kind), List: q.List, Peer: q.Peer, Metric: q.Metric}
	}
	token, err = r.s.router.Lookup(ctx, r.ro, lookups, countWindow(first), results)
	for j, i := range indexes {
		r.results[i] = toCacheResult(lookups[j].Kind, &results[j])
	}
	return token, err
}

func (r *storageRead) listEdges(ctx context.Context, q *cache.Query, a *cache.Result) (string, error) {
	req := graph.ListQuery{List: q.List, PageSize: q.Page.Limit, Skip: q.Page.Skip, Window: timeRange(&q.Page)}
	if from := q.Page.From; from != nil {
		req.PageToken = r.s.graph.Meta().PageToken(&req, graph.PageCursor{Time: from.Time, ID: from.Peer})
	}
	page, err := r.s.router.ListEdges(ctx, r.ro, req)
	if err != nil {
		return "", err
	}
	a.More = page.Next != ""
	a.Edges, a.Props = make([]cache.Edge, len(page.Edges)), nil
	for i, e := range page.Edges {
		a.Edges[i] = cache.Edge{Time: e.Time, Peer: e.Peer}
		if len(e.Props) > 0 {
			if a.Props == nil {
				a.Props = make([][]byte, len(page.Edges))
			}
			a.Props[i] = e.Props
		}
	}
	return page.Token, nil
}

func timeRange(q *cache.PageQuery) graph.Window {
	return graph.Window{Since: q.Since, Until: q.Until}
}
