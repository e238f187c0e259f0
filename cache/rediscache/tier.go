package rediscache

import (
	"cmp"
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/timeline"
)

// TierConfig configures a Tier.
type TierConfig struct {
	// Cluster and Epoch are those of this node. Each cluster and each of its epochs has its own keys.
	Cluster graph.ClusterTag
	Epoch   epoch.Epoch
	// TTL is the average time to live of entries. It only reclaims memory and does not affect
	// consistency. The default is 1 hour.
	TTL time.Duration
	// Timeout limits each round trip to Redis. The default is 100 ms.
	Timeout time.Duration
	// LoadTimeout limits how long a read waits for missing entries before it queries storage itself. The default
	// is 500 ms.
	LoadTimeout time.Duration
	// ShardOf returns the shard of a slot. The result may be outdated. By default, all slots have the same shard.
	ShardOf func(graph.Slot) uint32
	// TimelineAt returns the timeline of a position of a slot. The result may be outdated. By default, it is unknown.
	TimelineAt func(graph.Slot, graph.Position) timeline.ID
	// Rand is the source of TTL jitter, cache admission decisions and nonces. It defaults to rand.Uint64.
	Rand func() uint64
	// OnBreakerOpen, if non-nil, is called with the error that opened a server's circuit breaker.
	OnBreakerOpen func(error)
}

func (c *TierConfig) setDefaults() {
	c.TTL = cmp.Or(c.TTL, time.Hour)
	c.Timeout = cmp.Or(c.Timeout, 100*time.Millisecond)
	c.LoadTimeout = cmp.Or(c.LoadTimeout, 500*time.Millisecond)
	if c.ShardOf == nil {
		c.ShardOf = func(graph.Slot) uint32 { return 0 }
	}
	if c.TimelineAt == nil {
		c.TimelineAt = func(graph.Slot, graph.Position) timeline.ID { return timeline.Unknown }
	}
	if c.Rand == nil {
		c.Rand = rand.Uint64
	}
	if c.OnBreakerOpen == nil {
		c.OnBreakerOpen = func(error) {}
	}
}

// Tier is a read-through cache.Source backed by Redis. Redis failures cause misses, never errors.
type Tier struct {
	cfg       TierConfig
	conn      conn
	batcher   batcher
	next      cache.Source
	rebuilds  *cache.RebuildLimiter
	admission *admission
	breakers  *breakers
	stats     Stats
	// nonces holds the nonce last seen in each slot. It is only a guess, which every read checks.
	nonces [graph.NumSlots]atomic.Uint64
}

// Stats counts the outcomes of a Tier's lookups and of its attempts to store entries in Redis (fills).
type Stats struct {
	Hits          atomic.Uint64
	Absent        atomic.Uint64 // the entry did not exist
	Stale         atomic.Uint64 // the entry was older than the read allows
	Uninitialized atomic.Uint64 // no feeder had created the slot header yet
	Unavailable   atomic.Uint64 // the call failed or the circuit breaker was open
	Corrupt       atomic.Uint64
	Fills         atomic.Uint64
	FillsRejected atomic.Uint64 // loaded entries not stored because they were outdated or already in Redis
	// Entries skipped due to a size or rate limit, or because Redis is full.
	Throttled atomic.Uint64
}

// NewTier returns a Tier that loads missing entries from next. The client must be configured with
// ReaderOptions.
func NewTier(cfg TierConfig, client redis.UniversalClient, next cache.Source) *Tier {
	return newTier(cfg, deadlineConn{newRedisConn(client)}, next)
}

func newTier(cfg TierConfig, c conn, next cache.Source) *Tier {
	cfg.setDefaults()
	t := &Tier{
		cfg:       cfg,
		conn:      c,
		next:      next,
		rebuilds:  cache.NewRebuildLimiter(),
		admission: newAdmission(),
		breakers:  newBreakers(readerCooldown, cfg.OnBreakerOpen),
	}

	ctx, cancel := context.WithCancel(context.Background())
	t.batcher = batcher{tier: t, maxDelay: cfg.Timeout / 10, ctx: ctx, cancel: cancel}
	return t
}

// Close cancels the loads in progress and waits for them. Later reads miss.
func (t *Tier) Close() { t.batcher.close() }

// Stats returns the tier's counters.
func (t *Tier) Stats() *Stats { return &t.stats }

// OpenBreakers returns the number of Redis servers whose circuit breaker is not closed.
func (t *Tier) OpenBreakers() int { return t.breakers.numOpen() }

// Load implements cache.Source.
func (t *Tier) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	return t.load(ctx, reqs, got, false)
}

// StoredOnly returns a Source that is like t, but omits any entry that could not be stored in
// Redis. It lets cache.Warm count only the entries that are actually cached.
func (t *Tier) StoredOnly() cache.Source { return storedOnlySource{t} }

type storedOnlySource struct{ t *Tier }

// Load implements cache.Source.
func (s storedOnlySource) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	return s.t.load(ctx, reqs, got, true)
}

func (t *Tier) load(ctx context.Context, reqs []cache.Request, got []cache.Entry, storedOnly bool) error {
	// A slow Redis is not an error. The entries stay zero, and the reader sends their rows to storage.
	l, indexes := t.batcher.join(reqs, make([]int, 0, 32))
	if l == nil || !t.awaitFetch(ctx, l) {
		t.stats.Unavailable.Add(uint64(len(reqs)))
		return nil
	}

	// The callers of a lookup have different tokens, so each checks the positions for itself. A stale entry is not
	// reloaded, because the feeder is about to update it.
	var outcomes [numOutcomes]uint64
	var loading []int
	for i, index := range indexes {
		if index == skipped {
			outcomes[throttled]++
			continue
		}

		r := &l.results[index]
		outcome := r.outcome
		switch {
		case r.load != nil:
			loading = append(loading, i)
		case outcome == hit && r.entry.At < reqs[i].Min:
			outcome = stale
		case outcome == hit && !storedOnly && t.hasOtherTimeline(reqs[i].Key.Slot, r):
			outcome = stale // The shard may have lost the entry's changes, and the feeder has not noticed that yet.
		default:
			got[i] = r.entry
		}
		outcomes[outcome]++
	}
	t.count(&outcomes)
	if len(loading) == 0 {
		return nil
	}

	// The loads belong to the lookup, so they continue to fill Redis if this caller stops waiting.
	ctx, step := calltrace.Start(ctx, "load")
	defer step.End()
	ctx, cancel := context.WithTimeout(ctx, fallbackTimeout(ctx, t.cfg.LoadTimeout))
	defer cancel()

	// A shard that fails does not keep the caller from using the entries of the others.
	var lastErr error
	for _, i := range loading {
		r := &l.results[indexes[i]]
		if err := r.load.wait(ctx); err != nil {
			lastErr = err
		} else if r.entry.At >= reqs[i].Min && (r.reachedRedis || !storedOnly) {
			got[i] = r.entry
		}
	}
	return lastErr
}

func (t *Tier) hasOtherTimeline(slot graph.Slot, r *result) bool {
	return r.header.Timeline.Conflicts(t.cfg.TimelineAt(slot, r.entry.At))
}

// awaitFetch waits until l has its results from Redis. It returns false if the caller cannot wait that long.
func (t *Tier) awaitFetch(ctx context.Context, l *lookup) bool {
	// The lookup has its own timeouts, so only a caller with a close deadline needs a timer.
	limit := t.batcher.maxDelay + maxFetches*t.cfg.Timeout
	timeout := fallbackTimeout(ctx, limit)
	if timeout == limit {
		<-l.fetched
		return true
	}

	select {
	case <-l.fetched:
		return true
	case <-time.After(timeout):
		return false
	}
}

// fallbackTimeout returns limit or half the time until ctx's deadline, whichever is shorter. This
// leaves the caller time to fall back to storage.
func fallbackTimeout(ctx context.Context, limit time.Duration) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(limit, time.Until(deadline)/2)
	}
	return limit
}

// allowLoad applies the rate limit of an entry. Packed counts have none, because loading them costs little more than
// an uncached query.
func (t *Tier) allowLoad(k cache.Key) bool { return k.Kind == cache.KindCounts || t.rebuilds.Allow(k) }

func (t *Tier) count(n *[numOutcomes]uint64) {
	for m, c := range [numOutcomes]*atomic.Uint64{
		&t.stats.Hits, &t.stats.Absent, &t.stats.Stale, &t.stats.Uninitialized,
		&t.stats.Unavailable, &t.stats.Corrupt, &t.stats.Throttled,
	} {
		if n[m] > 0 {
			c.Add(n[m])
		}
	}
}

// do sends calls through the circuit breakers with the configured timeout.
func (t *Tier) do(ctx context.Context, calls []call) []reply {
	if len(calls) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, t.cfg.Timeout)
	defer cancel()
	return t.breakers.do(ctx, t.conn, calls, func(err error) error {
		if isMigrating(err) || isReadOnly(err) {
			return nil
		}
		return err
	})
}

// randomTTL returns the configured TTL ±25%, so that entries stored together do not expire
// together.
func (t *Tier) randomTTL() time.Duration {
	half := uint64(t.cfg.TTL / 2)
	return t.cfg.TTL*3/4 + time.Duration(t.cfg.Rand()%max(half, 1))
}

// invalidateTimeout is much longer than the read timeout, to allow time to establish a connection.
const invalidateTimeout = 5 * time.Second

func (t *Tier) namespace() layout.Namespace { return layout.NamespaceOf(t.cfg.Cluster, t.cfg.Epoch) }

// InvalidateSlot invalidates all entries of a slot by changing the nonce used to build
// their Redis keys. It does nothing if Redis has no header for the slot.
func (t *Tier) InvalidateSlot(ctx context.Context, slot graph.Slot) error {
	ctx, cancel := context.WithTimeout(ctx, invalidateTimeout)
	defer cancel()

	key := layout.HeaderKey(t.namespace(), slot)
	for {
		r := t.conn.do(ctx, []call{{keys: []string{key}}})[0]
		if r.err != nil {
			return r.err
		}
		if r.values[0] == nil {
			return nil
		}

		header, err := layout.DecodeHeader(r.values[0])
		if err != nil {
			return err
		}

		renewed := header
		renewed.Nonce = layout.NewNonce(t.cfg.Rand)
		next := renewed.Encode()
		r = t.conn.do(ctx, []call{{scriptReset, []string{key}, []string{header.Encode(), next}}})[0]
		if r.err != nil {
			return r.err
		}
		if string(r.values[0]) == next {
			return nil
		}

		if err := ctx.Err(); err != nil {
			return err // The header kept changing concurrently until ctx ended.
		}
	}
}
