package rediscache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/wait"
)

// Log gives a Feeder access to the change logs of the shards that this node leads.
type Log interface {
	LeaderShards() []graph.ShardDescriptor
	// ChangeBounds returns the range of committed changes in a shard's log.
	ChangeBounds(shard uint32) (graph.ChangeBounds, error)
	// ReadChanges returns a batch with the changes of all edge lists and counters.
	ReadChanges(ctx context.Context, req graph.ChangesRequest) (*changelog.Batch, error)
}

// FeederConfig configures a Feeder.
type FeederConfig struct {
	// Cluster and Epoch are those of this node. Each cluster and each of its epochs has its own keys.
	Cluster graph.ClusterTag
	Epoch   epoch.Epoch
	// Tick is how often the Feeder sends new changes to Redis. It should be at most a quarter of the
	// staleness bound. The default is 250 ms.
	Tick time.Duration
	// IdleAdvanceInterval is how often the Feeder saves its change log position in Redis for a slot
	// that has no writes. Otherwise the saved position would eventually fall behind the start of the
	// trimmed log. The default is 1 minute.
	IdleAdvanceInterval time.Duration
	// Timeout limits each round trip to Redis. The default is 500 ms.
	Timeout time.Duration
	// Rand generates the nonce that is part of the Redis keys of a slot's entries. The default is
	// rand.Uint64.
	Rand func() uint64
	// MaxListEdges and MinListEdges bound the length of a cached edge list. A longer list is
	// trimmed. A shorter one is removed from the cache unless it holds all of the stored list's
	// edges. The defaults are cache.MaxNewestEdges and half of that.
	MaxListEdges, MinListEdges int
}

func (c *FeederConfig) setDefaults() {
	c.Tick = cmp.Or(c.Tick, 250*time.Millisecond)
	c.IdleAdvanceInterval = cmp.Or(c.IdleAdvanceInterval, time.Minute)
	c.Timeout = cmp.Or(c.Timeout, 500*time.Millisecond)
	if c.Rand == nil {
		c.Rand = rand.Uint64
	}
	if c.MaxListEdges == 0 {
		c.MaxListEdges = cache.MaxNewestEdges
		c.MinListEdges = cache.MaxNewestEdges / 2
	}
}

// Feeder keeps the cache entries in Redis up to date by applying the change log of each shard that
// this node leads. It stores its progress in Redis too, so a Redis failover rolls the progress and
// the entries back to the same point. Several feeders may safely update the same slot.
//
// Run and Sync must not be called concurrently.
type Feeder struct {
	cfg            FeederConfig
	client         feederClient
	log            Log
	shards         map[uint32]*shardFeeder
	reloadTopology func(context.Context)
	stats          FeederStats
	syncedAt       atomic.Int64 // Unix ns before which all changes are in Redis; 0 if no shard is led
}

// FeederStats counts a Feeder's activity.
type FeederStats struct {
	Changes    atomic.Uint64 // changes sent, including retries
	Pushes     atomic.Uint64 // successful calls of push.lua, which applies changes to a slot
	SlotInits  atomic.Uint64 // slot headers created
	SlotResets atomic.Uint64 // slots invalidated by starting a new nonce
	Errors     atomic.Uint64 // failed calls
}

// NewFeeder returns a Feeder. The client must be configured with FeederOptions.
func NewFeeder(cfg FeederConfig, client redis.UniversalClient, log Log) *Feeder {
	f := newFeeder(cfg, newRedisConn(client), log)
	if c, ok := client.(*redis.ClusterClient); ok {
		// go-redis refreshes the cluster topology on redirects, but FeederOptions disables those.
		f.reloadTopology = c.ReloadState
	}
	return f
}

func newFeeder(cfg FeederConfig, c conn, log Log) *Feeder {
	cfg.setDefaults()
	return &Feeder{
		cfg:            cfg,
		log:            log,
		shards:         map[uint32]*shardFeeder{},
		client:         feederClient{c, cfg.Timeout, newBreakers(feederCooldown, func(error) {})},
		reloadTopology: func(context.Context) {},
	}
}

// OpenBreakers returns the number of Redis servers whose circuit breaker is not closed.
func (f *Feeder) OpenBreakers() int { return f.client.breakers.numOpen() }

// Stats returns the feeder's counters.
func (f *Feeder) Stats() *FeederStats { return &f.stats }

// Lag returns the time since Redis was last known to have all changes. It is normally about one
// tick, and 0 if this node leads no shards. It is safe for concurrent use.
func (f *Feeder) Lag() time.Duration {
	since := f.syncedAt.Load()
	if since == 0 {
		return 0
	}
	return max(0, time.Since(time.Unix(0, since)))
}

// Run calls Sync on every tick until ctx is done, and passes errors to onError.
func (f *Feeder) Run(ctx context.Context, onError func(error)) {
	wait.Every(ctx.Done(), f.cfg.Tick, func() {
		if err := f.Sync(ctx); err != nil && ctx.Err() == nil {
			onError(err)
		}
	})
}

// Sync pushes all outstanding changes to Redis. Slots that fail are retried by the next call.
func (f *Feeder) Sync(ctx context.Context) error {
	leading := map[uint32]*shardFeeder{}
	var errs []error
	for _, sh := range f.log.LeaderShards() {
		start := time.Now()
		b, err := f.log.ChangeBounds(sh.Shard)
		if err != nil || b.Descriptor == nil {
			continue // The replica is starting or being removed.
		}

		s := f.shards[sh.Shard]
		// Start over after a split. The slot headers in Redis hold the progress.
		first, last := b.Descriptor.First, b.Descriptor.Last
		if s == nil || s.First != first || s.Last != last {
			s = &shardFeeder{
				Cursor:   changelog.Cursor{First: first, Last: last},
				shard:    sh.Shard,
				cfg:      &f.cfg,
				log:      f.log,
				pushes:   newPushBuilder(&f.cfg),
				client:   &f.client,
				stats:    &f.stats,
				slots:    make([]slotState, last-first+1),
				syncedAt: start,
			}
		}
		leading[sh.Shard] = s

		if err := s.sync(ctx, b, start); err != nil {
			errs = append(errs, fmt.Errorf("apply changes of shard %d to the Redis cache: %w", sh.Shard, err))
		}
	}

	// Drop the state of the other shards. Another leader will move their slot headers, so the state would be out
	// of date if a shard came back.
	f.shards = leading

	f.syncedAt.Store(f.oldestSyncTime())
	if len(errs) > 0 {
		f.reloadTopology(ctx)
	}
	return errors.Join(errs...)
}

// oldestSyncTime returns the earliest syncedAt of all shards in Unix nanoseconds.
func (f *Feeder) oldestSyncTime() (since int64) {
	for _, s := range f.shards { // any order: computes a minimum
		if at := s.syncedAt.UnixNano(); since == 0 || at < since {
			since = at
		}
	}
	return since
}

// feederClient sends a Feeder's calls to Redis. It has its own circuit breakers because its timeout
// is longer than that of cache reads.
type feederClient struct {
	conn     conn
	timeout  time.Duration
	breakers *breakers
}

// do sends calls through the circuit breakers in pipelines of bounded size.
func (c *feederClient) do(ctx context.Context, calls []call) []reply {
	const maxPipelineCalls = 512
	replies := make([]reply, 0, len(calls))
	for pipeline := range slices.Chunk(calls, maxPipelineCalls) {
		ctx, cancel := context.WithTimeout(ctx, c.timeout)
		replies = append(replies, c.breakers.do(ctx, c.conn, pipeline, func(err error) error {
			if _, moved := redis.IsMovedError(err); moved || isMigrating(err) {
				return nil // A server that redirects is healthy.
			}
			return err
		})...)
		cancel()
	}
	return replies
}

// get returns one reply per key. The keys may have different hash tags.
func (c *feederClient) get(ctx context.Context, keys []string) []reply {
	var calls []call
	for i := range keys {
		calls = appendMGet(calls, keys[i:i+1], c.conn.allowsCrossSlot())
	}
	replies := make([]reply, 0, len(keys))
	for i, r := range c.do(ctx, calls) {
		for k := range calls[i].keys {
			one := reply{err: r.err}
			if r.err == nil {
				one.values = r.values[k : k+1]
			}
			replies = append(replies, one)
		}
	}
	return replies
}
