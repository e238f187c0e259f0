package backend

import (
	"context"
	"errors"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// Cache is what operators ask of the caches before the storage.
type Cache interface {
	// Figures are those of this node's caches.
	Figures() []CacheStat
	// HotKeys returns the n keys that all gateways together are asked for most.
	HotKeys(ctx context.Context, n int) (*pb.ListHotKeysResponse, error)
	// Warm loads the n hottest entries into Redis.
	Warm(ctx context.Context, n int) (*pb.WarmCacheResponse, error)
	Stats(ctx context.Context) (*pb.GetCacheStatsResponse, error)
	// Drop has all that is cached of a vertex read anew.
	Drop(ctx context.Context, v graph.Vertex) (*pb.DropCachedResponse, error)
}

// CacheStat is a number of a tier: the metric liana_cache_<Name>, a counter where that
// ends with _total.
type CacheStat struct {
	Tier, Name string
	Reason     string // of misses; else empty
	Help       string
	Value      float64
}

// ErrCacheDisabled: there is no cache.
var ErrCacheDisabled = errors.New("no cache: the cluster's nodes were started without a Redis (--redis)")

// ErrCacheUnavailable: what was to be done in Redis is not done.
var ErrCacheUnavailable = errors.New("redis does not answer")
