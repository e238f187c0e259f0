package store

import (
	"context"

	"github.com/lianadb/liana/graph"
)

// ReadFills fills got, one for each of wants.
func (g *Store) ReadFills(ctx context.Context, wants []graph.FillRequest, got []graph.Fill) error {
	if err := graph.ValidateFills(wants); err != nil {
		return err
	}
	r := &reading{g: g, level: graph.AtLeastAsFresh, out: graph.Token{Timeline: g.Timeline()}}
	defer r.close()
	return r.excerpts(ctx, wants, got)
}

func (r *reading) excerpts(ctx context.Context, wants []graph.FillRequest, got []graph.Fill) error {
	for i := range wants {
		w := &wants[i]
		r.least = w.MinPosition
		v, err := r.at(ctx, graph.SlotOf(w.List.Vertex))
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
