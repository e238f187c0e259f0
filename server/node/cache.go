package node

import (
	"context"
	"errors"
	"io"
	"math"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/countcopy"
	"github.com/lianadb/liana/cache/rediscache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/consistency"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server"
	"github.com/lianadb/liana/server/peer"
	"github.com/lianadb/liana/server/tiers"
)

const (
	trackedKeys = 4096 // capacity of the hot key detector
	// cacheLoadTimeout is how long a read waits for a missing entry before it queries storage itself.
	cacheLoadTimeout = 500 * time.Millisecond
	// feedsPerStaleness is how many times changes are pushed to Redis in each CacheConfig.Staleness interval.
	// With fewer rounds, more changes of a slot share a script call. With more, writers bypass the cache for less time.
	feedsPerStaleness = 4
)

var errWrongCopy = errors.New("the node's copy has other counts than storage")

// cacheStack holds this node's cache components. A gateway reads through its copies of counts, and through Redis if
// that is configured. A storage node pushes its changes to Redis.
type cacheStack struct {
	reader  server.DataBackend // serves the requests of clients
	admin   tiers.Admin
	clients []io.Closer // Redis clients; newRedisClient explains the type
	cancel  context.CancelFunc
	workers sync.WaitGroup
}

func (c *cacheStack) usesRedis() bool { return len(c.clients) > 0 }

// openCache starts the caches, even if Redis is unreachable.
func (n *instance) openCache() error {
	ctx, cancel := context.WithCancel(context.Background())
	c := &cacheStack{
		reader: n.router,
		cancel: cancel,
		admin: tiers.Admin{
			Graph:      n.graph,
			Dictionary: n.router.Dictionary(),
			IsStandby:  n.router.IsStandby,
			Self:       n.dir.Identity().NodeID,
			Peers:      peerClients(n.discovery, func(c *peer.Client) peerv1.CacheClient { return c.Cache }),
		},
	}
	n.cache = c

	isGateway := n.cfg.Cluster.HasRole(RoleGateway)
	if n.cfg.Redis.Addrs == "" {
		if isGateway {
			n.startCachedReads(ctx, nil)
		}
		return nil
	}

	opts, err := redisOptions(n.cfg.Redis, "redis", n.cfg.Host)
	if err != nil {
		return err
	}

	if isGateway {
		client := newRedisClient(rediscache.ReaderOptions(opts))
		c.clients = append(c.clients, client)
		n.startCachedReads(ctx, client)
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

// startCachedReads builds the read path of a gateway. The copies of counts come first. Unless client is nil, the lists
// in memory and Redis follow. One follower of the change logs tells all of them what has changed.
func (n *instance) startCachedReads(ctx context.Context, client redis.UniversalClient) {
	c, a := n.cache, &n.cache.admin
	a.Storage = tiers.NewStorage(n.router)
	a.Follower = cache.NewLogFollower(a.Storage, n.cfg.Cache.Staleness, int(n.memory.LogFollower))
	c.reader = a.Storage // Unlike the router, it tells a tiers.HitSample about the misses.

	cfg := countcopy.Config{
		Storage:   n.router,
		Table:     store.NewCountTable(n.graph.Meta(), n.graph.Replicas.PageCache(), n.graph.Replicas.Get),
		Follower:  a.Follower,
		Peers:     a.CopyListers,
		MaxCopies: n.cfg.Cache.MaxCountCopies,
	}
	if cfg.MaxCopies == noCopyLimit {
		cfg.MaxCopies = math.MaxInt
	}

	if client != nil {
		cfg.HotKeys = n.startHotKeys(ctx)
		n.startRedisReader(ctx, client, cfg.HotKeys)
		cfg.Redis = a.Memory
	}
	a.Copies = countcopy.New(cfg)
	c.reader = &copiedBackend{
		DataBackend: c.reader,
		addHits:     n.graph.AddCachedReads,
		router:      n.router,
		copies:      a.Copies,
		usesRedis:   client != nil,
		staleness:   n.cfg.Cache.Staleness,
	}

	c.workers.Go(func() {
		a.Follower.Run(ctx, warnFunc(n.log, "cannot follow the change logs; reads of their shards bypass the cache"))
	})
	c.workers.Go(func() {
		a.Copies.Run(ctx, func(v graph.Vertex) {
			n.discardWrongEntry(ctx, cache.CountsKey(graph.SlotOf(v), v), errWrongCopy)
		})
	})
}

func (n *instance) newRedisTier(client redis.UniversalClient) *rediscache.Tier {
	a := &n.cache.admin
	return rediscache.NewTier(rediscache.TierConfig{
		Cluster:       consistency.TagOf(n.dir.Identity().ClusterID),
		Epoch:         n.dir.Identity().Epoch,
		TTL:           n.cfg.Cache.TTL,
		Timeout:       n.cfg.Cache.RedisTimeout,
		LoadTimeout:   cacheLoadTimeout,
		ShardOf:       n.router.Meta().ShardOf,
		TimelineAt:    a.Follower.TimelineAt,
		OnBreakerOpen: warnFunc(n.log, "cannot read from Redis; falling back to storage"),
	}, client, cache.NewSingleFlight(a.Storage))
}

// startHotKeys returns the detector of hot keys, which it saves regularly.
func (n *instance) startHotKeys(ctx context.Context) *cache.TopK {
	hotKeys := cache.NewTopK(trackedKeys)
	if n.dir.IsInMemory() {
		return hotKeys
	}

	hotSet := &tiers.HotSetFile{Path: n.dir.HotSetPath(), Keys: hotKeys}
	if err := hotSet.Load(); err != nil {
		n.log.Warn("cannot load the saved hot cache keys; starting without them", "error", err)
	}
	n.cache.workers.Go(func() { hotSet.Run(ctx, warnFunc(n.log, "cannot save the hot cache keys")) })
	return hotKeys
}

// startRedisReader stacks the tiers that serve what the copies of counts do not.
func (n *instance) startRedisReader(ctx context.Context, client redis.UniversalClient, hotKeys *cache.TopK) {
	var memory cache.Memory
	if n.cfg.readCachePercent() > 0 {
		memory = n.graph.Replicas.PageCache()
	}

	a := &n.cache.admin
	a.Tier = n.newRedisTier(client)
	a.Memory = cache.NewMemoryTier(tiers.Traced("redis", a.Tier), hotKeys, memory)
	a.Auditor = cache.NewAuditor(tiers.Traced("memory", a.Memory), a.Storage, a.Follower)
	a.Reader = cache.NewReader(a.Storage, a.Auditor, a.Follower)

	reader := tiers.NewReader(n.router, a.Reader)
	reader.OnPageHit = n.graph.AddCachedReads
	n.cache.reader = reader

	n.cache.workers.Go(func() {
		a.Auditor.Run(ctx, func(k cache.Key, err error) { n.discardWrongEntry(ctx, k, err) })
	})
}

// discardWrongEntry reports an entry that an audit has found to be wrong. If the entry may have come from Redis, it
// removes it there and on all nodes.
func (n *instance) discardWrongEntry(ctx context.Context, k cache.Key, mismatch error) {
	n.log.Error("cached entry differs from storage; discarding it",
		"entry", k.String(), "slot", k.Slot, "error", mismatch)
	if n.cache.admin.Tier == nil {
		return
	}

	// A copy that remains is discarded when an audit finds it.
	resp, err := n.cache.admin.Drop(ctx, k.Vertex)
	if nodes := resp.GetUnreachableNodes(); err != nil || len(nodes) > 0 {
		n.log.Warn("cannot discard every copy of a cached entry",
			"entry", k.String(), "unreachable", nodes, "error", err)
	}
}

// copiedBackend serves lookups from the copies of counts.
type copiedBackend struct {
	server.DataBackend
	router    *router.Router
	copies    *countcopy.Copies
	addHits   tiers.HitFunc
	usesRedis bool
	staleness time.Duration // of the copies and of the tiers behind them
}

// Lookup implements server.DataBackend. A node that has all shards needs copies only in front of Redis. A standby
// region keeps none, because it would have to poll the leaders in another region.
func (b *copiedBackend) Lookup(
	ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
) (*graph.Token, error) {
	// Only a replica knows whether its value of a derived counter is complete, so such a read bypasses every tier.
	if b.router.Meta().MayCacheIncomplete(qs, b.staleness) {
		ro.Level = graph.Linearizable
	}

	needsCopies := b.usesRedis || !b.router.ServesAllShards()
	if !needsCopies || b.router.IsStandby() {
		return b.DataBackend.Lookup(ctx, ro, qs, w, results)
	}

	ctx, hits := tiers.SampleHits(ctx, qs)
	token, err := b.copies.Lookup(ctx, b.DataBackend, ro, qs, w, results)
	if err == nil {
		hits.Report(b.addHits)
	}
	return token, err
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
