package backend

import (
	"context"
	"errors"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// Cache inspects and manages the read caches of all gateways, which are the nodes that serve
// clients.
type Cache interface {
	// HotKeys returns the n most frequently read keys across all gateways.
	HotKeys(ctx context.Context, n int) (*pb.ListHotKeysResponse, error)
	// Warm loads the n hottest entries into Redis.
	Warm(ctx context.Context, n int) (*pb.WarmCacheResponse, error)
	Stats(ctx context.Context) (*pb.GetCacheStatsResponse, error)
	// Drop invalidates the cached entries of a vertex.
	Drop(ctx context.Context, v graph.Vertex) (*pb.DropCachedResponse, error)
}

// CacheStat is one statistic of a cache tier. It is exported as the metric liana_cache_<Name>,
// which is a counter if Name ends in _total and a gauge otherwise.
type CacheStat struct {
	Tier, Name string
	Reason     string // the cause of a miss; empty for other statistics
	Help       string
	Value      float64
}

// ErrCacheDisabled means that the node has no cache.
var ErrCacheDisabled = errors.New(
	"the Redis cache is disabled on this node; start the nodes with --redis and connect to a gateway")

// ErrCacheUnavailable means that an operation failed because Redis did not respond.
var ErrCacheUnavailable = errors.New("the Redis cache is unavailable")
