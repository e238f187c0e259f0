package storetest

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/graph"
)

// A Reader is a store, a router or a cache. The functions in this file are shorthands for its Lookup method.
type Reader interface {
	Meta() *graph.Metadata
	Lookup(
		ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
	) (*graph.Token, error)
}

// HasEdges sets exists[i] to whether there is an edge from srcs[i] to dsts[i]. If srcs has only one element,
// that source is used for all destinations.
func HasEdges(
	ctx context.Context, r Reader, ro graph.ReadOptions, t graph.EdgeType, srcs, dsts []uint64, exists []bool,
) (*graph.Token, error) {
	def, ok := r.Meta().Schema().EdgeTypeByID(t)
	if !ok {
		return nil, fmt.Errorf("unknown edge type %d", t)
	}
	qs := make([]graph.Lookup, len(dsts))
	results := make([]graph.LookupResult, len(dsts))
	for i, dst := range dsts {
		qs[i] = EdgeLookup(graph.LookupExists, def, srcs[min(i, len(srcs)-1)], dst)
	}
	token, err := r.Lookup(ctx, ro, qs, graph.AllTime(), results)
	for i := range results {
		exists[i] = results[i].Found
	}
	return token, err
}

// CountEdges sets counts[i] to the number of edges of lists[i] in the time window w.
func CountEdges(
	ctx context.Context, r Reader, ro graph.ReadOptions, lists []graph.ListKey, w graph.Window, counts []uint64,
) (*graph.Token, error) {
	qs := make([]graph.Lookup, len(lists))
	results := make([]graph.LookupResult, len(lists))
	for i, l := range lists {
		qs[i] = graph.Lookup{Kind: graph.LookupCount, List: l}
	}
	token, err := r.Lookup(ctx, ro, qs, w, results)
	for i := range results {
		counts[i] = uint64(results[i].Value)
	}
	return token, err
}

// GetCounters returns the value of each counter.
func GetCounters(
	ctx context.Context, r Reader, ro graph.ReadOptions, refs []graph.CounterRef,
) ([]graph.CounterValue, *graph.Token, error) {
	qs := make([]graph.Lookup, len(refs))
	results := make([]graph.LookupResult, len(refs))
	for i, ref := range refs {
		qs[i] = graph.CounterLookup(ref)
	}

	token, err := r.Lookup(ctx, ro, qs, graph.AllTime(), results)
	if err != nil {
		return nil, nil, err
	}

	values := make([]graph.CounterValue, len(refs))
	for i, result := range results {
		values[i] = graph.CounterValue{
			Counter:  refs[i],
			Value:    result.Value,
			Exists:   result.Found,
			ExpireAt: result.Time,
		}
	}
	return values, token, nil
}

// EdgeLookup returns a lookup of the edge from src to dst. kind is LookupExists or LookupEdge.
func EdgeLookup(kind graph.LookupKind, def *graph.EdgeTypeDef, src, dst uint64) graph.Lookup {
	list, neighbor := def.Locate(src, dst)
	return graph.Lookup{Kind: kind, List: list, Neighbor: neighbor}
}
