package tiers

import (
	"context"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/router"
)

// Reader wraps a router and serves reads through the cache. It passes writes, uncacheable reads and
// invalid requests to the router, so errors are the same with and without the cache.
type Reader struct {
	*router.Router
	cache *cache.Reader

	// OnPageHit, if non-nil, receives a sample of the pages that the cache serves. For lookups, see SampleHits.
	OnPageHit HitFunc
}

// NewReader returns a Reader. The cache reader c must load its misses through the given router.
func NewReader(router *router.Router, c *cache.Reader) *Reader {
	return &Reader{Router: router, cache: c}
}

// bypassesCache reports whether a read must go to the router. A standby region does not use its cache, because only
// leaders update Redis, and because the cache would have to poll them. A read that prefers the leader follows a write
// that cannot have reached Redis yet.
func (r *Reader) bypassesCache(ro graph.ReadOptions) bool {
	isCacheTooOld := ro.MaxStaleness > 0 && ro.MaxStaleness < r.cache.Staleness()
	return isCacheTooOld || ro.PreferLeader || r.IsStandby()
}

// Lookup is the cached version of the router's Lookup. See cache.Reader.Lookup.
func (r *Reader) Lookup(
	ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
) (*graph.Token, error) {
	if r.bypassesCache(ro) {
		dropMisses(ctx, qs)
		return r.Router.Lookup(ctx, ro, qs, w, results)
	}
	return r.cache.Lookup(ctx, ro, qs, w, results)
}
