package server

import (
	"context"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/backend"
)

// cacheService is liana.v1.Cache.
type cacheService struct {
	pb.UnimplementedCacheServer
	*interceptor
}

func (s *cacheService) cache() (backend.Cache, error) {
	if c := s.attached.Load().Cache; c != nil {
		return c, nil
	}
	return nil, backend.ErrCacheDisabled
}

// The numbers of keys that can be asked for.
const (
	defaultHotKeys  = 20
	defaultWarmKeys = 1000
	maxHotKeys      = 4096
)

// decodeKeyCount is the number of keys that a request asks for.
func decodeKeyCount(field string, requested uint32, defaultValue int) (int, error) {
	switch {
	case requested == 0:
		return defaultValue, nil
	case requested > maxHotKeys:
		return 0, invalidField(field, "0 to 4096", "%d", requested)
	}
	return int(requested), nil
}

func (s *cacheService) ListHotKeys(ctx context.Context, req *pb.ListHotKeysRequest) (*pb.ListHotKeysResponse, error) {
	n, err := decodeKeyCount("limit", req.GetLimit(), defaultHotKeys)
	if err != nil {
		return nil, err
	}
	c, err := s.cache()
	if err != nil {
		return nil, err
	}
	return c.HotKeys(ctx, n)
}

func (s *cacheService) WarmCache(ctx context.Context, req *pb.WarmCacheRequest) (*pb.WarmCacheResponse, error) {
	n, err := decodeKeyCount("top", req.GetTop(), defaultWarmKeys)
	if err != nil {
		return nil, err
	}
	c, err := s.cache()
	if err != nil {
		return nil, err
	}
	return c.Warm(ctx, n)
}

func (s *cacheService) GetCacheStats(ctx context.Context, _ *pb.GetCacheStatsRequest) (*pb.GetCacheStatsResponse, error) {
	c, err := s.cache()
	if err != nil {
		return nil, err
	}
	return c.Stats(ctx)
}

func (s *cacheService) DropCached(ctx context.Context, req *pb.DropCachedRequest) (*pb.DropCachedResponse, error) {
	v, err := schemaCodec{s.domain().Schema()}.decodeVertex("vertex", req.GetVertex())
	if err == nil {
		err = checkID("vertex.id", v.ID)
	}
	if err != nil {
		return nil, err
	}
	c, err := s.cache()
	if err != nil {
		return nil, err
	}
	return c.Drop(ctx, v)
}
