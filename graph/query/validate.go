package query

import (
	"errors"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
)

func normalizeTraverseQuery(s *graph.Schema, q *TraverseQuery) error {
	if len(q.Steps) == 0 || len(q.Steps) > MaxDepth {
		return graph.Invalidf("steps", fmt.Sprintf("1 to %d", MaxDepth), "got %d steps", len(q.Steps))
	}

	if err := graph.NormalizeLimit("depth", &q.Depth, len(q.Steps), MaxDepth); err != nil {
		return err
	}
	if q.Depth < len(q.Steps) {
		return graph.Invalidf("depth", "at least the number of steps",
			"depth %d is less than the %d steps in the query", q.Depth, len(q.Steps))
	}

	if err := graph.NormalizeLimit("limit", &q.Limit, DefaultReached, MaxReached); err != nil {
		return err
	}
	if err := graph.NormalizeLimit("max_edges", &q.MaxEdges, DefaultTraverseEdges, MaxTraverseEdges); err != nil {
		return err
	}
	if err := graph.ValidateID("start.id", q.Start.ID); err != nil {
		return err
	}

	at := []graph.VertexType{q.Start.Type}
	for i := range q.Depth {
		st := &q.Steps[min(i, len(q.Steps)-1)]
		var err error
		if at, err = normalizeStep(s, at, st); err != nil {
			return stepError(i, len(q.Steps), err)
		}
	}

	return nil
}

// normalizeStep validates a step and fills in its default limit. It returns the vertex types that the step reaches
// from vertices of the given types. The step must apply to at least one of them.
func normalizeStep(s *graph.Schema, from []graph.VertexType, st *Step) ([]graph.VertexType, error) {
	def, ok := s.EdgeTypeByID(st.Type)
	if !ok {
		return nil, graph.Invalidf("type", "an edge type declared in the schema", "unknown edge type %d", st.Type)
	}
	if st.Dir > graph.In {
		return nil, graph.Invalidf("direction", "OUT or IN", "unknown direction %d", st.Dir)
	}

	// Use the first vertex type that the step applies to. Several types can qualify only for incoming
	// edges, and those all lead to the edge type's single source type.
	i := slices.IndexFunc(from, func(t graph.VertexType) bool { return len(def.Select(t, st.Dir, 0)) > 0 })
	variants, err := s.SelectVariants(def, from[max(i, 0)], st.Dir, st.NeighborType)
	if err != nil {
		return nil, err
	}

	if err := graph.NormalizeLimit("limit", &st.Limit, DefaultStepLimit, MaxStepLimit); err != nil {
		return nil, err
	}
	return graph.NeighborTypes(variants, st.Dir), graph.ValidateOrder(st.Order, st.Window)
}

// stepError rewrites the field of an InvalidError to refer to step i or the start vertex.
func stepError(i, steps int, err error) error {
	var invalid *graph.InvalidError
	if !errors.As(err, &invalid) {
		return err
	}
	e := *invalid
	step := fmt.Sprintf("steps[%d].", min(i, steps-1))
	switch {
	case e.Field == "vertex.type" && i == 0:
		e.Field = "start.type"
	case e.Field == "vertex.type":
		e.Field, e.Msg = step+"type", fmt.Sprintf("hop %d: %s", i+1, e.Msg)
	default:
		e.Field = step + e.Field
	}
	return &e
}

// normalizeSetQuery validates q and returns its operands.
func normalizeSetQuery(s *graph.Schema, q *SetQuery) (a, b operand, err error) {
	if q.Op < Intersect || q.Op > Union {
		return a, b, graph.Invalidf("op", "intersect, difference or union", "unknown set operation %d", q.Op)
	}

	if a, err = normalizeSide(s, &q.A); err != nil {
		return a, b, graph.PrefixField("a", err)
	}
	if b, err = normalizeSide(s, &q.B); err != nil {
		return a, b, graph.PrefixField("b", err)
	}

	shared, err := requireSharedTypes(s, a, b)
	if err != nil {
		return a, b, err
	}
	if q.Op == Intersect {
		a.types, b.types = shared, shared
	}

	if q.Op == Union && !(q.A.Window.IsAll() && q.B.Window.IsAll()) {
		return a, b, graph.Invalidf("a.window", "no time window on either list",
			"a union does not support time windows")
	}

	if q.CountOnly {
		if q.Op == Union {
			return a, b, graph.Invalidf("count_only", "only for an intersection or a difference",
				"a union cannot be counted; add the size of b to that of the difference")
		}
		q.PageSize = 0
	}

	if err := graph.NormalizeLimit("page_size", &q.PageSize, graph.DefaultPageSize, graph.MaxPageSize); err != nil {
		return a, b, err
	}
	return a, b, graph.NormalizeLimit("max_edges", &q.MaxEdges, DefaultSetEdges, MaxSetEdges)
}

// normalizeSide validates one input of a set operation, normalizes side.List and returns the
// corresponding operand.
func normalizeSide(s *graph.Schema, side *SetSide) (o operand, err error) {
	if side.List, err = s.Resolve(side.List); err != nil {
		return o, err
	}
	l := side.List
	def, _ := s.EdgeTypeByID(l.Type)
	variants, err := s.SelectVariants(def, l.Vertex.Type, l.Dir, side.NeighborType)
	if err != nil {
		return o, err
	}
	o = operand{list: l, window: side.Window, types: graph.NeighborTypes(variants, l.Dir)}
	return o, graph.ValidateWindow(side.Window)
}

// requireSharedTypes returns the vertex types that a and b have in common, or an error if there are none.
func requireSharedTypes(s *graph.Schema, a, b operand) ([]graph.VertexType, error) {
	if shared := a.sharedTypes(b); len(shared) > 0 {
		return shared, nil
	}
	return nil, graph.Invalidf("b.type", "an edge type that leads to "+s.VertexTypeNames(a.types),
		"list b contains vertices of type %s, but list a contains a different type", s.VertexTypeNames(b.types))
}

// normalizeManyQuery validates q and returns its operands.
func normalizeManyQuery(s *graph.Schema, q *ManyQuery) (a operand, lists []operand, err error) {
	if len(q.Lists) == 0 || len(q.Lists) > MaxManyLists {
		return a, nil, graph.Invalidf("vertices", fmt.Sprintf("1 to %d", MaxManyLists), "got %d vertices", len(q.Lists))
	}

	if a, err = normalizeSide(s, &q.A); err != nil {
		return a, nil, graph.PrefixField("a", err)
	}

	lists = make([]operand, len(q.Lists))
	for i, l := range q.Lists {
		if lists[i], err = normalizeSide(s, &SetSide{List: l, Window: q.Window}); err != nil {
			return a, nil, graph.PrefixField("b", err)
		}
		if lists[i].types, err = requireSharedTypes(s, a, lists[i]); err != nil {
			return a, nil, err
		}
	}
	a.types = a.sharedTypes(lists...)

	if err := graph.NormalizeLimit("limit", &q.Limit, DefaultManyMembers, MaxManyMembers); err != nil {
		return a, nil, err
	}
	q.Limit = min(q.Limit, maxTotalMembers/len(q.Lists))
	return a, lists, graph.NormalizeLimit("max_edges", &q.MaxEdges, DefaultSetEdges, MaxSetEdges)
}
