package restore

import (
	"context"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// An Edge is an edge in a backup.
type Edge struct {
	Type     *graph.EdgeTypeDef
	Src, Dst uint64
	Time     int64
	Props    []byte
	Hidden   bool
}

// StringID returns the string ID of v, or "" if it has none.
func (a *Archive) StringID(v graph.Vertex) (string, error) { return codec.ReadStringID(a.store, v) }

// Edges calls fn once for each visible or hidden edge of the given types. Its Props are valid only during
// the call.
func (a *Archive) Edges(ctx context.Context, types []*graph.EdgeTypeDef, fn func(Edge) error) error {
	byID := map[graph.EdgeType]*graph.EdgeTypeDef{}
	for _, def := range types {
		byID[def.ID] = def
	}
	return a.Rows(0, graph.NumSlots-1, func(key, _ []byte) error {
		l, page, isList := codec.ParseListKey(key)
		if !isList || len(page) > 0 || l.IsInverse() || byID[l.Type] == nil {
			return ctx.Err()
		}
		return a.readList(byID[l.Type], l, func(e Edge) error {
			if e.Type.Symmetric && e.Src > e.Dst {
				return nil
			}
			return fn(e)
		})
	})
}

func (a *Archive) readList(def *graph.EdgeTypeDef, l graph.ListKey, fn func(Edge) error) error {
	list, err := edgelist.Open(&codec.UncachedSource{Key: l, Rows: a.store})
	if err != nil {
		return err
	}

	it := list.Iter(edgelist.Query{Order: edgelist.ByID})
	for it.Next() {
		stored := it.Edge()
		e := Edge{
			Type:   def,
			Src:    l.Vertex.ID,
			Dst:    stored.Neighbor,
			Time:   stored.Time,
			Props:  codec.DecodeEdge(l.Dir, stored).Props,
			Hidden: l.Dir.IsHidden(),
		}
		if err := fn(e); err != nil {
			return err
		}
	}
	return it.Err()
}

// Metrics calls fn with the totals and the stored periods of the metrics of all vertices. The schema must be that of
// the archive.
func (a *Archive) Metrics(ctx context.Context, schema *graph.Schema, fn func(graph.CounterValue) error) error {
	return a.Rows(0, graph.NumSlots-1, func(key, row []byte) error {
		if !codec.HoldsCounters(key) {
			return ctx.Err()
		}

		counters, err := codec.AppendCounters(nil, schema, key, row, 0)
		for _, c := range counters {
			if c.Counter.Key != "" {
				continue
			}
			if err := fn(c); err != nil {
				return err
			}
		}
		return err
	})
}
