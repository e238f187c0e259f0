package api

import (
	"context"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/backend"
)

// cacheService implements liana.v1.Cache.
type cacheService struct {
	pb.UnimplementedCacheServer
	ids   idCodec
	cache backend.Cache // may be nil
}

// Defaults and limits of request fields.
const (
	defaultHotKeys  = 20
	defaultWarmKeys = 1000
	maxHotKeys      = 4096
)

func (s *cacheService) ListHotKeys(ctx context.Context, req *pb.ListHotKeysRequest) (*pb.ListHotKeysResponse, error) {
	n, err := decodeLimit("limit", req.GetLimit(), defaultHotKeys, maxHotKeys)
	if err != nil {
		return nil, err
	}
	if s.cache == nil {
		return nil, backend.ErrCacheDisabled
	}
	return s.cache.HotKeys(ctx, n)
}

func (s *cacheService) WarmCache(ctx context.Context, req *pb.WarmCacheRequest) (*pb.WarmCacheResponse, error) {
	n, err := decodeLimit("top", req.GetTop(), defaultWarmKeys, maxHotKeys)
	if err != nil {
		return nil, err
	}
	if s.cache == nil {
		return nil, backend.ErrCacheDisabled
	}
	return s.cache.Warm(ctx, n)
}

func (s *cacheService) GetCacheStats(
	ctx context.Context, _ *pb.GetCacheStatsRequest,
) (*pb.GetCacheStatsResponse, error) {
	if s.cache == nil {
		return nil, backend.ErrCacheDisabled
	}
	return s.cache.Stats(ctx)
}

func (s *cacheService) DropCached(ctx context.Context, req *pb.DropCachedRequest) (*pb.DropCachedResponse, error) {
	var v graph.Vertex
	_, err := s.ids.read(ctx, graph.ReadOptions{Level: graph.Linearizable}, func(sc schemaCodec) (err error) {
		v, err = sc.decodeVertex("vertex", req.GetVertex())
		return err
	})
	if err != nil {
		return nil, err
	}
	if s.cache == nil {
		return nil, backend.ErrCacheDisabled
	}
	return s.cache.Drop(ctx, v)
}
