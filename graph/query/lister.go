package query

import (
	"context"

	"github.com/lianadb/liana/graph"
)

// Lister reads many edge lists in one call. Both the router and the store implement it.
type Lister interface {
	CountEdges(ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, w graph.Window, counts []uint64) (string, error)
	ReadLists(ctx context.Context, ro graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun) (string, error)
	FindPeers(ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, peers []uint64, found []graph.FoundPeers) (string, error)
}
