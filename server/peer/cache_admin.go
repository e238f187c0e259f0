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
	ListCopies(ctx context.Context, req *peerv1.ListCopiesRequest) (*peerv1.ListCopiesResponse, error)
}

var _ CacheAdmin = (*Client)(nil)

// HotKeys implements CacheAdmin.
func (c *Client) HotKeys(ctx context.Context, req *peerv1.HotKeysRequest) (*peerv1.HotKeysResponse, error) {
	return callUnary(ctx, c, false, c.cache.HotKeys, req)
}

// CacheStats implements CacheAdmin.
func (c *Client) CacheStats(ctx context.Context, req *peerv1.CacheStatsRequest) (*peerv1.CacheStatsResponse, error) {
	return callUnary(ctx, c, false, c.cache.CacheStats, req)
}

// InvalidateVertex implements CacheAdmin.
func (c *Client) InvalidateVertex(
	ctx context.Context, req *peerv1.InvalidateVertexRequest,
) (*peerv1.InvalidateVertexResponse, error) {
	return callUnary(ctx, c, false, c.cache.InvalidateVertex, req)
}

// ListCopies implements CacheAdmin.
func (c *Client) ListCopies(ctx context.Context, req *peerv1.ListCopiesRequest) (*peerv1.ListCopiesResponse, error) {
	return callUnary(ctx, c, false, c.cache.ListCopies, req)
}
