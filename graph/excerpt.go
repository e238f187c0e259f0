package graph

import (
	"context"
	"errors"
	"fmt"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// FillKind is what an excerpt holds.
type FillKind uint8

// The kinds of excerpts.
const (
	FillCounts FillKind = iota + 1 // all metrics of a vertex, and the lengths of its lists
	FillNewest                     // the newest edges of a list
	FillPeers                      // which peers of a range a list has
)

// Limits of excerpts.
const (
	MaxFills     = 1000    // of a call
	MaxFillEdges = 1000    // FillNewest
	MaxFillSpan  = 1 << 15 // peers of FillPeers
)

// FillRequest asks for a part of the state as it is at Min or later.
type FillRequest struct {
	Kind FillKind
	List ListKey // FillCounts: only the vertex
	Min  uint64  // a position of its shard
	// First is the first of Span peers, a multiple of 8; the excerpt is left out where
	// fewer than Least of them are there.
	First       uint64
	Span, Least uint64
	Edges       int // FillNewest: how many
}

// Fill is a part of the state as one view of its shard showed it.
type Fill struct {
	Timeline uint64 // 0: left out
	Position uint64 // of the shard's last change in that view

	Metrics []CounterValue // FillCounts
	Counts  []ListCount    // FillCounts

	Total uint64          // FillNewest: edges of the whole list
	Edges []edgelist.Edge // FillNewest: newest first, without properties
	Props bool            // one of Edges has properties

	Bits []byte // FillPeers: bit i from the highest of the first byte on is peer First + i
}

// ListCount is the length of a list.
type ListCount struct {
	List  ListKey
	Count uint64
}

// ReadFills fills got, one for each of wants.
func (g *Store) ReadFills(ctx context.Context, wants []FillRequest, got []Fill) error {
	if err := ValidateFills(wants); err != nil {
		return err
	}
	r := &reading{g: g, level: AtLeastAsFresh, out: Token{Timeline: g.Timeline()}}
	defer r.close()
	return r.excerpts(ctx, wants, got)
}

func (r *reading) excerpts(ctx context.Context, wants []FillRequest, got []Fill) error {
	for i := range wants {
		w := &wants[i]
		r.least = w.Min
		v, err := r.at(ctx, SlotOf(w.List.Vertex))
		if err != nil {
			return err
		}
		if err := v.Fill(w, &got[i]); err != nil {
			return err
		}
	}
	_, err := r.end() // caches would keep what was not found
	return err
}

func ValidateFills(wants []FillRequest) error {
	if len(wants) > MaxFills {
		return Invalidf("wants", fmt.Sprintf("at most %d", MaxFills), "%d", len(wants))
	}
	for i := range wants {
		if w := &wants[i]; w.Span > MaxFillSpan || w.Span%8 != 0 || w.First+w.Span < w.First && w.First+w.Span != 0 || w.Edges < 0 || w.Edges > MaxFillEdges {
			return Invalidf(fmt.Sprintf("wants[%d]", i), "what fits an excerpt", "%d peers from %d on, %d edges", w.Span, w.First, w.Edges)
		}
	}
	return nil
}

// Fill fills e, or leaves it out.
func (v *view) Fill(w *FillRequest, e *Fill) (err error) {
	*e = Fill{Timeline: v.timeline, Position: v.position}
	if w.Kind == FillCounts {
		if e.Metrics, err = v.metrics(w.List.Vertex); err == nil {
			e.Counts, err = v.counts(w.List.Vertex)
		}
		return err
	}
	list, err := v.list(w.List)
	if err != nil {
		return err
	}
	switch w.Kind {
	case FillNewest:
		err = fillNewest(e, list, w.Edges)
	case FillPeers:
		err = fillPeers(e, list, w)
	default:
		return Invalidf("wants.kind", "a kind of excerpts", "%d", w.Kind)
	}
	return v.ListError(err, w.List)
}

// metrics are all metrics of a vertex, at the view's log time.
func (v *view) metrics(x Vertex) ([]CounterValue, error) {
	defs := v.schema.Metrics(x.Type)
	if len(defs) == 0 {
		return nil, nil
	}
	ref := CounterRef{Vertex: x, Metric: defs[0].ID}
	var row counter.Row
	b, err := v.counterRow(CounterRowRef(&ref).Row)
	if err == nil {
		row, err = counter.ParseRow(b)
		err = v.views.counterError(err, &ref)
	}
	if err != nil && !errors.Is(err, kv.ErrNotFound) {
		return nil, err
	}
	out := make([]CounterValue, len(defs))
	for i, d := range defs {
		ref.Metric = d.ID
		c := row.Get(CounterRowRef(&ref).Field, v.now)
		out[i] = CounterValue{Counter: ref, Value: c.Value, Exists: c.Exists, ExpireAt: c.ExpireAt}
	}
	return out, nil
}

// faultOfCounter marks the damage of a row that was read.
func (p *Publisher) counterError(err error, c *CounterRef) error {
	if err == nil {
		return nil
	}
	return p.Fail(fmt.Errorf("shard %d: %v: %w", p.shard, CounterRowRef(c), err))
}

// counts are the lengths of all lists of a vertex.
func (v *view) counts(x Vertex) (out []ListCount, err error) {
	add := func(l ListKey) error {
		list, err := v.list(l)
		if err == nil {
			out = append(out, ListCount{l, list.Count()})
		}
		return err
	}
	for _, d := range v.schema.EdgeTypes() {
		if d.From == x.Type {
			if err := add(ListKey{x, d.ID, Out}); err != nil {
				return nil, err
			}
		}
		if d.To == x.Type && !d.Symmetric {
			if err := add(ListKey{x, d.ID, In}); err != nil {
				return nil, err
			}
		}
	}
	return out, nil
}

func fillNewest(e *Fill, l *edgelist.List, n int) error {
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

func fillPeers(e *Fill, l *edgelist.List, w *FillRequest) error {
	if w.Span == 0 {
		*e = Fill{}
		return nil
	}
	last := w.First + w.Span - 1
	n, err := l.CountPeers(w.First, last)
	if err != nil {
		return err
	}
	if n < w.Least {
		*e = Fill{}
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
