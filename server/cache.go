package server

import (
	"context"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/backend"
)

// cacheService is liana.v1.Cache.
type cacheService struct {
	pb.UnimplementedCacheServer
	*calls
}

func (s *cacheService) cache() (backend.Cache, error) {
	if c := s.attached.Load().Cache; c != nil {
		return c, nil
	}
	return nil, backend.ErrCacheDisabled
}

// The numbers of keys that can be asked for.
const (
	defaultHot  = 20
	defaultWarm = 1000
	maxHot      = 4096
)

// keys is the number of keys that a request asks for.
func keys(field string, asked uint32, unset int) (int, error) {
	switch {
	case asked == 0:
		return unset, nil
	case asked > maxHot:
		return 0, invalid(field, "0 to 4096", "%d", asked)
	}
	return int(asked), nil
}

func (s *cacheService) ListHotKeys(ctx context.Context, req *pb.ListHotKeysRequest) (*pb.ListHotKeysResponse, error) {
	n, err := keys("limit", req.GetLimit(), defaultHot)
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
	n, err := keys("top", req.GetTop(), defaultWarm)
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
	v, err := names{s.domain().Schema()}.vertex("vertex", req.GetVertex())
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
