package router

import (
	"context"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/query"
)

// Throttle wraps l so that its reads are subject to admission control. The result is for a single
// query, and the caller must call done when that query ends.
func (r *Router) Throttle(l query.Lister) (throttled query.Lister, done func()) {
	lists := r.admission.throttle(l)
	return lists, lists.yield
}

// Combine runs [query.Combine] under admission control.
func (r *Router) Combine(ctx context.Context, ro graph.ReadOptions, q query.SetQuery) (query.SetPage, error) {
	lists := r.admission.throttle(r)
	defer lists.yield()
	return query.Combine(ctx, r.meta, lists, ro, q)
}

// IntersectMany runs [query.IntersectMany] under admission control.
func (r *Router) IntersectMany(
	ctx context.Context, ro graph.ReadOptions, q query.ManyQuery,
) ([]query.ManyResult, *graph.Token, error) {
	lists := r.admission.throttle(r)
	defer lists.yield()
	return query.IntersectMany(ctx, r.meta, lists, ro, q)
}

// Traverse runs [query.Traverse] under admission control.
func (r *Router) Traverse(
	ctx context.Context, ro graph.ReadOptions, q query.TraverseQuery, emit func([]query.Reached) error,
) (query.TraverseResult, error) {
	lists := r.admission.throttle(r)
	defer lists.yield()
	return query.Traverse(ctx, r.meta, lists, ro, q, func(rs []query.Reached) error {
		// Encoding the results costs more than finding them, so it is throttled too.
		if err := lists.startStep(ctx, 0, emitLease); err != nil {
			return err
		}
		return emit(rs)
	})
}
