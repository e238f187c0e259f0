package node

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/rediscache"
	"github.com/lianadb/liana/graph/consistency"
	"github.com/lianadb/liana/server/peer"
	"github.com/lianadb/liana/server/tiers"
)

const (
	trackedKeys = 4096 // capacity of the hot key detector
	// The log follower gets 1/followerShare of the cache's memory, which is about one cell for each entry.
	followerShare    = 9
	maxFollowerBytes = 128 << 20
	// cacheLoadTimeout is how long a read waits for a missing entry before it queries storage itself.
	cacheLoadTimeout = 500 * time.Millisecond
	// feedsPerStaleness is how many times changes are pushed to Redis in each CacheConfig.Staleness interval.
	// With fewer rounds, more changes of a slot share a script call. With more, writers bypass the cache for less time.
	feedsPerStaleness = 4
)

// cacheStack holds this node's cache components. A gateway reads through its in-process cache and
// Redis, and a storage node pushes its changes to Redis.
type cacheStack struct {
	reader  *tiers.Reader // nil unless the node is a gateway
	admin   tiers.Admin
	clients []io.Closer // Redis clients; newRedisClient explains the type
	cancel  context.CancelFunc
	workers sync.WaitGroup
}

// openCache starts the cache if Redis is configured, even if Redis is unreachable. The in-process
// cache is never used without Redis, because each miss would then load a whole cache entry from
// storage instead of only the requested value.
func (n *instance) openCache() error {
	if n.cfg.Redis.Addrs == "" {
		return nil
	}

	opts, err := redisOptions(n.cfg.Redis, "redis", n.cfg.Host)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithCancel(context.Background())
	c := &cacheStack{
		cancel: cancel,
		admin: tiers.Admin{
			Graph:      n.graph,
			Dictionary: n.router.Dictionary(),
			IsStandby:  n.router.IsStandby,
			Self:       n.dir.Identity().NodeID,
			Peers:      peerClients(n.discovery, func(c *peer.Client) peer.CacheAdmin { return c }),
		},
	}
	n.cache = c

	if n.cfg.Cluster.HasRole(RoleGateway) {
		client := newRedisClient(rediscache.ReaderOptions(opts))
		c.clients = append(c.clients, client)
		startCacheReader(ctx, n, client)
	}

	if n.cfg.Cluster.HasRole(RoleStorage) {
		client := newRedisClient(rediscache.FeederOptions(opts))
		c.clients = append(c.clients, client)

		cfg := rediscache.FeederConfig{
			Cluster: consistency.TagOf(n.dir.Identity().ClusterID),
			Epoch:   n.dir.Identity().Epoch,
			Tick:    n.cfg.Cache.Staleness / feedsPerStaleness,
		}
		log := storeSource{Reader: n.graph.Reader, Set: n.graph.Replicas}
		c.admin.Feeder = rediscache.NewFeeder(cfg, client, log)
		c.workers.Go(func() {
			c.admin.Feeder.Run(ctx,
				warnFunc(n.log, "cannot push changes to Redis; affected reads fall back to storage"))
		})
	}

	return nil
}

// startCacheReader builds the cached read path: storage, Redis in front of it, and the in-process
// cache in front of Redis.
func startCacheReader(ctx context.Context, n *instance, client redis.UniversalClient) {
	cfg := n.cfg.Cache
	a := &n.cache.admin
	a.Storage = tiers.NewStorage(n.router)
	followerBytes := int(min(n.memory.ReadCache/followerShare, maxFollowerBytes))
	a.Follower = cache.NewLogFollower(a.Storage, followerBytes)

	a.Tier = rediscache.NewTier(rediscache.TierConfig{
		Cluster:       consistency.TagOf(n.dir.Identity().ClusterID),
		Epoch:         n.dir.Identity().Epoch,
		TTL:           cfg.TTL,
		Timeout:       cfg.RedisTimeout,
		LoadTimeout:   cacheLoadTimeout,
		ShardOf:       n.router.Meta().ShardOf,
		TimelineAt:    a.Follower.TimelineAt,
		OnBreakerOpen: warnFunc(n.log, "cannot read from Redis; falling back to storage"),
	}, client, cache.NewSingleFlight(a.Storage))

	hotKeys := cache.NewTopK(trackedKeys)
	if !n.dir.IsInMemory() {
		hotSet := &tiers.HotSetFile{Path: n.dir.HotSetPath(), Keys: hotKeys}
		if err := hotSet.Load(); err != nil {
			n.log.Warn("cannot load the saved hot cache keys; starting without them", "error", err)
		}
		n.cache.workers.Go(func() { hotSet.Run(ctx, warnFunc(n.log, "cannot save the hot cache keys")) })
	}

	poller := cache.NewPoller(cfg.Staleness)
	poller.UseFollower(a.Follower)

	a.Memory = cache.NewMemoryTier(tiers.Traced("redis", a.Tier), hotKeys, int(n.memory.ReadCache)-followerBytes)
	a.Auditor = cache.NewAuditor(tiers.Traced("memory", a.Memory), a.Storage, poller)
	a.Reader = cache.NewReader(a.Storage, a.Auditor, poller)
	n.cache.reader = tiers.NewReader(n.router, a.Reader)

	n.cache.workers.Go(func() {
		poller.Run(ctx, a.Follower,
			warnFunc(n.log, "cannot poll shard leaders; reads of their shards bypass the cache"))
	})
	n.cache.workers.Go(func() {
		a.Auditor.Run(ctx, func(k cache.Key, err error) {
			n.log.Error("cached entry differs from storage; discarding it",
				"entry", k.String(), "slot", k.Slot, "error", err)

			// A copy that remains is discarded when an audit finds it.
			resp, err := a.Drop(ctx, k.Vertex)
			if nodes := resp.GetUnreachableNodes(); err != nil || len(nodes) > 0 {
				n.log.Warn("cannot discard every copy of a cached entry",
					"entry", k.String(), "unreachable", nodes, "error", err)
			}
		})
	})
}

// peerService returns the handler of cache requests from other nodes, or nil if c is nil.
func (c *cacheStack) peerService() peer.CacheAdmin {
	if c == nil {
		return nil
	}
	return c.admin.Local()
}

func (c *cacheStack) warnings() []string {
	if c == nil {
		return nil
	}
	return c.admin.Warnings()
}

// close stops the workers and disconnects from Redis. Reads that are still running miss the cache.
func (c *cacheStack) close() {
	c.cancel()
	c.workers.Wait()
	if c.admin.Tier != nil {
		c.admin.Tier.Close()
	}

	for _, client := range c.clients {
		_ = client.Close() // The cache holds no data that could be lost.
	}
}
