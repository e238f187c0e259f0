package query

import (
	"errors"
	"fmt"

	"github.com/lianadb/liana/graph"
)

func normalizeTraverseQuery(s *graph.Schema, q *TraverseQuery) error {
	if len(q.Steps) == 0 || len(q.Steps) > MaxDepth {
		return graph.Invalidf("steps", fmt.Sprintf("1 to %d", MaxDepth), "got %d steps", len(q.Steps))
	}
	if err := normalizeLimit("depth", &q.Depth, len(q.Steps), MaxDepth); err != nil {
		return err
	}
	if q.Depth < len(q.Steps) {
		return graph.Invalidf("depth", "at least the number of steps", "depth %d is less than the %d steps in the query", q.Depth, len(q.Steps))
	}
	if err := normalizeLimit("limit", &q.Limit, DefaultReached, MaxReached); err != nil {
		return err
	}
	if err := normalizeLimit("max_edges", &q.MaxEdges, DefaultTraverseEdges, MaxTraverseEdges); err != nil {
		return err
	}
	at := q.Start
	for i := range q.Depth {
		st := &q.Steps[min(i, len(q.Steps)-1)]
		if _, err := s.Resolve(graph.ListKey{Vertex: at, Type: st.Type, Dir: st.Dir}); err != nil {
			return stepError(i, len(q.Steps), err)
		}
		if err := normalizeLimit("limit", &st.Limit, DefaultStepLimit, MaxStepLimit); err != nil {
			return stepError(i, len(q.Steps), err)
		}
		if err := graph.ValidateOrder(st.Order, st.Window); err != nil {
			return stepError(i, len(q.Steps), err)
		}
		at.Type = peerType(s, st.Type, st.Dir)
	}
	return nil
}

// stepError rewrites the field of an InvalidError to refer to step i or the start vertex.
func stepError(i, steps int, err error) error {
	var invalid *graph.InvalidError
	if !errors.As(err, &invalid) {
		return err
	}
	e, step := *invalid, fmt.Sprintf("steps[%d].", min(i, steps-1))
	switch {
	case e.Field == "vertex.id":
		e.Field = "start.id"
	case e.Field == "vertex.type" && i == 0:
		e.Field = "start.type"
	case e.Field == "vertex.type":
		e.Field, e.Msg = step+"type", fmt.Sprintf("hop %d: %s", i+1, e.Msg)
	default:
		e.Field = step + e.Field
	}
	return &e
}

func normalizeSetQuery(s *graph.Schema, q *SetQuery) error {
	if q.Op < Intersect || q.Op > Union {
		return graph.Invalidf("op", "intersect, difference or union", "unknown set operation %d", q.Op)
	}
	if err := normalizeSides(s, q); err != nil {
		return err
	}
	if q.Op == Union && !(q.A.Window.IsAll() && q.B.Window.IsAll()) {
		return graph.Invalidf("a.window", "no window on either list", "a union does not support time windows")
	}
	if err := normalizeLimit("page_size", &q.PageSize, graph.DefaultPageSize, graph.MaxPageSize); err != nil {
		return err
	}
	return normalizeLimit("max_edges", &q.MaxEdges, DefaultSetEdges, MaxSetEdges)
}

// normalizeSides validates both operands and resolves their list keys.
func normalizeSides(s *graph.Schema, q *SetQuery) error {
	var err error
	if q.A.List, err = s.Resolve(q.A.List); err != nil {
		return prefixField("a", err)
	}
	if q.B.List, err = s.Resolve(q.B.List); err != nil {
		return prefixField("b", err)
	}
	a, b := peerType(s, q.A.List.Type, q.A.List.Dir), peerType(s, q.B.List.Type, q.B.List.Dir)
	if a != b {
		return graph.Invalidf("b.type", "an edge type that leads to "+s.VertexTypeName(a),
			"list b contains vertices of type %s, but list a contains a different type", s.VertexTypeName(b))
	}
	if err := graph.ValidateWindow(q.A.Window); err != nil {
		return prefixField("a", err)
	}
	if err := graph.ValidateWindow(q.B.Window); err != nil {
		return prefixField("b", err)
	}
	return nil
}

func normalizeManyQuery(s *graph.Schema, q *ManyQuery) error {
	if len(q.Lists) == 0 || len(q.Lists) > MaxManyLists {
		return graph.Invalidf("vertices", fmt.Sprintf("1 to %d", MaxManyLists), "got %d vertices", len(q.Lists))
	}
	for i, l := range q.Lists {
		both := SetQuery{A: q.A, B: SetSide{List: l, Window: q.Window}}
		if err := normalizeSides(s, &both); err != nil {
			return err
		}
		q.A.List, q.Lists[i] = both.A.List, both.B.List
	}
	if err := normalizeLimit("limit", &q.Limit, DefaultManyMembers, MaxManyMembers); err != nil {
		return err
	}
	q.Limit = min(q.Limit, maxTotalMembers/len(q.Lists))
	return normalizeLimit("max_edges", &q.MaxEdges, DefaultSetEdges, MaxSetEdges)
}

// normalizeLimit validates *n and replaces 0 with the default.
func normalizeLimit(field string, n *int, defaultValue, upperBound int) error {
	if *n < 0 || *n > upperBound {
		return graph.Invalidf(field, fmt.Sprintf("1 to %d, or 0 for %d", upperBound, defaultValue), "got %d", *n)
	}
	if *n == 0 {
		*n = defaultValue
	}
	return nil
}

// prefixField prepends path to the field name of an InvalidError.
func prefixField(path string, err error) error {
	var invalid *graph.InvalidError
	if !errors.As(err, &invalid) {
		return err
	}
	return &graph.InvalidError{Field: fmt.Sprintf("%s.%s", path, invalid.Field), Limit: invalid.Limit, Msg: invalid.Msg}
}
