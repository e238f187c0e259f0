package rediscache

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cache"
)

// FeederConfig configures a Feeder.
type FeederConfig struct {
	// Tick is how often changes are brought to Redis. A tenth of the bound of
	// staleness, or less. Default 100 ms.
	Tick time.Duration
	// IdleAdvanceInterval is how often the slots that do not change are brought up to the shard's
	// position, so that the log may be trimmed. Default 1 minute.
	IdleAdvanceInterval time.Duration
	// Timeout bounds the wait for Redis in each step of a round. A server that does not
	// answer in time again and again is left alone for up to 5 s at a time, so that it does
	// not hold up the slots of others. Default 500 ms.
	Timeout time.Duration
	// Rand makes gens. Default: the runtime's source.
	Rand func() uint64
	// MaxWindowEdges and Least are how many edges a window holds, and below how many one
	// that is not complete is given up. Default cache.WindowEdges and half of it.
	MaxWindowEdges, MinWindowEdges int
}

func (c *FeederConfig) setDefaults() {
	if c.Tick == 0 {
		c.Tick = 100 * time.Millisecond
	}
	if c.IdleAdvanceInterval == 0 {
		c.IdleAdvanceInterval = time.Minute
	}
	if c.Timeout == 0 {
		c.Timeout = 500 * time.Millisecond
	}
	if c.Rand == nil {
		c.Rand = rand.Uint64
	}
	if c.MaxWindowEdges == 0 {
		c.MaxWindowEdges, c.MinWindowEdges = cache.WindowEdges, cache.WindowEdges/2
	}
}

// Feeder brings the changes of the shards that are led here to Redis. It keeps nothing
// durable: how far a slot has come stands in Redis, beside the data (CACHE F4). Several
// feeders of one slot do no harm. It is used by one goroutine.
//
// The client must not follow redirections by itself, or a slot under migration
// would lose changes (F6): see FeederOptions.
type Feeder struct {
	cfg    FeederConfig
	conn   conn
	log    cache.Log
	now    func() time.Time
	shards map[uint32]*shardFeeder
	// breakers are its own: a reader waits for less, so what it gives up may be fed.
	breakers       *breakers
	reloadTopology func(context.Context) // learns anew which server has which slot
	stats          FeederStats
	syncedAt       atomic.Int64 // ns since 1970: all that was in the logs then is in Redis; 0: nothing to feed
}

// FeederStats count what a Feeder did.
type FeederStats struct {
	Changes    atomic.Uint64 // of the logs, sent; again after a failure
	Pushes     atomic.Uint64 // calls of PUSH that moved p
	SlotInits  atomic.Uint64 // slots that had no p
	SlotResets atomic.Uint64 // slots whose entries were all forgotten
	Errors     atomic.Uint64 // calls that failed
}

// NewFeeder returns a Feeder.
func NewFeeder(cfg FeederConfig, client redis.UniversalClient, log cache.Log) *Feeder {
	f := newFeeder(cfg, newRedisConn(client), log)
	if c, ok := client.(*redis.ClusterClient); ok {
		f.reloadTopology = c.ReloadState // it follows no redirection, which would do so
	}
	return f
}

func newFeeder(cfg FeederConfig, c conn, log cache.Log) *Feeder {
	cfg.setDefaults()
	return &Feeder{
		cfg: cfg, conn: c, log: log, now: time.Now, shards: map[uint32]*shardFeeder{},
		breakers: newBreakers(feederCooldown, func(error) {}), reloadTopology: func(context.Context) {},
	}
}

// do makes calls of servers that answer, in parts that a pipeline holds well, and tells the
// breakers of it.
func (f *Feeder) do(ctx context.Context, calls []call) []reply {
	const maxPipelineCalls = 512
	replies := make([]reply, 0, len(calls))
	for pipeline := range slices.Chunk(calls, maxPipelineCalls) {
		ctx, cancel := context.WithTimeout(ctx, f.cfg.Timeout)
		replies = append(replies, f.breakers.do(ctx, f.conn, pipeline, func(err error) error {
			if isMigrating(err) {
				return nil
			}
			return err
		})...)
		cancel()
	}
	return replies
}

// get asks for the values of keys, each of another tag.
func (f *Feeder) get(ctx context.Context, keys []string) []reply {
	var calls []call
	for i := range keys {
		calls = appendMGet(calls, keys[i:i+1], f.conn.allowsCrossSlot())
	}
	replies := make([]reply, 0, len(keys))
	for i, r := range f.do(ctx, calls) {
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

// OpenBreakers returns how many servers are left alone at present.
func (f *Feeder) OpenBreakers() int { return f.breakers.numOpen() }

// Stats returns the counters of this feeder.
func (f *Feeder) Stats() *FeederStats { return &f.stats }

// Lag is for how long there have been changes that are not in Redis: about a tick
// while all is well, 0 where no shard is led. Any goroutine may ask.
func (f *Feeder) Lag() time.Duration {
	since := f.syncedAt.Load()
	if since == 0 {
		return 0
	}
	return max(0, f.now().Sub(time.Unix(0, since)))
}

// Run feeds until ctx ends. Failed rounds are told to failed.
func (f *Feeder) Run(ctx context.Context, onError func(error)) {
	tick := time.NewTicker(f.cfg.Tick)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if err := f.Sync(ctx); err != nil && ctx.Err() == nil {
			onError(err)
		}
	}
}

// Sync brings every slot that is led here as far as its log goes. What fails is
// tried again in the next round.
func (f *Feeder) Sync(ctx context.Context) error {
	leading := map[uint32]bool{}
	var errs []error
	for _, sh := range f.log.LeaderShards() {
		leading[sh.ID] = true
		s := f.shards[sh.ID]
		if s == nil || s.Shard != sh {
			s = newShardFeeder(f, sh)
			f.shards[sh.ID] = s
		}
		if err := s.sync(ctx); err != nil {
			errs = append(errs, fmt.Errorf("feed shard %d: %w", sh.ID, err))
		}
	}
	for id := range f.shards { // any order: removed
		if !leading[id] {
			delete(f.shards, id)
		}
	}
	f.syncedAt.Store(f.oldestSyncTime())
	if len(errs) > 0 {
		f.reloadTopology(ctx)
	}
	return errors.Join(errs...)
}

// oldestSyncTime is since when the shard that is furthest behind is so.
func (f *Feeder) oldestSyncTime() (since int64) {
	for _, s := range f.shards { // any order: the least
		if at := s.syncedAt.UnixNano(); since == 0 || at < since {
			since = at
		}
	}
	return since
}
