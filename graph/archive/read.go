package archive

import (
	"context"
	"errors"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// An Edge is an edge in an archive. Props is valid only during the call that receives the edge.
type Edge struct {
	Type     *graph.EdgeTypeDef
	Src, Dst uint64
	Time     int64
	Props    []byte
	Hidden   bool
}

// StringID returns the string ID of v, or "" if it has none.
func (a *Archive) StringID(v graph.Vertex) (string, error) { return codec.ReadStringID(a.store, v) }

// VertexEdges calls fn with the visible and hidden edges of v that have the given type and direction. All edges
// of a symmetric type count as outgoing.
func (a *Archive) VertexEdges(v graph.Vertex, def *graph.EdgeTypeDef, dir graph.Direction, fn func(Edge) error) error {
	var dirs []graph.Direction
	switch {
	case dir == graph.Out && def.Symmetric:
		dirs = []graph.Direction{graph.Out, graph.HiddenOut, graph.HiddenIn}
	case dir == graph.Out:
		dirs = []graph.Direction{graph.Out, graph.HiddenOut}
	case !def.Symmetric:
		dirs = []graph.Direction{graph.In, graph.HiddenIn}
	}
	for _, d := range dirs {
		if err := a.readList(def, graph.ListKey{Vertex: v, Type: def.ID, Dir: d}, fn); err != nil {
			return err
		}
	}
	return nil
}

// Edges calls fn once for each visible or hidden edge of the given types.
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
		e := Edge{Type: def, Src: l.Vertex.ID, Dst: stored.Neighbor, Time: stored.Time, Props: stored.Props}
		if l.IsInverse() {
			e.Src, e.Dst = e.Dst, e.Src
		}
		if l.Dir.IsHidden() {
			e.Hidden = true
			if e.Props, err = a.hiddenProps(e); err != nil {
				return err
			}
		}

		if err := fn(e); err != nil {
			return err
		}
	}
	return it.Err()
}

// hiddenProps returns the properties of a hidden edge. Only its forward copy has them.
func (a *Archive) hiddenProps(e Edge) ([]byte, error) {
	l := e.Type.ForwardList(e.Src).WithDir(graph.HiddenOut)
	list, err := edgelist.Open(&codec.UncachedSource{Key: l, Rows: a.store})
	if err != nil {
		return nil, err
	}
	forward, found, err := list.Get(e.Dst)
	if err != nil {
		return nil, err
	}
	hidden := codec.DecodeHiddenEdge(forward)
	if !found || hidden.By == 0 {
		return nil, kv.Corruptionf("list %v lacks the hidden edge to %d", l, e.Dst)
	}
	return hidden.Edge.Props, nil
}

// VertexMetrics calls fn with the metrics of v that have not expired by now, in Unix microseconds.
func (a *Archive) VertexMetrics(v graph.Vertex, now int64, fn func(graph.CounterValue) error) error {
	row, err := a.store.Get(nil, codec.AppendCounterKey(nil, &graph.CounterRef{Vertex: v}))
	if errors.Is(err, kv.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	return readMetrics(v, row, now, fn)
}

// Metrics is like VertexMetrics for all vertices.
func (a *Archive) Metrics(ctx context.Context, now int64, fn func(graph.CounterValue) error) error {
	return a.Rows(0, graph.NumSlots-1, func(key, row []byte) error {
		if v, ok := codec.ParseMetricsKey(key); ok {
			return readMetrics(v, row, now, fn)
		}
		return ctx.Err()
	})
}

func readMetrics(v graph.Vertex, encoded []byte, now int64, fn func(graph.CounterValue) error) error {
	row, err := counter.ParseRow(encoded)
	if err != nil {
		return err
	}
	for field := range uint16(row.Fields()) {
		c := row.Get(field, now)
		if !c.Exists {
			continue
		}
		ref := graph.CounterRef{Vertex: v, Metric: graph.Metric(field + 1)}
		if err := fn(graph.CounterValue{Counter: ref, Value: c.Value, Exists: true, ExpireAt: c.ExpireAt}); err != nil {
			return err
		}
	}
	return nil
}
