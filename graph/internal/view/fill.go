package view

import (
	"errors"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// Fill fills e, or leaves it out.
func (v *View) Fill(w *graph.FillRequest, e *graph.Fill) (err error) {
	*e = graph.Fill{Timeline: v.Timeline, Position: v.Position}
	if w.Kind == graph.FillCounts {
		if e.Metrics, err = v.metrics(w.List.Vertex); err == nil {
			e.Counts, err = v.Counts(w.List.Vertex)
		}
		return err
	}
	list, err := v.List(w.List)
	if err != nil {
		return err
	}
	switch w.Kind {
	case graph.FillNewest:
		err = fillNewest(e, list, w.Edges)
	case graph.FillPeers:
		err = fillPeers(e, list, w)
	default:
		return graph.Invalidf("wants.kind", "a kind of excerpts", "%d", w.Kind)
	}
	return v.ListError(err, w.List)
}

// metrics are all metrics of a vertex, at the view's log time.
func (v *View) metrics(x graph.Vertex) ([]graph.CounterValue, error) {
	defs := v.Schema.Metrics(x.Type)
	if len(defs) == 0 {
		return nil, nil
	}
	ref := graph.CounterRef{Vertex: x, Metric: defs[0].ID}
	var row counter.Row
	b, err := v.counterRow(codec.CounterRowRef(&ref).Row)
	if err == nil {
		row, err = counter.ParseRow(b)
		err = v.views.counterError(err, &ref)
	}
	if err != nil && !errors.Is(err, kv.ErrNotFound) {
		return nil, err
	}
	out := make([]graph.CounterValue, len(defs))
	for i, d := range defs {
		ref.Metric = d.ID
		c := row.Get(codec.CounterRowRef(&ref).Field, v.Now)
		out[i] = graph.CounterValue{Counter: ref, Value: c.Value, Exists: c.Exists, ExpireAt: c.ExpireAt}
	}
	return out, nil
}

// Counts are the lengths of all lists of a vertex.
func (v *View) Counts(x graph.Vertex) (out []graph.ListCount, err error) {
	add := func(l graph.ListKey) error {
		list, err := v.List(l)
		if err == nil {
			out = append(out, graph.ListCount{List: l, Count: list.Count()})
		}
		return err
	}
	for _, d := range v.Schema.EdgeTypes() {
		if d.From == x.Type {
			if err := add(graph.ListKey{Vertex: x, Type: d.ID, Dir: graph.Out}); err != nil {
				return nil, err
			}
		}
		if d.To == x.Type && !d.Symmetric {
			if err := add(graph.ListKey{Vertex: x, Type: d.ID, Dir: graph.In}); err != nil {
				return nil, err
			}
		}
	}
	return out, nil
}

func fillNewest(e *graph.Fill, l *edgelist.List, n int) error {
	e.Total = l.Count()
	e.Edges = make([]edgelist.Edge, 0, min(uint64(n), e.Total))
	it := l.Iter(edgelist.Query{Order: edgelist.ByTime, Descending: true})
	for len(e.Edges) < n && it.Next() {
		edge := it.Edge()
		e.Props = e.Props || len(edge.Props) > 0
		e.Edges = append(e.Edges, edgelist.Edge{Peer: edge.Peer, Time: edge.Time})
	}
	return it.Err()
}

func fillPeers(e *graph.Fill, l *edgelist.List, w *graph.FillRequest) error {
	if w.Span == 0 {
		*e = graph.Fill{}
		return nil
	}
	last := w.First + w.Span - 1
	n, err := l.CountPeers(w.First, last)
	if err != nil {
		return err
	}
	if n < w.Least {
		*e = graph.Fill{}
		return nil
	}
	e.Bits = make([]byte, w.Span/8)
	q := edgelist.Query{Order: edgelist.ByID}
	if w.First > 0 {
		q.From = &edgelist.Key{ID: w.First - 1}
	}
	it := l.Iter(q)
	for it.Next() && it.Edge().Peer <= last {
		i := it.Edge().Peer - w.First
		e.Bits[i/8] |= 0x80 >> (i % 8)
	}
	return it.Err()
}
