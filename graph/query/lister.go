package query

import (
	"context"

	"github.com/lianadb/liana/graph"
)

// Lister reads many edge lists in one call. Both the router and the store implement it.
type Lister interface {
	Lookup(
		ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
	) (*graph.Token, error)
	ReadLists(
		ctx context.Context, ro graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun,
	) (*graph.Token, error)
	FindNeighbors(
		ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, neighbors []uint64,
		found []graph.FoundNeighbors,
	) (*graph.Token, error)
}
