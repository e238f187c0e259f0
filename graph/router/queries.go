package router

import (
	"context"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/query"
)

// Combine returns a page of two edge lists combined.
func (r *Router) Combine(ctx context.Context, ro graph.ReadOptions, q query.SetQuery) (query.SetPage, error) {
	lists := r.admission.throttle(r)
	defer lists.yield()
	return query.Combine(ctx, r.meta, lists, ro, q)
}

// IntersectMany answers a ManyQuery, one result for each of its lists. Lists that are
// shorter than A are read, and their peers looked for in A; in the others A's peers are looked
// for. Either takes one call for each node that leads some of them.
func (r *Router) IntersectMany(ctx context.Context, ro graph.ReadOptions, q query.ManyQuery) ([]query.ManyResult, string, error) {
	lists := r.admission.throttle(r)
	defer lists.yield()
	return query.IntersectMany(ctx, r.meta, lists, ro, q)
}

// Traverse walks from a vertex along edges, breadth first, and calls tell with the
// vertices that it reaches: each once, with its least depth, in order of depth. The start
// is never among them. Lists are read as they stand when the walk comes to them: a call for
// each node that leads some, for as many vertices of a hop as a call may answer. It ends
// soon after ctx.
func (r *Router) Traverse(ctx context.Context, ro graph.ReadOptions, q query.TraverseQuery, emit func([]query.Reached) error) (query.TraverseResult, error) {
	lists := r.admission.throttle(r)
	defer lists.yield()
	return query.Traverse(ctx, r.meta, lists, ro, q, func(rs []query.Reached) error {
		lists.yield() // A client that reads slowly must not hold a slot.
		return emit(rs)
	})
}
