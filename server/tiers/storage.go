package tiers

import (
	"context"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/graph/router"
)

// Storage implements cache.Storage with a router.
type Storage struct{ *router.Router }

var _ cache.Storage = (*Storage)(nil)

// NewStorage returns a Storage that reads through the given router.
func NewStorage(router *router.Router) *Storage { return &Storage{router} }

// SlotOf implements cache.Storage.
func (*Storage) SlotOf(v graph.Vertex) graph.Slot { return graph.SlotOf(v) }

// Lookup implements cache.Storage. The tiers pass it the rows that they cannot serve.
func (s *Storage) Lookup(
	ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
) (*graph.Token, error) {
	dropMisses(ctx, qs)
	return s.Router.Lookup(ctx, ro, qs, w, results)
}

// Poll implements cache.Leaders.
func (s *Storage) Poll(ctx context.Context, slots []graph.Slot, emit cache.PollFunc) error {
	if s.IsStandby() {
		return nil // The slots were read before a switch of the primary region.
	}
	return s.LastChanges(ctx, slots, func(slot graph.Slot, head graph.ShardHead, pos graph.Position) {
		emit(slot, pos, head.Position)
	})
}

// Shards implements cache.Logs.
func (s *Storage) Shards() graph.Owners {
	if s.IsStandby() {
		return nil
	}
	return s.Meta().Owners()
}

// ReadChanges implements cache.Logs.
func (s *Storage) ReadChanges(ctx context.Context, req graph.ChangesRequest) (*changelog.Batch, error) {
	return changelog.Read(ctx, s.ChangeRows, req, changelog.AllLists)
}

// Load implements cache.Source. It loads only the first graph.MaxFills requests and reports the
// rest as misses.
func (s *Storage) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	reqs = reqs[:min(len(reqs), graph.MaxFills)]
	req := make([]graph.FillRequest, len(reqs))
	found := make([]graph.Fill, len(reqs))
	for i := range reqs {
		req[i] = fillRequest(&reqs[i])
	}
	if err := s.ReadFills(ctx, req, found); err != nil {
		return err
	}
	for i := range reqs {
		if found[i].Present {
			got[i] = entryOf(reqs[i].Key.Kind, &found[i])
		}
	}
	return nil
}

func fillRequest(w *cache.Request) graph.FillRequest {
	req := graph.FillRequest{List: w.Key.List(), MinPosition: w.Min}
	switch w.Key.Kind {
	case cache.KindCounts:
		req.Kind = graph.FillCounts
	case cache.KindNewestEdges:
		req.Kind = graph.FillNewest
		req.Edges = cache.MaxNewestEdges
	case cache.KindBitmap:
		req.Kind = graph.FillNeighbors
		req.First = w.Key.Block * cache.BitmapNeighbors
		req.Span = cache.BitmapNeighbors
		req.MinNeighbors = cache.MinBitmapEdges
	}
	return req
}

func entryOf(kind cache.Kind, x *graph.Fill) cache.Entry {
	e := cache.Entry{At: x.Position, Kind: kind}
	switch kind {
	case cache.KindCounts:
		e.Data = countsOf(x)
	case cache.KindNewestEdges:
		e.Data = newestEdgesOf(x)
	case cache.KindBitmap:
		e.Data = x.Bits
	}
	return e
}

func countsOf(x *graph.Fill) cache.Counts {
	var fields []cache.Field
	set := func(i int, f cache.Field) {
		if i >= cache.MaxFields {
			return
		}
		for len(fields) <= i {
			fields = append(fields, cache.Unknown)
		}
		fields[i] = f
	}

	for _, m := range x.Metrics {
		set(cache.MetricField(m.Counter.Metric), cache.FieldOfMetric(m.Value, m.Exists, m.ExpireAt))
	}

	var labels []cache.LabelCount
	for _, c := range x.Counts {
		field := cache.CountField(c.List)
		if field >= cache.MaxFields {
			continue
		}

		set(field, cache.FieldOf(int64(c.Count)))
		for _, l := range c.Labels {
			labels = append(labels, cache.LabelCount{Field: field, LabelCount: l})
		}
		if c.MoreLabels {
			more := edgelist.LabelCount{Label: cache.MoreLabels}
			labels = append(labels, cache.LabelCount{Field: field, LabelCount: more})
		}
	}

	return cache.NewCounts(fields, labels)
}

func newestEdgesOf(x *graph.Fill) cache.NewestEdges {
	var oldest cache.Edge
	edges := make([]cache.Edge, len(x.Edges))
	for i, e := range x.Edges {
		oldest = cache.EdgeOf(e)
		edges[len(edges)-1-i] = oldest
	}
	return cache.NewNewestEdges(edges, x.Total, oldest)
}
