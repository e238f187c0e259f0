package peer

import (
	"context"

	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// CacheAdmin inspects and invalidates the caches of one node.
type CacheAdmin interface {
	HotKeys(ctx context.Context, req *peerv1.HotKeysRequest) (*peerv1.HotKeysResponse, error)
	CacheStats(ctx context.Context, req *peerv1.CacheStatsRequest) (*peerv1.CacheStatsResponse, error)
	InvalidateVertex(ctx context.Context, req *peerv1.InvalidateVertexRequest) (*peerv1.InvalidateVertexResponse, error)
}

var _ CacheAdmin = (*Client)(nil)

func (c *cacheCalls) HotKeys(ctx context.Context, req *peerv1.HotKeysRequest) (*peerv1.HotKeysResponse, error) {
	return answerOf(c.copies == nil, func() (*peerv1.HotKeysResponse, error) { return c.copies.HotKeys(ctx, req) })
}

func (c *cacheCalls) CacheStats(ctx context.Context, req *peerv1.CacheStatsRequest) (*peerv1.CacheStatsResponse, error) {
	return answerOf(c.copies == nil, func() (*peerv1.CacheStatsResponse, error) { return c.copies.CacheStats(ctx, req) })
}

func (c *cacheCalls) InvalidateVertex(ctx context.Context, req *peerv1.InvalidateVertexRequest) (*peerv1.InvalidateVertexResponse, error) {
	return answerOf(c.copies == nil, func() (*peerv1.InvalidateVertexResponse, error) { return c.copies.InvalidateVertex(ctx, req) })
}

// answerOf is the answer of the node's caches, the empty one where there are none.
func answerOf[R any](none bool, ask func() (*R, error)) (*R, error) {
	if none {
		return new(R), nil
	}
	r, err := ask()
	return r, ToStatus(err)
}

// HotKeys implements CacheAdmin.
func (c *Client) HotKeys(ctx context.Context, req *peerv1.HotKeysRequest) (*peerv1.HotKeysResponse, error) {
	return callUnary(ctx, c, false, c.cache.HotKeys, req)
}

// CacheStats implements CacheAdmin.
func (c *Client) CacheStats(ctx context.Context, req *peerv1.CacheStatsRequest) (*peerv1.CacheStatsResponse, error) {
	return callUnary(ctx, c, false, c.cache.CacheStats, req)
}

// InvalidateVertex implements CacheAdmin.
func (c *Client) InvalidateVertex(ctx context.Context, req *peerv1.InvalidateVertexRequest) (*peerv1.InvalidateVertexResponse, error) {
	return callUnary(ctx, c, false, c.cache.InvalidateVertex, req)
}
