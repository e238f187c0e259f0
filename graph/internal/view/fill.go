package view

import (
	"bytes"
	"errors"
	"math"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// Fill reads the data for one cache entry into *fill. If req asks for a membership bitmap and the
// list has fewer than req.MinNeighbors IDs in the requested range, Fill sets *fill to the zero value.
func (v *View) Fill(req *graph.FillRequest, fill *graph.Fill) (err error) {
	*fill = graph.Fill{Present: true, Position: v.Position}
	if req.Kind == graph.FillCounts {
		if fill.Metrics, err = v.metrics(req.List.Vertex); err == nil {
			fill.Counts, err = v.fillCounts(req.List.Vertex)
		}
		return err
	}

	list, err := v.List(req.List)
	if err != nil {
		return err
	}

	switch req.Kind {
	case graph.FillNewest:
		err = fillNewest(fill, list, req.Edges)
	case graph.FillNeighbors:
		err = fillNeighbors(fill, list, req)
	default:
		return graph.Invalidf("wants.kind", "1 for counts, 2 for newest edges or 3 for a membership bitmap",
			"unknown kind of cache entry %d", req.Kind)
	}
	return v.ListError(err, req.List)
}

// metrics returns all metrics of a vertex as of v.Now.
func (v *View) metrics(x graph.Vertex) ([]graph.CounterValue, error) {
	defs := v.Schema.Metrics(x.Type)
	if len(defs) == 0 {
		return nil, nil
	}
	ref := graph.CounterRef{Vertex: x, Metric: defs[0].ID}
	row, err := v.counterRow(nil, &ref, codec.CounterRowRef(&ref).Row)
	if err != nil {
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

// Counts returns the lengths of all visible lists of a vertex.
func (v *View) Counts(x graph.Vertex) (out []graph.ListCount, err error) {
	for _, d := range v.Schema.EdgeTypes() {
		for i, l := range [...]graph.ListKey{d.ForwardList(x.ID), d.InverseList(x.ID)} {
			sameAsForward := d.Symmetric && i > 0
			if l.Vertex != x || sameAsForward {
				continue
			}
			n, err := v.Count(l)
			if err != nil {
				return nil, err
			}
			out = append(out, graph.ListCount{List: l, Count: n})
		}
	}
	return out, nil
}

// fillCounts is like Counts, but also counts the labels of each list.
func (v *View) fillCounts(x graph.Vertex) ([]graph.FillCount, error) {
	lengths, err := v.Counts(x)
	if err != nil {
		return nil, err
	}

	counts := make([]graph.FillCount, len(lengths))
	for i, length := range lengths {
		counts[i].ListCount = length
		def, _ := v.Schema.EdgeTypeByID(length.List.Type)
		if def.Labels == graph.NoLabels || length.Count == 0 {
			continue
		}

		if err := v.fillLabels(&counts[i]); err != nil {
			return nil, err
		}
	}
	return counts, nil
}

func (v *View) fillLabels(c *graph.FillCount) error {
	list, err := v.List(c.List)
	if err != nil {
		return err
	}

	budget := maxSummedLabels
	top, other, err := edgelist.TopLabels(
		[]*edgelist.List{list}, graph.MaxFillLabels, math.MinInt64, math.MaxInt64, &budget)
	if errors.Is(err, edgelist.ErrBudget) {
		c.MoreLabels = true
		return nil
	}
	if err != nil {
		return v.ListError(err, c.List)
	}

	c.Labels = top
	c.MoreLabels = other > 0
	return nil
}

func fillNewest(fill *graph.Fill, l *edgelist.List, n int) error {
	fill.Total = l.Count()
	fill.Edges = make([]edgelist.Edge, 0, min(uint64(n), fill.Total))
	it := l.Iter(edgelist.Query{Order: edgelist.ByTime, Descending: true})
	for len(fill.Edges) < n && it.Next() {
		edge := it.Edge()
		edge.Props = bytes.Clone(edge.Props[:min(len(edge.Props), graph.MaxFillProps+1)])
		fill.Edges = append(fill.Edges, edge)
	}
	return it.Err()
}

func fillNeighbors(fill *graph.Fill, l *edgelist.List, req *graph.FillRequest) error {
	if req.Span == 0 {
		*fill = graph.Fill{}
		return nil
	}

	last := req.First + req.Span - 1
	n, err := l.CountNeighbors(req.First, last)
	if err != nil {
		return err
	}
	if n < req.MinNeighbors {
		*fill = graph.Fill{}
		return nil
	}

	fill.Bits = make([]byte, req.Span/8)
	q := edgelist.Query{Order: edgelist.ByID}
	if req.First > 0 {
		q.From = &edgelist.Key{ID: req.First - 1}
	}

	it := l.Iter(q)
	for it.Next() && it.Edge().Neighbor <= last {
		i := it.Edge().Neighbor - req.First
		fill.Bits[i/8] |= 0x80 >> (i % 8)
	}
	return it.Err()
}
