package rediscache

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/epoch"
)

// TierConfig configures a Tier.
type TierConfig struct {
	// Cluster and Epoch are those of this node. Each cluster and each of its epochs has its own keys.
	Cluster graph.ClusterTag
	Epoch   epoch.Epoch
	// TTL is the average time to live of entries. It only reclaims memory and does not affect
	// consistency. The default is 1 hour.
	TTL time.Duration
	// Timeout limits each round trip to Redis; see cache.FallbackTimeout. The default is 25 ms.
	Timeout time.Duration
	// Rebuilds limits how often an entry is loaded. The default is cache.DefaultRebuildLimits.
	Rebuilds cache.RebuildLimits
	// Rand is the source of TTL jitter, cache admission decisions and nonces. It defaults to rand.Uint64.
	Rand func() uint64
	// OnBreakerOpen, if non-nil, is called with the error that opened a server's circuit breaker.
	OnBreakerOpen func(error)
}

func (c *TierConfig) setDefaults() {
	if c.TTL == 0 {
		c.TTL = time.Hour
	}
	if c.Timeout == 0 {
		c.Timeout = 25 * time.Millisecond
	}
	if c.Rebuilds == (cache.RebuildLimits{}) {
		c.Rebuilds = cache.DefaultRebuildLimits()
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
	cfg.setDefaults()
	return newTier(cfg, &sharedConn{conn: newRedisConn(client), timeout: cfg.Timeout}, next)
}

func newTier(cfg TierConfig, c conn, next cache.Source) *Tier {
	cfg.setDefaults()
	return &Tier{
		cfg:       cfg,
		conn:      c,
		next:      next,
		rebuilds:  cache.NewRebuildLimiter(cfg.Rebuilds),
		admission: newAdmission(),
		breakers:  newBreakers(readerCooldown, cfg.OnBreakerOpen),
	}
}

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
func (k storedOnlySource) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	return k.t.load(ctx, reqs, got, true)
}

func (t *Tier) load(ctx context.Context, reqs []cache.Request, got []cache.Entry, storedOnly bool) error {
	l := lookup{
		t:          t,
		reqs:       reqs,
		got:        got,
		storedOnly: storedOnly,
		outcomes:   make([]outcome, len(reqs)),
		nonces:     make([]layout.Nonce, len(reqs)),
	}
	l.fetchAll(ctx)
	t.count(l.outcomes)
	return l.loadMissing(ctx)
}

func (t *Tier) count(outcomes []outcome) {
	var n [numOutcomes]uint64
	for _, m := range outcomes {
		n[m]++
	}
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
	timeout := cache.FallbackTimeout(ctx, t.cfg.Timeout)
	callCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return t.breakers.do(callCtx, t.conn, calls, func(err error) error {
		switch {
		case isMigrating(err) || isReadOnly(err):
			return nil
		case ctx.Err() != nil || timeout < t.cfg.Timeout/5:
			return errCallerGaveUp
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
	c := t.conn
	if shared, ok := c.(*sharedConn); ok {
		c = shared.conn // A shared pipeline has the short timeout of reads.
	}

	for {
		r := c.do(ctx, []call{{keys: []string{key}}})[0]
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

		next := layout.SlotHeader{Nonce: layout.NewNonce(t.cfg.Rand), Applied: header.Applied}.Encode()
		if r = c.do(ctx, []call{{scriptReset, []string{key}, []string{header.Encode(), next}}})[0]; r.err != nil {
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
